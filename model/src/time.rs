//! Time values. Engines receive the time as an argument and never read a clock.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A point on a process's monotonic clock: time since an arbitrary origin of that process.
///
/// Not comparable between processes, and never replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(Duration);

impl Instant {
    #[must_use]
    pub fn from_origin(since_origin: Duration) -> Self {
        Self(since_origin)
    }

    /// Returns the time elapsed since `earlier`, saturating at zero.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

/// A point on the wall clock, in milliseconds since the Unix epoch.
///
/// In the replicated state, the leader sets timestamps, and the state machine makes them monotonic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Returns the time elapsed since `earlier`, saturating at zero.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// Formats a duration for a reader, rounded down to two units. Milliseconds appear only below ten seconds.
#[must_use]
pub fn duration_text(duration: Duration) -> String {
    let millis = if duration.as_secs() < 10 { duration.subsec_millis() } else { 0 };
    let rounded = Duration::new(duration.as_secs(), millis * 1_000_000);
    humantime::format_duration(rounded).to_string().split(' ').take(2).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_rounded_down_to_two_units() {
        for (micros, text) in [
            (999, "0s"),
            (120_999, "120ms"),
            (9_999_999, "9s 999ms"),
            (10_999_999, "10s"),
            (61_500_000, "1m 1s"),
            (7_319_000_000, "2h 1m"),
            (176_461_000_000, "2days 1h"),
        ] {
            assert_eq!(duration_text(Duration::from_micros(micros)), text);
        }
    }
}
