//! Measures the machine's total memory and an executor's memory use.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

/// Sampling interval. A leak takes longer than this to exhaust a slot's memory.
const INTERVAL: Duration = Duration::from_millis(50);

/// Memory limit of the outermost visible cgroup. The file may not exist.
const CONTROL_GROUP_LIMIT: &str = "/sys/fs/cgroup/memory.max";

/// Tracks the peak memory use of a process.
pub(super) struct MemoryWatch {
    status: PathBuf,
    peak_bytes: u64,
}

impl MemoryWatch {
    pub(super) fn new(process_id: u32) -> Self {
        Self { status: PathBuf::from(format!("/proc/{process_id}/status")), peak_bytes: 0 }
    }

    /// Samples the memory use forever.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the observed peak is retained.
    pub(super) async fn watch(&mut self) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let status = fs::read_to_string(&self.status).unwrap_or_default();
            // `VmData` is private, writable memory, which `RLIMIT_DATA` limits.
            self.peak_bytes = self.peak_bytes.max(kibibytes(&status, "VmData:").unwrap_or_default());
        }
    }

    pub(super) fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }
}

/// Returns the total memory of this machine or container, or `None` if it cannot be read.
pub(super) fn machine_bytes() -> Option<u64> {
    let machine = kibibytes(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")?;
    let container = fs::read_to_string(CONTROL_GROUP_LIMIT).ok().and_then(|text| text.trim().parse().ok());
    Some(container.map_or(machine, |container: u64| container.min(machine)))
}

/// Parses a line such as `VmData: 1234 kB` and returns the value in bytes.
fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok().map(|kibibytes| kibibytes.saturating_mul(1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_the_kernel_are_understood() {
        assert_eq!(kibibytes("VmPeak:\t  9 kB\nVmData:\t    1234 kB\n", "VmData:"), Some(1234 * 1024));
        assert_eq!(kibibytes("VmData: many\n", "VmData:"), None);
        assert!(machine_bytes().is_some_and(|bytes| bytes > 1 << 20));
    }
}
