//! The only clock of the harness: `CLOCK_MONOTONIC`, which all processes of one machine share.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Returns `CLOCK_MONOTONIC` in nanoseconds.
pub fn now() -> u64 {
    nanoseconds(ClockId::Monotonic)
}

/// Returns nanoseconds since the Unix epoch, for matching a report with logs.
pub fn wall() -> u64 {
    nanoseconds(ClockId::Realtime)
}

/// Blocks the calling thread.
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// Converts a duration to nanoseconds, saturating.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns `to - from` in seconds; the result may be negative.
pub fn seconds(from: u64, to: u64) -> f64 {
    if to >= from { (to - from) as f64 / 1e9 } else { -((from - to) as f64 / 1e9) }
}

fn nanoseconds(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let rest = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds * 1_000_000_000 + rest
}
