//! A job's checkpoints.

use serde::Serialize;

use super::millis;
use crate::id::ExecutionVertexId;
use crate::status::{self, CheckpointOverview, JobDetails};

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Checkpoints {
    job: String,
    /// Whether the job takes checkpoints. If not, the further fields are absent.
    checkpointing: bool,
    #[serde(flatten)]
    details: Option<CheckpointDetails>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct CheckpointDetails {
    interval_ms: u64,
    directory: String,
    /// The number of completed checkpoints.
    completed: u64,
    /// Whether a checkpoint is retained.
    recoverable: bool,
    /// Whether no retained checkpoint has completed within the last three intervals.
    overdue: bool,
    /// `None` without a retained checkpoint.
    newest_age_ms: Option<u64>,
    /// The oldest first.
    retained: Vec<RetainedCheckpoint>,
    /// `None` unless the job is active and the leader answers.
    activity: Option<CheckpointActivity>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct RetainedCheckpoint {
    id: u64,
    triggered_ms: u64,
    completed_ms: u64,
    size_bytes: u64,
    /// Whether all subtasks have learnt of the completion.
    notified: bool,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct CheckpointActivity {
    /// The number of failed checkpoints.
    failed: u64,
    /// `None` if no checkpoint has failed under the current leader.
    last_failure: Option<CheckpointFailure>,
    /// The oldest first.
    pending: Vec<PendingCheckpoint>,
    /// The id of the checkpoint that `newest_subtasks` describes, if any.
    newest: Option<u64>,
    newest_subtasks: Vec<SubtaskSnapshot>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct CheckpointFailure {
    id: u64,
    reason: String,
    held_up_by: Vec<SubtaskId>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct PendingCheckpoint {
    id: u64,
    age_ms: u64,
    /// The subtasks that have not acknowledged the checkpoint.
    missing: Vec<SubtaskId>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct SubtaskSnapshot {
    vertex: u32,
    subtask: u32,
    /// Time from the trigger to the subtask's acknowledgement.
    duration_ms: u64,
    size_bytes: u64,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct SubtaskId {
    vertex: u32,
    subtask: u32,
}

impl From<&JobDetails> for Checkpoints {
    fn from(job: &JobDetails) -> Self {
        let retained = |checkpoint: &status::RetainedCheckpoint| RetainedCheckpoint {
            id: checkpoint.id.0,
            triggered_ms: checkpoint.triggered.0,
            completed_ms: checkpoint.completed.0,
            size_bytes: checkpoint.size_bytes,
            notified: checkpoint.notified,
        };
        let details = |overview: &CheckpointOverview| CheckpointDetails {
            interval_ms: millis(overview.interval),
            directory: overview.directory.clone(),
            completed: job.checkpoints_completed,
            recoverable: !overview.retained.is_empty(),
            overdue: overview.is_overdue(),
            newest_age_ms: overview.retained.last().and(overview.newest_age).map(millis),
            retained: overview.retained.iter().map(retained).collect(),
            activity: overview.activity.as_ref().map(activity),
        };
        Self {
            job: job.id.to_string(),
            checkpointing: job.checkpoints.is_some(),
            details: job.checkpoints.as_ref().map(details),
        }
    }
}

fn activity(activity: &status::CheckpointActivity) -> CheckpointActivity {
    let ids = |all: &[ExecutionVertexId]| -> Vec<SubtaskId> {
        all.iter().map(|it| SubtaskId { vertex: it.vertex.0, subtask: it.subtask.0 }).collect()
    };
    let last_failure = activity.last_failure.as_ref().map(|it| CheckpointFailure {
        id: it.id.0,
        reason: it.reason.clone(),
        held_up_by: ids(&it.held_up_by),
    });
    let pending = activity.pending.iter().map(|it| PendingCheckpoint {
        id: it.id.0,
        age_ms: millis(it.age),
        missing: ids(&it.missing),
    });
    let subtasks = activity.newest_subtasks.iter().map(|it| SubtaskSnapshot {
        vertex: it.vertex.vertex.0,
        subtask: it.vertex.subtask.0,
        duration_ms: millis(it.duration),
        size_bytes: it.size_bytes,
    });
    CheckpointActivity {
        failed: activity.failed,
        last_failure,
        pending: pending.collect(),
        newest: activity.newest.map(|id| id.0),
        newest_subtasks: subtasks.collect(),
    }
}
