//! Retention policy for job logs.

use std::cmp::Reverse;
use std::time::Duration;

use super::executor_lifecycle::ExecutorGenerationId;

/// Minimum accounted size of a generation's logs, in bytes. Bounds the number of tiny logs, which slow down directory
/// scans.
const SIZE_MIN: u64 = 64 << 10;

/// Log files of one generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetainedLogFiles {
    pub generation: ExecutorGenerationId,
    pub size_bytes: u64,
    /// Time since the last write.
    pub age: Duration,
    /// Whether a process may still write to the logs.
    pub open: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    pub size_bytes: u64,
    /// Retention time for closed logs.
    pub age: Duration,
}

impl LogLimits {
    /// Selects closed logs to delete: expired logs first, then the oldest until the rest fit.
    pub fn surplus(&self, mut kept: Vec<RetainedLogFiles>) -> Vec<ExecutorGenerationId> {
        let size = |logs: &RetainedLogFiles| logs.size_bytes.max(SIZE_MIN);
        let mut size_bytes: u64 = kept.iter().map(size).sum();
        kept.retain(|logs| !logs.open);
        kept.sort_by_key(|logs| (Reverse(logs.age), logs.generation));
        let surplus = kept.iter().take_while(|logs| {
            let goes = size_bytes > self.size_bytes || logs.age > self.age;
            size_bytes -= size(logs);
            goes
        });
        surplus.map(|logs| logs.generation).collect()
    }
}

#[cfg(test)]
mod tests {
    use tidemill_model::id::{AttemptNumber, JobId};
    use uuid::Uuid;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn logs(attempt: u32, size_bytes: u64, hours: u32) -> RetainedLogFiles {
        let generation = ExecutorGenerationId { job: JobId(Uuid::nil()), attempt: AttemptNumber(attempt) };
        RetainedLogFiles { generation, size_bytes, age: HOUR * hours, open: false }
    }

    fn surplus(size_bytes: u64, kept: &[RetainedLogFiles]) -> Vec<u32> {
        let limits = LogLimits { size_bytes, age: HOUR * 24 };
        limits.surplus(kept.to_vec()).iter().map(|generation| generation.attempt.0).collect()
    }

    #[test]
    fn logs_are_evicted_by_size_and_age() {
        let kept = [logs(0, 1 << 20, 3), logs(1, 1 << 20, 1), logs(2, 1 << 20, 2), logs(3, 1 << 20, 25)];
        assert_eq!(surplus(u64::MAX, &kept), [3]);
        assert_eq!(surplus(2 << 20, &kept), [3, 0]);
        assert_eq!(surplus(0, &kept), [3, 0, 2, 1]);
    }

    #[test]
    fn running_processes_logs_are_kept_and_counted() {
        let open = RetainedLogFiles { open: true, ..logs(0, 5 << 20, 30) };
        assert_eq!(surplus(6 << 20, &[open, logs(1, 1 << 20, 2)]), [] as [u32; 0]);
        assert_eq!(surplus(5 << 20, &[open, logs(1, 1 << 20, 2)]), [1]);
    }

    #[test]
    fn number_of_kept_logs_is_limited() {
        let kept: Vec<RetainedLogFiles> = (0..100).map(|attempt| logs(attempt, 10, 100 - attempt)).collect();
        assert_eq!(surplus(10 * SIZE_MIN, &kept).len(), 90);
    }
}
