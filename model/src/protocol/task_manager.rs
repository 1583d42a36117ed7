//! Messages between the leader and a task manager.

use super::Progress;
use super::alignment::ExecutorWatermarks;
use super::preparation::{Preload, Preparation, PreparationReport};
use crate::checkpoint::{CheckpointCommand, CheckpointReport};
use crate::execution::{AttemptReport, Failure, Finalization, JobDeployment, TaskManagerLocation};
use crate::id::{
    AttemptNumber, CheckpointId, ExecutionAttemptId, ExecutionVertexId, JobId, LeaderEpoch, TaskManagerId,
};
use crate::job::JobSpec;
use crate::slot::SlotOffer;
use crate::zone::Zone;

/// A task manager's first message in a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskManagerHello {
    pub location: TaskManagerLocation,
    pub zone: Zone,
    pub slots: SlotOffer,
    /// The agent's process id.
    pub process_id: u32,
    /// The highest epoch this incarnation has seen.
    pub fence: LeaderEpoch,
    /// Whether it is part of a user's own process. It then neither repeats a job's report nor mirrors state.
    pub is_embedded: bool,
}

/// A task manager's state, for all jobs or for one job.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// Live attempts and unacknowledged terminal attempts.
    pub attempts: Vec<AttemptReport>,
    pub executors: Vec<ExecutorProcess>,
    /// Commit outcomes, retained until the job is released.
    pub finalized: Vec<FinalizationReport>,
    /// Jobs with any local state, even if only a directory.
    pub hosted: Vec<JobId>,
    /// Acknowledgements of checkpoints that no leader has completed or aborted yet.
    pub checkpoints: Vec<CheckpointReport>,
    /// Triggers of checkpoints, each with the attempts that have it and have not answered yet.
    pub triggers: Vec<CheckpointCommand>,
}

/// A message from a task manager to the leader, after the welcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskManagerMessage {
    /// The complete state of this incarnation; the first message after the welcome.
    Report(Report),
    /// Answers [`TaskManagerCommand::ReportJob`] with the complete state of one job.
    JobReport(JobId, Report),
    Heartbeat {
        /// Number that the leader echoes in its answer.
        sequence: u64,
        /// Each job's progress, summed over the hosted generations.
        progress: Vec<(JobId, Progress)>,
    },
    /// An attempt changed its state.
    Attempt(AttemptReport),
    Finalized(FinalizationReport),
    /// A checkpoint's outcome for one attempt.
    Checkpoint(CheckpointReport),
    /// An executor process has been started.
    Executor(ExecutorProcess),
    Prepared(PreparationReport),
    /// An executor's report for watermark alignment. It may be discarded, because the executor repeats it.
    Watermarks(ExecutorWatermarks),
}

/// An executor process. A task manager runs one per job and attempt number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExecutorProcess {
    pub job: JobId,
    pub attempt: AttemptNumber,
    pub process_id: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalizationKind {
    /// Publish staged output.
    Commit,
    /// Discard staged output.
    Abort,
}

impl FinalizationKind {
    #[must_use]
    pub fn of(finalization: &Finalization) -> Self {
        match finalization {
            Finalization::Commit { .. } => Self::Commit,
            Finalization::Abort { .. } => Self::Abort,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalizationReport {
    pub job: JobId,
    pub kind: FinalizationKind,
    /// `None`: success.
    pub failure: Option<Failure>,
}

/// A command from the leader to a task manager. Idempotent per epoch and attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskManagerCommand {
    /// Raise the fence to this command's epoch, then send a report.
    Welcome,
    HeartbeatAnswer {
        /// Sequence number of the answered heartbeat.
        sequence: u64,
        /// Reason why a job uses this task manager only when no other has free slots; `None`: no job avoids it.
        avoided: Option<String>,
    },
    /// Start the attempts in `deployment.start`.
    Deploy {
        spec: Box<JobSpec>,
        deployment: JobDeployment,
    },
    Cancel {
        attempts: Vec<ExecutionAttemptId>,
    },
    /// Discard these attempts' terminal states, which are now replicated.
    Acknowledge {
        attempts: Vec<ExecutionAttemptId>,
    },
    /// Publish or discard the job's staged output.
    Finalize {
        spec: Box<JobSpec>,
        finalization: Finalization,
    },
    /// Kill the job's executors and remove its files.
    Release {
        job: JobId,
    },
    Checkpoint(CheckpointCommand),
    /// Report this job's state again, because its job master has restarted.
    ReportJob {
        job: JobId,
    },
    Prepare(Box<Preparation>),
    Preload(Preload),
    /// End the job's standby executor, if any.
    Dismiss {
        job: JobId,
    },
    Mirror(Box<MirrorOrder>),
    /// Answers [`TaskManagerMessage::Watermarks`].
    Watermarks(ExecutorWatermarks),
}

/// Has a task manager copy the files of some subtasks in a completed checkpoint, and discard its other copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorOrder {
    pub spec: JobSpec,
    pub checkpoint: CheckpointId,
    /// Without any, the job's mirror there ends.
    pub subtasks: Vec<ExecutionVertexId>,
}

/// A command with the leader's fencing token and the only incarnation that may execute it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FencedCommand {
    pub epoch: LeaderEpoch,
    pub task_manager: TaskManagerId,
    pub command: TaskManagerCommand,
}
