//! Messages between the leader and a task manager.

use crate::checkpoint::{CheckpointCommand, CheckpointReport};
use crate::execution::{AttemptReport, Failure, Finalization, JobDeployment, TaskManagerLocation};
use crate::id::{AttemptNumber, ExecutionAttemptId, JobId, LeaderEpoch, TaskManagerId};
use crate::job::JobSpec;
use crate::slot::SlotOffer;

/// A task manager introduces itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskManagerHello {
    /// Who and where it is.
    pub location: TaskManagerLocation,
    /// What it offers.
    pub slots: SlotOffer,
    /// The agent's process id.
    pub process_id: u32,
    /// The highest epoch this incarnation has seen.
    pub fence: LeaderEpoch,
    /// Whether it answers [`TaskManagerCommand::ReportJob`], which earlier releases do not know.
    pub reports_jobs: bool,
}

/// What a task manager has, of all jobs or of one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// Attempts that it runs, and ended ones not yet acknowledged.
    pub attempts: Vec<AttemptReport>,
    /// Executor processes.
    pub executors: Vec<ExecutorProcess>,
    /// Finalizations not yet acknowledged by a release.
    pub finalized: Vec<FinalizationReport>,
    /// Every job of which it keeps anything, be it only a folder.
    pub hosted: Vec<JobId>,
    /// Acknowledged checkpoints of which no leader has said what became of them.
    pub checkpoints: Vec<CheckpointReport>,
}

/// What a task manager says after it has been welcomed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskManagerMessage {
    /// The complete truth of this incarnation; the first message of a session.
    Report(Report),
    /// Answers [`TaskManagerCommand::ReportJob`]: the complete truth about one job.
    JobReport(JobId, Report),
    /// It lives.
    Heartbeat {
        /// Echoed.
        sequence: u64,
        /// Per job: records that sources emitted and sinks took, in the executor that now runs.
        progress: Vec<(JobId, u64, u64)>,
    },
    /// An attempt changed its state.
    Attempt(AttemptReport),
    /// A finalization has ended.
    Finalized(FinalizationReport),
    /// What became of a checkpoint at one attempt.
    Checkpoint(CheckpointReport),
    /// An executor process has been started.
    Executor(ExecutorProcess),
}

/// An executor process: a job has one for each attempt number that a task manager runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExecutorProcess {
    /// For which job.
    pub job: JobId,
    /// The number of the attempts that it runs.
    pub attempt: AttemptNumber,
    /// Its process id.
    pub process_id: u32,
}

/// Which of the two finalizations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalizationKind {
    /// Staged output was to be published.
    Commit,
    /// Staged output was to be dropped.
    Abort,
}

impl FinalizationKind {
    /// The kind that a finalization asks for.
    #[must_use]
    pub fn of(finalization: &Finalization) -> Self {
        match finalization {
            Finalization::Commit { .. } => Self::Commit,
            Finalization::Abort { .. } => Self::Abort,
        }
    }
}

/// How a finalization ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalizationReport {
    /// Of which job.
    pub job: JobId,
    /// What was to be done.
    pub kind: FinalizationKind,
    /// None: it is done.
    pub failure: Option<Failure>,
}

/// What the leader wants of a task manager. Idempotent per epoch and attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskManagerCommand {
    /// Raise your fence to this command's epoch, then report.
    Welcome,
    /// Answers a heartbeat.
    HeartbeatAnswer {
        /// The heartbeat's number.
        sequence: u64,
        /// Why a job gets slots there only when no other task manager has any; none: no job is so.
        avoided: Option<String>,
    },
    /// Start these attempts.
    Deploy {
        /// The job.
        spec: Box<JobSpec>,
        /// Its schedule and what to start.
        deployment: JobDeployment,
    },
    /// Stop these attempts.
    Cancel {
        /// Which.
        attempts: Vec<ExecutionAttemptId>,
    },
    /// These attempts' terminal states are replicated: forget them.
    Acknowledge {
        /// Which.
        attempts: Vec<ExecutionAttemptId>,
    },
    /// Publish or drop what the job's sinks have staged.
    Finalize {
        /// The job.
        spec: Box<JobSpec>,
        /// Which of the two.
        finalization: Finalization,
    },
    /// Nothing of this job is wanted here any more: end its executor, remove its files.
    Release {
        /// The job.
        job: JobId,
    },
    /// Take part in a checkpoint, or hear what became of it.
    Checkpoint(CheckpointCommand),
    /// Say again what you have of this job: its master has begun anew.
    ReportJob {
        /// The job.
        job: JobId,
    },
}

/// A command with its fencing token and the one incarnation that may obey it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressedCommand {
    /// Who decided it.
    pub epoch: LeaderEpoch,
    /// Whom it is for.
    pub task_manager: TaskManagerId,
    /// What to do.
    pub command: TaskManagerCommand,
}
