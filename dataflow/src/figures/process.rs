//! Reads this process's use of processors, memory and threads.

use rustix::time::{ClockId, clock_gettime};
use tidemill_model::status::ProcessFigures;

/// Leaves the rate to the caller. Memory and threads are 0 without `/proc`.
pub(super) fn measure() -> ProcessFigures {
    let cpu = std::time::Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    // The process's name need not be UTF-8.
    let status = String::from_utf8_lossy(&std::fs::read("/proc/self/status").unwrap_or_default()).into_owned();
    let number = |name: &str| -> Option<u64> {
        status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
    };
    ProcessFigures {
        cpu_ms: u64::try_from(cpu.as_millis()).unwrap_or(u64::MAX),
        cpu_ms_per_second: 0,
        memory_bytes: number("VmRSS:").unwrap_or(0) * 1024,
        threads: number("Threads:").unwrap_or(0),
    }
}
