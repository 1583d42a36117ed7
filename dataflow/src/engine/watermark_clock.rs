//! Emission interval and idle timeout of a watermark strategy.

use std::time::Duration;

use crate::record::Timestamp;

/// Slightly less than a full batch, so that an early watermark rarely cuts off a tiny batch.
const RECORDS_PER_CHANNEL: u64 = 2_000;

/// The timing of a watermark generator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatermarkTiming {
    /// The time between two periodic watermarks.
    pub interval: Duration,
    /// Whether a fast stream may also get watermarks before the interval ends.
    pub allows_early: bool,
    /// The silence after which a stream or split is idle; `None`: never.
    pub idle_after: Option<Duration>,
}

impl Default for WatermarkTiming {
    /// Has the interval of Flink's `pipeline.auto-watermark-interval`.
    fn default() -> Self {
        Self { interval: Duration::from_millis(200), allows_early: false, idle_after: None }
    }
}

impl WatermarkTiming {
    pub(crate) fn idle_after_ms(self) -> Option<Timestamp> {
        self.idle_after.map(milliseconds)
    }

    /// Returns the number of records between early watermarks, given the job's highest parallelism. `None`: there are
    /// no early watermarks.
    ///
    /// A watermark flushes a batch on each channel, and a gate may forward the watermarks of all its producers. The
    /// number therefore grows with the square of the parallelism.
    pub(crate) fn early_after(self, parallelism: u32) -> Option<u64> {
        self.allows_early.then(|| u64::from(parallelism.max(2)).pow(2).saturating_mul(RECORDS_PER_CHANNEL))
    }

    /// Returns the polling interval, short enough to detect idleness.
    pub(crate) fn interval_ms(self) -> Timestamp {
        milliseconds(self.interval.min(self.idle_after.unwrap_or(Duration::MAX))).max(1)
    }
}

fn milliseconds(duration: Duration) -> Timestamp {
    Timestamp::try_from(duration.as_millis()).unwrap_or(Timestamp::MAX)
}
