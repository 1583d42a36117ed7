//! Emission interval and idle timeout of a watermark strategy.

use std::time::Duration;

use crate::record::Timestamp;

/// Processing-time settings of a watermark generator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatermarkClock {
    /// The time between two periodic watermarks.
    pub interval: Duration,
    /// The silence after which a stream or split is idle; `None`: never.
    pub idle_after: Option<Duration>,
}

impl Default for WatermarkClock {
    /// Has the interval of Flink's `pipeline.auto-watermark-interval`.
    fn default() -> Self {
        Self { interval: Duration::from_millis(200), idle_after: None }
    }
}

impl WatermarkClock {
    pub(crate) fn idle_after_ms(self) -> Option<Timestamp> {
        self.idle_after.map(milliseconds)
    }

    /// Returns the polling interval, short enough to detect idleness.
    pub(crate) fn interval_ms(self) -> Timestamp {
        milliseconds(self.interval.min(self.idle_after.unwrap_or(Duration::MAX))).max(1)
    }
}

fn milliseconds(duration: Duration) -> Timestamp {
    Timestamp::try_from(duration.as_millis()).unwrap_or(Timestamp::MAX)
}
