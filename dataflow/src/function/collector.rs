//! Buffers a user function's output until the function returns.

use crate::push::{Push, TaskStopped};
use crate::record::Timestamp;

/// Collects the records that a function emits.
#[derive(Debug)]
pub struct Collector<T> {
    records: Vec<(T, Timestamp)>,
    time: Timestamp,
}

impl<T> Default for Collector<T> {
    fn default() -> Self {
        Self { records: Vec::new(), time: crate::record::NO_TIME }
    }
}

impl<T> Collector<T> {
    /// Emits a record with the event time of the current record or timer.
    #[inline]
    pub fn emit(&mut self, record: T) {
        self.records.push((record, self.time));
    }

    /// Emits a record with an explicit event time. The record is late unless `time` is after the last watermark.
    #[inline]
    pub fn emit_at(&mut self, record: T, time: Timestamp) {
        self.records.push((record, time));
    }

    /// Sets the event time for subsequent `emit` calls.
    #[inline]
    pub(crate) fn set_time(&mut self, time: Timestamp) {
        self.time = time;
    }

    /// Returns the number of buffered records.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.records.len()
    }

    #[inline]
    pub(crate) fn drain_into<N: Push<T>>(&mut self, next: &mut N) -> Result<(), TaskStopped> {
        // Most calls emit one record or none, for which a drain costs more than the push.
        if self.records.len() <= 1 {
            return self.records.pop().map_or(Ok(()), |(record, time)| next.push(record, time));
        }
        self.records.drain(..).try_for_each(|(record, time)| next.push(record, time))
    }
}
