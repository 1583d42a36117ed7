//! `filter`: only the records that satisfy a predicate.

use tidemill_model::execution::Failure;

use crate::id::OperatorIndex;
use crate::operator_name::OperatorName;
use crate::pipe::{ChainedOrExchangedInput, OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped, blame_on};
use crate::record::{ControlElement, Data, Timestamp};
use crate::task::{Task, TaskSetup};

/// A pipe followed by a predicate.
pub struct Filter<P, F> {
    upstream: P,
    predicate: F,
    operator: OperatorIndex,
}

impl<P, F> Filter<P, F> {
    /// Keeps the records of `upstream` that satisfy `predicate`.
    pub fn new(upstream: P, predicate: F, operator: OperatorIndex) -> Self {
        Self { upstream, predicate, operator }
    }
}

impl<P: Pipe, F> Pipe for Filter<P, F>
where
    F: FnMut(&P::Out) -> bool + Clone + Send + Sync + 'static,
{
    type Out = P::Out;
    type Placed = Filter<ChainedOrExchangedInput<P>, F>;

    fn fuse<N: Push<P::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let operator = setup.context().operator_name(self.operator);
        self.upstream.fuse(FilterOperator { predicate: self.predicate.clone(), operator, next }, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.upstream.check_state(setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self::Placed {
        Filter { upstream: placement.after(self.upstream), predicate: self.predicate, operator: self.operator }
    }
}

struct FilterOperator<F, N> {
    predicate: F,
    operator: OperatorName,
    next: N,
}

impl<T: Data, F: FnMut(&T) -> bool, N: Push<T>> Push<T> for FilterOperator<F, N> {
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        let predicate = &mut self.predicate;
        if blame_on(&self.operator, &record, || predicate(&record)) { self.next.push(record, time) } else { Ok(()) }
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}
