//! What can be decided, and what applying a decision answers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill_model::checkpoint::{CheckpointKind, SubtaskState};
use tidemill_model::execution::{Failure, Schedule, TerminalState};
use tidemill_model::id::{
    AttemptNumber, BlobId, CheckpointId, ExecutionAttemptId, ExecutionVertexId, JobId, LeaderEpoch, NodeId,
    TaskManagerId,
};
use tidemill_model::job::{JobSpec, StopMode};
use tidemill_model::time::Timestamp;

use super::chaos::{ChaosAnswer, ChaosCommand};
use super::checkpoints::Garbage;

/// One decision, as it stands in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The leadership that decided it; refused at apply once another one has begun.
    pub epoch: LeaderEpoch,
    /// When the leader decided it, by its wall clock.
    pub stamp: Timestamp,
    /// The decision.
    pub body: CommandBody,
}

/// All replicated commands. This enum is the log's format: append new variants, and never rename or reorder any.
///
/// The compiler asks for a new command in three more places: `describe` below, `JobState::apply` and
/// `JobMaster::applied`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandBody {
    /// A leadership begins; this entry's log index is its epoch.
    LeaderStarted {
        /// Who leads.
        node: NodeId,
        /// The Raft term in which it was elected.
        term: u64,
    },
    /// A blob lies on these replicas' disks.
    RegisterBlob {
        /// Which.
        blob: BlobId,
        /// Its length.
        size_bytes: u64,
        /// Who has it: a majority.
        holders: BTreeSet<NodeId>,
    },
    /// A client wants this job.
    SubmitJob {
        /// Everything about it.
        spec: Box<JobSpec>,
    },
    /// A client wants this job to stop.
    CancelJob {
        /// Which.
        job: JobId,
    },
    /// Sub-tasks that await one get an attempt and a slot.
    RecordSchedule {
        /// Of which job.
        job: JobId,
        /// Where each of them runs: exactly those that await an attempt.
        schedule: Schedule,
    },
    /// Attempts have ended.
    RecordTerminal {
        /// Of which job.
        job: JobId,
        /// Which, and how.
        ended: Vec<(ExecutionAttemptId, TerminalState)>,
    },
    /// Attempts have failed: replace the regions that they are in, or fail the job, as its restart strategy says.
    FailOver {
        /// Of which job.
        job: JobId,
        /// Which sub-tasks.
        failed: BTreeSet<ExecutionVertexId>,
        /// Why.
        cause: Failure,
    },
    /// A failure for good: stop the job and drop its output.
    FailJob {
        /// Which.
        job: JobId,
        /// Why.
        cause: Failure,
    },
    /// Every task has finished: publish the output.
    StartCommitting {
        /// Of which job.
        job: JobId,
        /// The id of its final checkpoint, which consists of every task's last snapshot; none: it takes no checkpoints.
        checkpoint: Option<CheckpointId>,
    },
    /// The job has ended, as its status says it would.
    EndJob {
        /// Which.
        job: JobId,
        /// How.
        ending: Ending,
        /// How many ended jobs to keep from now on.
        history_size: u32,
    },
    /// Checkpoint ids come into use: none of them was ever used before.
    ReserveCheckpoints {
        /// Of which job.
        job: JobId,
        /// Up to this one.
        upto: CheckpointId,
    },
    /// Every sub-task has acknowledged a checkpoint.
    CompleteCheckpoint {
        /// Of which job.
        job: JobId,
        /// Which.
        id: CheckpointId,
        /// Who took part: refused unless these are still the scheduled attempts.
        attempts: BTreeMap<ExecutionVertexId, AttemptNumber>,
        /// What each of them acknowledged.
        states: BTreeMap<ExecutionVertexId, SubtaskState>,
        /// From its trigger until it was complete.
        duration: Duration,
        /// For what it was taken.
        kind: CheckpointKind,
    },
    /// Every attempt that took part has heard of a checkpoint's completion.
    RecordNotified {
        /// Of which job.
        job: JobId,
        /// Which checkpoint.
        checkpoint: CheckpointId,
    },
    /// Files that nothing needed are gone.
    RecordGarbageDeleted {
        /// Of which job.
        job: JobId,
        /// Which.
        garbage: Garbage,
    },
    /// What a new leadership found of a job that was running.
    RecordTakeover {
        /// Which job.
        job: JobId,
        /// Attempts that simply ran on.
        adopted: u32,
        /// Attempts that had to be replaced.
        restarted: u32,
    },
    /// An operation of the chaos harness; only with `coordinator.chaos-api`.
    Chaos(ChaosCommand),
    /// A task manager is to be left by everything that runs there and to get nothing new, or may be used again.
    SetDraining {
        /// Which incarnation: the next one at its place drains only when it is told to.
        task_manager: TaskManagerId,
        /// Whether it is to drain.
        draining: bool,
    },
    /// There are slots for all that has to leave draining task managers: replace its regions. That is no failure.
    Relocate {
        /// Of which job.
        job: JobId,
        /// The sub-tasks that have to leave.
        leaving: BTreeSet<ExecutionVertexId>,
        /// Why, in words.
        reason: String,
    },
    /// A task manager that had been given up has come back with something of a job that has ended: what that wrote into
    /// the checkpoint storage since is to be deleted.
    RecordStraggler {
        /// Of which job.
        job: JobId,
    },
    /// A client wants this job to stop without losing what it has done.
    StopJob {
        /// Which.
        job: JobId,
        /// How.
        how: StopMode,
    },
}

