//! Simulated time: one global clock, and a skewed view of it per process.

use std::time::Duration;

use tidemill_model::time::{Instant, Timestamp};

/// Microseconds since the simulation began.
pub(crate) type Time = u64;

pub(crate) const MILLISECOND: Time = 1000;
pub(crate) const SECOND: Time = 1000 * MILLISECOND;

/// The wall clock at the beginning of every simulation, in milliseconds since the epoch.
pub(crate) const BEGINNING: u64 = 1_800_000_000_000;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ProcessClock {
    /// Offset of this process's monotonic clock from simulated time.
    pub(crate) origin: Time,
    /// Lag of this process's wall clock.
    pub(crate) behind_ms: u64,
}

impl ProcessClock {
    pub(crate) fn instant(self, now: Time) -> Instant {
        Instant::from_origin(Duration::from_micros(now + self.origin))
    }

    pub(crate) fn wall(self, now: Time) -> Timestamp {
        Timestamp(BEGINNING + now / MILLISECOND - self.behind_ms)
    }
}
