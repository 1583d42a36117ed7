//! `map`: one record out for each record in.

use tidemill_model::execution::Failure;

use crate::id::OperatorIndex;
use crate::operator_name::OperatorName;
use crate::pipe::{ChainedOrExchangedInput, OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped, blame, showing};
use crate::record::{ControlElement, Data, Timestamp};
use crate::task::{Task, TaskSetup};

/// A pipe followed by a function.
pub struct Map<P, F> {
    upstream: P,
    function: F,
    operator: OperatorIndex,
}

impl<P, F> Map<P, F> {
    /// Applies `function` to each record of `upstream`.
    pub fn new(upstream: P, function: F, operator: OperatorIndex) -> Self {
        Self { upstream, function, operator }
    }
}

impl<P: Pipe, U: Data, F> Pipe for Map<P, F>
where
    F: FnMut(P::Out) -> U + Clone + Send + Sync + 'static,
{
    type Out = U;
    type Placed = Map<ChainedOrExchangedInput<P>, F>;

    fn fuse<N: Push<U> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let operator = setup.context().operator_name(self.operator);
        self.upstream.fuse(MapOperator { function: self.function.clone(), operator, next }, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.upstream.check_state(setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self::Placed {
        Map { upstream: placement.after(self.upstream), function: self.function, operator: self.operator }
    }
}

struct MapOperator<F, N> {
    function: F,
    operator: OperatorName,
    next: N,
}

impl<T: Data, U, F: FnMut(T) -> U, N: Push<U>> Push<T> for MapOperator<F, N> {
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        let function = &mut self.function;
        let mapped = blame(&self.operator, || showing(record, function));
        self.next.push(mapped, time)
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}
