//! The only place that reads clocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use nix::time::ClockId;
use tidemill_model::time::{Instant, Timestamp};

/// A process's monotonic and wall clocks.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    origin: std::time::Instant,
}

impl Default for Clock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    fn default() -> Self {
        Self { origin: std::time::Instant::now() }
    }
}

impl Clock {
    /// Returns the monotonic time since this clock was created.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub fn now(&self) -> Instant {
        Instant::from_origin(std::time::Instant::now().duration_since(self.origin))
    }

    /// Returns the time since boot. Unlike [`now`](Self::now), it advances during suspend, as the wall clock does.
    pub fn since_boot(&self) -> Instant {
        let since = ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock");
        Instant::from_origin(Duration::from(since))
    }

    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub fn wall(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Returns the time until the next multiple of `period`. Periodic tasks that wait for it share their wake-ups, which are
/// most of an idle coordinator's work.
pub fn until_next(period: Duration) -> Duration {
    let now = ClockId::CLOCK_MONOTONIC.now().map(Duration::from).unwrap_or_default();
    let past = now.as_nanos().checked_rem(period.as_nanos()).and_then(|past| u64::try_from(past).ok());
    period.saturating_sub(Duration::from_nanos(past.unwrap_or_default()))
}

/// Last known offset of this process's wall clock from cluster time, in milliseconds.
#[derive(Debug, Clone, Default)]
pub struct ClockOffset(Arc<AtomicI64>);

impl ClockOffset {
    /// Records the offset between two simultaneous readings.
    pub fn note(&self, wall: Timestamp, time: Timestamp) {
        let millis = |from: Timestamp, to: Timestamp| i64::try_from(to.since(from).as_millis()).unwrap_or(i64::MAX);
        self.0.store(millis(time, wall) - millis(wall, time), Ordering::Relaxed);
    }

    /// Returns the offset in seconds, negative if the wall clock was behind.
    pub fn seconds(&self) -> f64 {
        let millis = self.0.load(Ordering::Relaxed);
        let seconds = Duration::from_millis(millis.unsigned_abs()).as_secs_f64();
        if millis < 0 { -seconds } else { seconds }
    }

    /// Converts a wall clock reading to cluster time.
    pub fn time(&self, wall: Timestamp) -> Timestamp {
        Timestamp(wall.0.saturating_add_signed(self.0.load(Ordering::Relaxed).saturating_neg()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_is_the_wall_clock_plus_its_offset() {
        let ahead = ClockOffset::default();
        assert_eq!(ahead.time(Timestamp(70_000)), Timestamp(70_000));
        ahead.note(Timestamp(10_000), Timestamp(15_000));
        assert_eq!((ahead.time(Timestamp(70_000)), ahead.seconds()), (Timestamp(75_000), -5.0));
        ahead.note(Timestamp(15_000), Timestamp(10_000));
        assert_eq!((ahead.time(Timestamp(70_000)), ahead.seconds()), (Timestamp(65_000), 5.0));
    }
}
