//! The only module of this crate that reads clocks.

use std::time::SystemTime;

use nix::time::ClockId;

/// Reads the monotonic clock, which all processes of a machine share.
pub(crate) fn monotonic_ns() -> u64 {
    let now = ClockId::CLOCK_MONOTONIC.now().expect("Linux has this clock");
    let seconds = u64::try_from(now.tv_sec());
    let nanos = u64::try_from(now.tv_nsec());
    seconds.unwrap_or_default() * 1_000_000_000 + nanos.unwrap_or_default()
}

#[expect(clippy::disallowed_methods, reason = "this is the clock module")]
pub(crate) fn wall_ns() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
