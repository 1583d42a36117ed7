//! The status of a job's checkpoints.

use std::time::Duration;

use serde::Serialize;

use crate::id::{CheckpointId, ExecutionVertexId};
use crate::time::Timestamp;

/// Checkpoint status of a job with checkpointing enabled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckpointOverview {
    /// The time from one trigger to the next.
    pub interval: Duration,
    /// Checkpoint storage location.
    pub directory: String,
    /// Checkpoints available for recovery, oldest first.
    pub retained: Vec<RetainedCheckpoint>,
    /// Time since the newest checkpoint completed, independent of wall clocks. `None` without a completed checkpoint.
    pub newest_age: Option<Duration>,
    /// Activity observed by the leader; `None` if the leader did not respond or the job has ended.
    pub activity: Option<CheckpointActivity>,
}

impl CheckpointOverview {
    /// Tells whether no retained checkpoint has completed within the last three intervals.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.retained.last().and(self.newest_age).is_none_or(|age| age > self.interval.saturating_mul(3))
    }
}

/// A completed checkpoint available for recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RetainedCheckpoint {
    pub id: CheckpointId,
    pub triggered: Timestamp,
    pub completed: Timestamp,
    /// Size of the referenced state.
    pub size_bytes: u64,
    /// Whether every participating attempt has confirmed the completion notification.
    pub notified: bool,
}

/// Checkpoint activity observed by the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckpointActivity {
    /// Number of failed checkpoints, across all leaders.
    pub failed: u64,
    /// Latest failure under the current leader, if any.
    pub last_failure: Option<CheckpointFailure>,
    /// Checkpoints in progress, oldest first.
    pub pending: Vec<PendingCheckpoint>,
    /// Newest completed checkpoint, if any.
    pub newest: Option<CheckpointId>,
    /// Subtask statistics of the newest completed checkpoint.
    pub newest_subtasks: Vec<SubtaskSnapshot>,
}

/// Counts the checkpoints that fail while a savepoint is awaited.
#[derive(Debug, Default)]
pub struct SavepointFailures {
    /// The number of failed checkpoints at the first look.
    before: Option<u64>,
}

impl SavepointFailures {
    /// A restart or a change of leader costs one checkpoint, and the savepoint outlasts that.
    const TRIES: u64 = 3;

    /// Returns the reason to give the savepoint up, or `None` to wait on. With `is_late`, one failure suffices.
    pub fn verdict(&mut self, activity: &CheckpointActivity, is_late: bool) -> Option<String> {
        let failed = activity.failed.saturating_sub(*self.before.get_or_insert(activity.failed));
        let last = activity.last_failure.as_ref().filter(|last| Some(last.id) > activity.newest)?;
        let is_hopeless = failed >= Self::TRIES || (failed > 0 && is_late);
        is_hopeless.then(|| format!("checkpoint {} has failed: {}", last.id, last.reason))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckpointFailure {
    pub id: CheckpointId,
    /// Human-readable cause.
    pub reason: String,
    /// Subtasks that delayed the checkpoint.
    pub held_up_by: Vec<ExecutionVertexId>,
    /// How many have failed since the last completion under this leader, except by a restart or a takeover. 0 from a
    /// coordinator of an earlier release.
    pub in_a_row: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PendingCheckpoint {
    pub id: CheckpointId,
    /// Time since the trigger.
    pub age: Duration,
    /// Subtasks that have not acknowledged the checkpoint.
    pub missing: Vec<ExecutionVertexId>,
}

/// One subtask's part of a completed checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SubtaskSnapshot {
    pub vertex: ExecutionVertexId,
    /// Time from the trigger to the subtask's acknowledgement.
    pub duration: Duration,
    /// Size of the referenced state.
    pub size_bytes: u64,
}