/// How a job ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// Its output is published.
    Finished,
    /// It was cancelled.
    Canceled,
    /// It failed.
    Failed,
}

/// The part of the replicated state that a command changes.
#[derive(Clone, Copy)]
enum Scope {
    Cluster,
    TaskManager,
    NewJob(JobId),
    /// The status of an existing job.
    JobStatus(JobId),
    /// Other state of an existing job.
    Job(JobId),
}

impl CommandBody {
    fn describe(&self) -> (&'static str, Scope) {
        match self {
            Self::LeaderStarted { .. } => ("LeaderStarted", Scope::Cluster),
            Self::RegisterBlob { .. } => ("RegisterBlob", Scope::Cluster),
            Self::Chaos(_) => ("Chaos", Scope::Cluster),
            Self::SetDraining { .. } => ("SetDraining", Scope::TaskManager),
            Self::SubmitJob { spec } => ("SubmitJob", Scope::NewJob(spec.id)),
            Self::CancelJob { job } => ("CancelJob", Scope::JobStatus(*job)),
            Self::RecordSchedule { job, .. } => ("RecordSchedule", Scope::JobStatus(*job)),
            Self::FailOver { job, .. } => ("FailOver", Scope::JobStatus(*job)),
            Self::Relocate { job, .. } => ("Relocate", Scope::JobStatus(*job)),
            Self::FailJob { job, .. } => ("FailJob", Scope::JobStatus(*job)),
            Self::StartCommitting { job, .. } => ("StartCommitting", Scope::JobStatus(*job)),
            Self::EndJob { job, .. } => ("EndJob", Scope::JobStatus(*job)),
            Self::RecordStraggler { job } => ("RecordStraggler", Scope::JobStatus(*job)),
            Self::StopJob { job, .. } => ("StopJob", Scope::Job(*job)),
            Self::RecordTerminal { job, .. } => ("RecordTerminal", Scope::Job(*job)),
            Self::RecordTakeover { job, .. } => ("RecordTakeover", Scope::Job(*job)),
            Self::ReserveCheckpoints { job, .. } => ("ReserveCheckpoints", Scope::Job(*job)),
            Self::CompleteCheckpoint { job, .. } => ("CompleteCheckpoint", Scope::Job(*job)),
            Self::RecordNotified { job, .. } => ("RecordNotified", Scope::Job(*job)),
            Self::RecordGarbageDeleted { job, .. } => ("RecordGarbageDeleted", Scope::Job(*job)),
        }
    }

    /// Returns the name used in logs and metrics.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.describe().0
    }

    /// Returns `None` for a command that concerns no job.
    #[must_use]
    pub fn job(&self) -> Option<JobId> {
        match self.describe().1 {
            Scope::Cluster | Scope::TaskManager => None,
            Scope::NewJob(job) | Scope::JobStatus(job) | Scope::Job(job) => Some(job),
        }
    }

    /// Tells whether the leader's actors receive the applied command. For a submission, the request's handler notifies
    /// the dispatcher itself and waits for it.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        matches!(self.describe().1, Scope::TaskManager | Scope::JobStatus(_) | Scope::Job(_))
    }

    /// Tells whether the command changes a job's status, or restarts the clean-up of an ended job. A job master proposes
    /// one such command at a time.
    #[must_use]
    pub fn changes_status(&self) -> bool {
        matches!(self.describe().1, Scope::NewJob(_) | Scope::JobStatus(_))
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.body.name(), self.epoch)?;
        self.body.job().map_or(Ok(()), |job| write!(f, " {job}"))
    }
}

/// What applying a command answers; the same on every replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The leadership began with this epoch.
    Started(LeaderEpoch),
    /// A `LeaderStarted` that was appended in another term than it names: it lingered, and fences nobody.
    Lingered,
    /// Decided under an older leadership: without effect.
    Stale {
        /// The leadership that has begun since.
        current: LeaderEpoch,
    },
    /// Done.
    Done,
    /// The job is accepted.
    Submitted {
        /// False when it had been accepted before: the submission was repeated.
        created: bool,
    },
    /// The id belongs to a job with another content.
    Conflict,
    /// The id is older than the history that is kept, so that it cannot be told whether it ran.
    Expired,
    /// No majority of coordinators holds this blob.
    BlobMissing(BlobId),
    /// There is no such job.
    UnknownJob,
    /// The checkpoint cannot be completed any more: attempts that took part were replaced, or a newer one was completed.
    Superseded,
    /// The job's status does not allow it.
    Refused {
        /// The status's name.
        status: String,
    },
    /// What came of an operation of the chaos harness.
    Chaos(ChaosAnswer),
    /// The id was made too far ahead of the replicated clock: the client's clock is wrong, or the coordinators' are.
    MadeAhead {
        /// How far.
        by: Duration,
    },
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started(epoch) => write!(f, "started {epoch}"),
            Self::Lingered => f.write_str("lingered"),
            Self::Stale { current } => write!(f, "stale, now {current}"),
            Self::Done => f.write_str("done"),
            Self::Submitted { created } => write!(f, "submitted, created={created}"),
            Self::Conflict => f.write_str("conflict"),
            Self::Expired => f.write_str("expired"),
            Self::BlobMissing(blob) => write!(f, "blob {blob} missing"),
            Self::UnknownJob => f.write_str("unknown job"),
            Self::Superseded => f.write_str("superseded"),
            Self::Refused { status } => write!(f, "refused in status {status}"),
            Self::Chaos(answer) => write!(f, "chaos: {answer:?}"),
            Self::MadeAhead { by } => write!(f, "made {} s ahead", by.as_secs()),
        }
    }
}
