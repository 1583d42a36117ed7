//! Executor memory limits and the diagnosis of out-of-memory exits.

use std::fmt;

use tidemill_model::config::{EXECUTOR_MEMORY_LIMIT, TASKMANAGER_MEMORY_PROCESS_SIZE};
use tidemill_model::facts::MEMORY_LIMIT;

const MEBIBYTE: u64 = 1 << 20;

/// Message that a Rust program prints before it aborts on a failed allocation.
const FAILED_ALLOCATION: &str = "memory allocation of";

/// The setting that determines a limit, named in error messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryLimitOrigin {
    Job,
    /// The task manager's process size, divided among its slots.
    TaskManager,
}

/// Memory limit of one executor.
///
/// Guarantee `job-isolation`: a job with unbounded allocation hits this limit before the machine runs out of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit {
    /// Resident memory without mapped files, in bytes.
    pub bytes: u64,
    pub source: MemoryLimitOrigin,
}

impl MemoryLimit {
    /// Returns the lower of both limits, or `None` if neither is set.
    pub fn lowest(job: Option<u64>, slots_share: Option<u64>) -> Option<Self> {
        let job = job.map(|bytes| Self { bytes, source: MemoryLimitOrigin::Job });
        let share = slots_share.map(|bytes| Self { bytes, source: MemoryLimitOrigin::TaskManager });
        job.into_iter().chain(share).min_by_key(|limit| limit.bytes)
    }

    /// Returns an explanation if this limit probably caused the executor's exit.
    pub fn blame(&self, peak_bytes: u64, last_words: &str) -> Option<String> {
        let near = peak_bytes >= self.bytes - self.bytes / 10;
        let blamed = near || last_words.contains(FAILED_ALLOCATION);
        blamed.then(|| format!("the executor reached {self}; its highest observed use is {} mb", peak_bytes / MEBIBYTE))
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = self.bytes / MEBIBYTE;
        match self.source {
            MemoryLimitOrigin::Job => {
                write!(f, "{MEMORY_LIMIT} {size} mb ({} of the job)", EXECUTOR_MEMORY_LIMIT.key())
            }
            MemoryLimitOrigin::TaskManager => write!(
                f,
                "{MEMORY_LIMIT} {size} mb (its slots' share of {} of the task manager)",
                TASKMANAGER_MEMORY_PROCESS_SIZE.key()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_of_job_and_task_manager_memory_limits_wins() {
        let limit = |job, share| MemoryLimit::lowest(job, share).map(|limit| (limit.bytes, limit.source));
        assert_eq!(limit(None, None), None);
        assert_eq!(limit(Some(5), None), Some((5, MemoryLimitOrigin::Job)));
        assert_eq!(limit(Some(5), Some(9)), Some((5, MemoryLimitOrigin::Job)));
        assert_eq!(limit(Some(9), Some(5)), Some((5, MemoryLimitOrigin::TaskManager)));
    }

    #[test]
    fn death_far_below_the_memory_limit_is_not_blamed_on_memory() {
        let limit = MemoryLimit { bytes: 100 * MEBIBYTE, source: MemoryLimitOrigin::Job };
        assert_eq!(limit.blame(50 * MEBIBYTE, "a panic"), None);
        let seen = limit.blame(95 * MEBIBYTE, "").expect("near it");
        assert_eq!(
            seen,
            "the executor reached its memory limit of 100 mb (executor.memory.limit of the job); its highest observed use is 95 mb"
        );
        assert!(limit.blame(20 * MEBIBYTE, "memory allocation of 1048576 bytes failed").is_some());
    }
}
