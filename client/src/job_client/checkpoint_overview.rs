//! Checkpoint status reported by coordinators, converted to model types.

use std::time::Duration;

use tidemill_model::id::{CheckpointId, ExecutionVertexId};
use tidemill_model::time::Timestamp;
use tidemill_proto::{convert, pb};

/// Checkpoint status of a job with checkpointing enabled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointOverview {
    /// The time from one trigger to the next.
    pub interval: Duration,
    /// Checkpoint storage location.
    pub directory: String,
    /// Checkpoints available for recovery, oldest first.
    pub retained: Vec<RetainedCheckpoint>,
    /// Time since the newest checkpoint completed, independent of wall clocks. `None` without a completed checkpoint,
    /// or from a coordinator of an earlier release.
    pub newest_age: Option<Duration>,
    /// Activity observed by the leader; `None` if the leader did not respond or the job has ended.
    pub activity: Option<CheckpointActivity>,
}

/// A completed checkpoint available for recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedCheckpoint {
    /// Checkpoint id.
    pub id: CheckpointId,
    /// Trigger time.
    pub triggered: Timestamp,
    /// Completion time.
    pub completed: Timestamp,
    /// Size of the referenced state.
    pub size_bytes: u64,
    /// Whether every participating attempt has confirmed the completion notification.
    pub notified: bool,
}

/// Checkpoint activity observed by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointActivity {
    /// Number of failed checkpoints, across all leaders.
    pub failed: u64,
    /// Latest failure under the current leader, if any.
    pub last_failure: Option<CheckpointFailure>,
    /// Checkpoints in progress, oldest first.
    pub pending: Vec<PendingCheckpoint>,
    /// Newest completed checkpoint, if any.
    pub newest: Option<CheckpointId>,
    /// Sub-task statistics of the newest completed checkpoint.
    pub newest_subtasks: Vec<SubtaskSnapshot>,
}

/// A failed checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointFailure {
    /// Checkpoint id.
    pub id: CheckpointId,
    /// Human-readable cause.
    pub reason: String,
    /// Sub-tasks that delayed the checkpoint.
    pub held_up_by: Vec<ExecutionVertexId>,
}

/// A checkpoint in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingCheckpoint {
    /// Checkpoint id.
    pub id: CheckpointId,
    /// Time since the trigger.
    pub age: Duration,
    /// Sub-tasks that have not acknowledged the checkpoint.
    pub missing: Vec<ExecutionVertexId>,
}

/// One sub-task's part of a completed checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubtaskSnapshot {
    /// Sub-task that took the snapshot.
    pub vertex: ExecutionVertexId,
    /// Time from the trigger to the sub-task's acknowledgement.
    pub duration: Duration,
    /// Size of the referenced state.
    pub size_bytes: u64,
}

impl TryFrom<pb::CheckpointOverview> for CheckpointOverview {
    type Error = convert::Error;

    fn try_from(details: pb::CheckpointOverview) -> Result<Self, convert::Error> {
        let retained = |checkpoint: pb::RetainedCheckpoint| RetainedCheckpoint {
            id: CheckpointId(checkpoint.id),
            triggered: Timestamp(checkpoint.triggered_ms),
            completed: Timestamp(checkpoint.completed_ms),
            size_bytes: checkpoint.size_bytes,
            notified: checkpoint.notified,
        };
        Ok(Self {
            interval: Duration::from_millis(details.interval_ms),
            directory: details.directory,
            retained: details.retained.into_iter().map(retained).collect(),
            newest_age: details.newest_age_ms.map(Duration::from_millis),
            activity: details.activity.map(CheckpointActivity::try_from).transpose()?,
        })
    }
}

impl TryFrom<pb::CheckpointActivity> for CheckpointActivity {
    type Error = convert::Error;

    fn try_from(activity: pb::CheckpointActivity) -> Result<Self, convert::Error> {
        let failure = |failure: pb::CheckpointFailure| {
            let held_up_by = vertices(failure.held_up_by)?;
            Ok(CheckpointFailure { id: CheckpointId(failure.id), reason: failure.reason, held_up_by })
        };
        let pending = |pending: pb::PendingCheckpoint| {
            let id = CheckpointId(pending.id);
            let age = Duration::from_millis(pending.age_ms);
            Ok(PendingCheckpoint { id, age, missing: vertices(pending.missing)? })
        };
        let snapshot = |snapshot: pb::SubtaskSnapshot| {
            let vertex = snapshot.vertex.unwrap_or_default();
            let duration = Duration::from_millis(snapshot.duration_ms);
            Ok(SubtaskSnapshot { vertex: vertex.try_into()?, duration, size_bytes: snapshot.size_bytes })
        };
        Ok(Self {
            failed: activity.failed,
            last_failure: activity.last_failure.map(failure).transpose()?,
            pending: activity.pending.into_iter().map(pending).collect::<Result<_, convert::Error>>()?,
            newest: activity.newest.map(CheckpointId),
            newest_subtasks: activity.newest_subtasks.into_iter().map(snapshot).collect::<Result<_, _>>()?,
        })
    }
}

fn vertices(vertices: Vec<pb::ExecutionVertexId>) -> Result<Vec<ExecutionVertexId>, convert::Error> {
    vertices.into_iter().map(TryInto::try_into).collect()
}
