//! Derives watermarks from the times of records.

use std::time::Duration;

use crate::record::{NO_TIME, Timestamp};

/// Says from the times of the records so far up to which time no more will come.
pub trait WatermarkGenerator<T>: Clone + Send + Sync + 'static {
    /// Takes a record with its time; an answer is sent at once, except in batch mode.
    fn on_record(&mut self, record: &T, time: Timestamp) -> Option<Timestamp>;

    /// The watermark that is sent now and then; none while nothing is known.
    fn on_interval(&mut self) -> Option<Timestamp>;
}

/// Records are at most this much out of order.
#[derive(Debug, Clone, Copy)]
pub struct BoundedOutOfOrderness {
    bound_ms: Timestamp,
    /// [`NO_TIME`] before the first record.
    latest: Timestamp,
}

impl BoundedOutOfOrderness {
    /// A record comes at most `bound` (whole milliseconds) after one with a later time.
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
        // Another record of the latest time may come.
        (self.latest != NO_TIME).then(|| self.latest.saturating_sub(self.bound_ms).saturating_sub(1))
    }
}
