//! Takes a stream out of event time, so that it holds back no watermark.

use tidemill_model::execution::Failure;

use crate::pipe::{ChainedOrExchangedInput, OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, END_OF_TIME, Timestamp};
use crate::task::{Task, TaskSetup};

/// A pipe whose watermark is the end of time from the start.
pub struct NoEventTimePipe<P>(pub P);

impl<P: Pipe> Pipe for NoEventTimePipe<P> {
    type Out = P::Out;
    type Placed = NoEventTimePipe<ChainedOrExchangedInput<P>>;

    fn fuse<N: Push<P::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        setup.context().wake_at(Timestamp::MIN);
        self.0.fuse(NoEventTimeOperator { has_told: false, next }, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.0.check_state(setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self::Placed {
        NoEventTimePipe(placement.after(self.0))
    }
}

struct NoEventTimeOperator<N> {
    has_told: bool,
    next: N,
}

impl<T, N: Push<T>> Push<T> for NoEventTimeOperator<N> {
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        self.next.push(record, time)
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        if control != ControlElement::FinishedBefore && !std::mem::replace(&mut self.has_told, true) {
            self.next.control(ControlElement::Watermark(END_OF_TIME))?;
        }
        let is_of_time = matches!(
            control,
            ControlElement::Watermark(_) | ControlElement::Idle | ControlElement::Vacant | ControlElement::Active
        );
        if is_of_time { Ok(()) } else { self.next.control(control) }
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}
