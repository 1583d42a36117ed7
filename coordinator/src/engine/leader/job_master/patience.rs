//! Tracks how long a job has waited for unfit task managers, and where its tasks keep failing.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::id::{AttemptNumber, TaskManagerId};
use tidemill_model::time::Instant;

/// Exceeds the time by which the task managers' verdicts differ when the storage fails or returns for all of them.
const PATIENCE_MIN: Duration = Duration::from_secs(2);

/// Failed attempts in a row on one task manager, after which the job tries another.
const FAILURES_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct HostPatience {
    /// `None` unless the job waits for an unfit task manager.
    pub(super) waiting_since: Option<Instant>,
    /// Number of times that patience has ended since the last checkpoint.
    endings: u32,
    /// The attempts that have failed since the last checkpoint.
    failed: BTreeSet<(TaskManagerId, AttemptNumber)>,
}

impl HostPatience {
    /// Tells whether the job has waited long enough. A large checkpoint can itself slow a machine's checks, on each
    /// machine in turn. So patience covers two usual checkpoints, and grows until a checkpoint completes.
    pub(super) fn ends(&mut self, now: Instant, usual_checkpoint: Duration) -> bool {
        let patience = PATIENCE_MIN.max(usual_checkpoint * 2).saturating_mul(4_u32.saturating_pow(self.endings));
        let ends = now.since(*self.waiting_since.get_or_insert(now)) >= patience;
        if ends {
            self.endings += 1;
            self.waiting_since = None;
        }
        ends
    }

    /// Counts a failed attempt, and tells whether the job should leave its task manager.
    pub(super) fn fails_again(&mut self, host: TaskManagerId, attempt: AttemptNumber) -> bool {
        self.failed.insert((host, attempt));
        let leaves = self.failed.iter().filter(|(failed, _)| *failed == host).count() >= FAILURES_MAX;
        if leaves {
            self.failed.clear();
        }
        leaves
    }

    pub(super) fn note_checkpoint(&mut self) {
        *self = Self::default();
    }
}
