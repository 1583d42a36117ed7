//! A sink that counts and discards its records.

use tidemill_model::execution::Failure;

use super::Sink;
use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, Timestamp};
use crate::task::{TaskContext, TaskSetup};

/// Discards every record.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiscardSink;

/// Counts one subtask's discarded records and publishes the count periodically.
pub struct DiscardWriter {
    taken: u64,
    context: TaskContext,
}

impl<T> Sink<T> for DiscardSink {
    type Writer = DiscardWriter;

    fn open(&self, setup: &TaskSetup) -> Result<DiscardWriter, Failure> {
        Ok(DiscardWriter { taken: 0, context: setup.context().clone() })
    }
}

impl<T> Push<T> for DiscardWriter {
    #[inline(always)]
    fn push(&mut self, _record: T, _time: Timestamp) -> Result<(), TaskStopped> {
        self.taken += 1;
        if self.taken.is_multiple_of(16) { Push::<T>::flush(self) } else { Ok(()) }
    }

    fn control(&mut self, _control: ControlElement) -> Result<(), TaskStopped> {
        Push::<T>::flush(self)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.context.count_out(std::mem::take(&mut self.taken));
        Ok(())
    }
}
