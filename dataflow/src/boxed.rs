//! A pipe whose type tells only its records, at the cost of one virtual call per record.

use tidemill_model::execution::Failure;

use crate::pipe::{OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped};
use crate::record::{Batch, ControlElement, Data, Timestamp};
use crate::task::{Task, TaskSetup};

/// Any pipe of `T`.
pub struct BoxedPipe<T>(Box<dyn ErasedPipe<T>>);

impl<T: Data> BoxedPipe<T> {
    /// Erases a pipe's type.
    pub fn new(pipe: impl Pipe<Out = T>) -> Self {
        Self(Box::new(pipe))
    }
}

trait ErasedPipe<T>: Send + Sync {
    fn fuse_boxed(&self, next: BoxedPush<T>, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure>;
    fn check_boxed(&self, setup: &TaskSetup) -> Result<(), Failure>;
}

impl<P: Pipe> ErasedPipe<P::Out> for P {
    fn fuse_boxed(&self, next: BoxedPush<P::Out>, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        self.fuse(next, setup)
    }

    fn check_boxed(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.check_state(setup)
    }
}

impl<T: Data> Pipe for BoxedPipe<T> {
    type Out = T;
    type Placed = Self;

    fn fuse<N: Push<T> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        self.0.fuse_boxed(BoxedPush(Box::new(next)), setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.0.check_boxed(setup)
    }

    /// Each placement changes a pipe's type, so no box can offer it.
    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement
            .refuse("a boxed stream's last operator cannot be placed; set its parallelism and chaining before boxed()");
        self
    }
}

struct BoxedPush<T>(Box<dyn Push<T>>);

impl<T> Push<T> for BoxedPush<T> {
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        self.0.push(record, time)
    }

    fn push_batch(&mut self, batch: &mut Batch<T>) -> Result<(), TaskStopped>
    where
        T: Clone,
    {
        self.0.push_batch(batch)
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.0.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.0.flush()
    }
}
