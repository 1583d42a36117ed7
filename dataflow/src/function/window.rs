//! User window functions and their context.

use tidemill_model::key::Key;

use super::{Collector, KeyedOperatorServices, OutputTag};
use crate::engine::window::TimeWindow;
use crate::id::Subtask;
use crate::record::{Data, Timestamp};
use crate::user_error::UserError;

/// Processes all records of a window at once and emits any number of records. Records are buffered until the window
/// fires.
pub trait ProcessWindowFunction<K: Key, T>: Clone + Send + Sync + 'static {
    /// The output record type.
    type Out: Data;

    /// Called once in each subtask, before the first record.
    ///
    /// # Errors
    /// An error fails the job.
    fn open(&mut self, _subtask: Subtask) -> Result<(), UserError> {
        Ok(())
    }

    /// Processes one key's records when a window fires. Emitted records carry the window's last timestamp.
    ///
    /// # Errors
    /// An error fails the job.
    fn process(
        &mut self,
        records: &[T],
        context: &mut WindowContext<'_, K>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;
}

/// The context of a firing window.
pub struct WindowContext<'a, K> {
    pub(crate) key: &'a K,
    pub(crate) window: TimeWindow,
    pub(crate) runtime: &'a mut KeyedOperatorServices<K>,
}

impl<K: Key> WindowContext<'_, K> {
    /// Returns the key of the window's records.
    #[must_use]
    pub fn key(&self) -> &K {
        self.key
    }

    /// Returns the window's start and end.
    #[must_use]
    pub fn window(&self) -> TimeWindow {
        self.window
    }

    /// Returns the current watermark, or `i64::MIN` before the first watermark.
    #[must_use]
    pub fn watermark(&self) -> Timestamp {
        self.runtime.watermark
    }

    /// Returns the processing time in milliseconds since the Unix epoch.
    #[must_use]
    pub fn processing_time(&self) -> Timestamp {
        self.runtime.states.processing_time()
    }

    /// Emits a record to a side output, with the window's last timestamp.
    pub fn output<S: Data>(&mut self, tag: &OutputTag<S>, record: S) {
        self.runtime.sides.emit(tag, record, self.window.max_timestamp());
    }
}
