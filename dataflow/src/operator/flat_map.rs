//! `flat_map`: any number of records out for each record in.

use std::marker::PhantomData;

use tidemill_model::execution::Failure;

use crate::id::OperatorIndex;
use crate::operator_name::OperatorName;
use crate::pipe::{ChainedOrExchangedInput, OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped, blame, showing};
use crate::record::{ControlElement, Data, Timestamp};
use crate::task::{Task, TaskSetup};

/// A pipe followed by a function that maps each record to an iterator.
pub struct FlatMap<P, F> {
    upstream: P,
    function: F,
    operator: OperatorIndex,
}

impl<P, F> FlatMap<P, F> {
    /// Applies `function` to each record of `upstream`.
    pub fn new(upstream: P, function: F, operator: OperatorIndex) -> Self {
        Self { upstream, function, operator }
    }
}

impl<P: Pipe, I, F> Pipe for FlatMap<P, F>
where
    I: IntoIterator,
    I::Item: Data,
    F: FnMut(P::Out) -> I + Clone + Send + Sync + 'static,
{
    type Out = I::Item;
    type Placed = FlatMap<ChainedOrExchangedInput<P>, F>;

    fn fuse<N: Push<I::Item> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let operator = setup.context().operator_name(self.operator);
        self.upstream.fuse(FlatMapOperator { function: self.function.clone(), operator, next }, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.upstream.check_state(setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self::Placed {
        FlatMap { upstream: placement.after(self.upstream), function: self.function, operator: self.operator }
    }
}

struct FlatMapOperator<F, N> {
    function: F,
    operator: OperatorName,
    next: N,
}

impl<T: Data, I: IntoIterator, F: FnMut(T) -> I, N: Push<I::Item>> Push<T> for FlatMapOperator<F, N> {
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        let function = &mut self.function;
        let mut records = blame(&self.operator, || showing(record, function).into_iter());
        while let Some(record) = blame(&self.operator, || records.next()) {
            self.next.push(record, time)?;
        }
        Ok(())
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}

/// A pipe followed by a function that appends any number of records to a reused buffer.
pub struct FlatMapInto<P, U, F> {
    upstream: P,
    function: F,
    operator: OperatorIndex,
    records: PhantomData<fn() -> U>,
}

impl<P, U, F> FlatMapInto<P, U, F> {
    /// Applies `function` to each record of `upstream`.
    pub fn new(upstream: P, function: F, operator: OperatorIndex) -> Self {
        Self { upstream, function, operator, records: PhantomData }
    }
}

impl<P: Pipe, U: Data, F> Pipe for FlatMapInto<P, U, F>
where
    F: FnMut(P::Out, &mut Vec<U>) + Clone + Send + Sync + 'static,
{
    type Out = U;
    type Placed = FlatMapInto<ChainedOrExchangedInput<P>, U, F>;

    fn fuse<N: Push<U> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let operator = setup.context().operator_name(self.operator);
        let function = self.function.clone();
        let records = Vec::new();
        self.upstream.fuse(FlatMapIntoOperator { function, operator, records, next }, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.upstream.check_state(setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self::Placed {
        FlatMapInto::new(placement.after(self.upstream), self.function, self.operator)
    }
}

struct FlatMapIntoOperator<U, F, N> {
    function: F,
    operator: OperatorName,
    records: Vec<U>,
    next: N,
}

impl<T: Data, U, F: FnMut(T, &mut Vec<U>), N: Push<U>> Push<T> for FlatMapIntoOperator<U, F, N> {
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        let function = &mut self.function;
        let records = &mut self.records;
        blame(&self.operator, || showing(record, |record| function(record, records)));
        for record in self.records.drain(..) {
            self.next.push(record, time)?;
        }
        Ok(())
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}
