//! Derives watermarks from the times of records.

use std::time::Duration;

use crate::record::{NO_TIME, Timestamp};

/// Generates watermarks from the event times seen so far.
pub trait WatermarkGenerator<T>: Clone + Send + Sync + 'static {
    /// Observes a record and its time. A returned watermark is emitted immediately, except in batch mode.
    fn on_record(&mut self, record: &T, time: Timestamp) -> Option<Timestamp>;

    /// Returns the periodic watermark, or `None` if there is no watermark yet.
    fn on_interval(&mut self) -> Option<Timestamp>;
}

/// Generates watermarks for records that are out of order by at most a fixed bound.
#[derive(Debug, Clone, Copy)]
pub struct BoundedOutOfOrderness {
    bound_ms: Timestamp,
    /// [`NO_TIME`] before the first record.
    latest: Timestamp,
}

impl BoundedOutOfOrderness {
    /// Allows a record's time to lag the highest time seen by up to `bound`, in whole milliseconds.
    #[must_use]
    pub fn new(bound: Duration) -> Self {
        Self { bound_ms: Timestamp::try_from(bound.as_millis()).unwrap_or(Timestamp::MAX), latest: NO_TIME }
    }
}

impl<T> WatermarkGenerator<T> for BoundedOutOfOrderness {
    #[inline(always)]
    fn on_record(&mut self, _record: &T, time: Timestamp) -> Option<Timestamp> {
        self.latest = self.latest.max(time);
        None
    }

    fn on_interval(&mut self) -> Option<Timestamp> {
        // Subtract 1, because another record may still arrive exactly at the bound.
        (self.latest != NO_TIME).then(|| self.latest.saturating_sub(self.bound_ms).saturating_sub(1))
    }
}
