//! Replicated commands and the responses to applying them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill_model::checkpoint::{CheckpointKind, SubtaskState};
use tidemill_model::execution::{Failure, FailureKind, Schedule, TerminalState};
use tidemill_model::facts::{Fact, Facts};
use tidemill_model::id::{
    AttemptNumber, BlobId, CheckpointId, ExecutionAttemptId, ExecutionVertexId, JobId, LeaderEpoch, NodeId,
    TaskManagerId,
};
use tidemill_model::job::{JobSpec, StopMode};
use tidemill_model::reshape::ReshapeTarget;
use tidemill_model::time::Timestamp;

use super::chaos::{ChaosAnswer, ChaosCommand};
use super::checkpoints::Garbage;
use super::job_keys::IdempotencyKey;
use super::name_records::NameEntry;
use super::operations::OperationCommand;
use super::packed_checkpoint::PackedCheckpoint;
use super::record_command::RecordCommand;
use super::reshaping::ReshapeCommand;
use super::security::{RequestOrigin, SecurityCommand};
use super::sharing::SharingCommand;
use super::upkeep::UpkeepCommand;

/// A log entry's payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Epoch of the proposing leader. The command is refused if a newer epoch has started when it is applied.
    pub epoch: LeaderEpoch,
    /// Proposal time, by the leader's wall clock.
    pub stamp: Timestamp,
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
        node: NodeId,
        /// The Raft term in which the leader was elected.
        term: u64,
    },
    /// Records that a blob is stored on disk.
    RegisterBlob {
        blob: BlobId,
        size_bytes: u64,
        /// Coordinators that store the blob: a majority.
        holders: BTreeSet<NodeId>,
    },
    SubmitJob {
        spec: Box<JobSpec>,
    },
    CancelJob {
        job: JobId,
    },
    /// Assigns an attempt and a slot to each awaiting subtask.
    RecordSchedule {
        job: JobId,
        /// Placement of exactly the subtasks that await an attempt.
        schedule: Schedule,
    },
    RecordTerminal {
        job: JobId,
        ended: Vec<(ExecutionAttemptId, TerminalState)>,
    },
    /// Replaces the regions of failed attempts or fails the job, depending on the restart strategy.
    FailOver {
        job: JobId,
        failed: BTreeSet<ExecutionVertexId>,
        cause: Failure,
    },
    /// Fails the job permanently and discards its staged output.
    FailJob {
        job: JobId,
        cause: Failure,
    },
    /// Every task has finished: publish the output.
    StartCommitting {
        job: JobId,
        /// Id of the final checkpoint, composed of every task's last snapshot; `None`: checkpointing is disabled.
        checkpoint: Option<CheckpointId>,
    },
    /// Moves the job to the terminal status that follows its current status.
    EndJob {
        job: JobId,
        ending: TerminalJobStatus,
        /// Number of ended jobs to retain from now on.
        history_size: u32,
    },
    /// Reserves checkpoint ids that were never used before.
    ReserveCheckpoints {
        job: JobId,
        /// Inclusive upper bound.
        upto: CheckpointId,
    },
    /// Every subtask has acknowledged a checkpoint.
    CompleteCheckpoint {
        job: JobId,
        id: CheckpointId,
        /// Participants. The command is refused unless they are still the scheduled attempts.
        attempts: BTreeMap<ExecutionVertexId, AttemptNumber>,
        states: BTreeMap<ExecutionVertexId, SubtaskState>,
        /// Time from trigger to completion.
        duration: Duration,
        kind: CheckpointKind,
    },
    /// All participants have confirmed a checkpoint's completion.
    RecordNotified {
        job: JobId,
        checkpoint: CheckpointId,
    },
    RecordGarbageDeleted {
        job: JobId,
        garbage: Garbage,
    },
    /// Records the outcome of a new leader's takeover of a running job.
    RecordTakeover {
        job: JobId,
        /// Attempts that kept running.
        adopted: u32,
        /// Attempts that had to be replaced.
        restarted: u32,
    },
    /// An operation of the chaos harness; only with `coordinator.chaos-api`.
    Chaos(ChaosCommand),
    /// Starts or cancels the drain of a task manager.
    SetDraining {
        /// The incarnation. A later incarnation with the same name does not inherit the drain.
        task_manager: TaskManagerId,
        draining: bool,
    },
    /// Replaces the regions on draining or suspected task managers, or in slots that another job has reclaimed. Does not
    /// count as a failure.
    Relocate {
        job: JobId,
        /// The subtasks that must leave their slots.
        leaving: BTreeSet<ExecutionVertexId>,
        /// Text for the job's history.
        reason: String,
    },
    /// A lost task manager has returned with attempts of an ended job. The checkpoint files that they have written
    /// since must be deleted.
    RecordStraggler {
        job: JobId,
    },
    /// A client requested a stop that preserves the job's progress.
    StopJob {
        job: JobId,
        how: StopMode,
    },
    /// Changes keys, users or secrets. Format version 2.
    Security(SecurityCommand),
    /// A command with the caller who requested it. Format version 2.
    Called {
        origin: RequestOrigin,
        body: Box<CommandBody>,
    },
    /// Fails a stopping job whose newest checkpoint could not be published, and retains its checkpoints. Format
    /// version 3.
    EndUnpublished {
        job: JobId,
        cause: Failure,
        /// Number of ended jobs to retain from now on.
        history_size: u32,
    },
    /// Begins or ends a background operation. Format version 4.
    Operation(OperationCommand),
    /// Submits a job unless its key has one. Format version 5.
    SubmitKeyedJob {
        spec: Box<JobSpec>,
        key: IdempotencyKey,
    },
    /// A step of a change to a running job. Format version 6.
    Reshape {
        job: JobId,
        command: ReshapeCommand,
    },
    /// Format version 7.
    Upkeep(UpkeepCommand),
    /// Changes a quota or a job's priority. Format version 8.
    Sharing(SharingCommand),
    /// Gives up a stop whose savepoints keep failing. The job runs on. Format version 9.
    WithdrawStop {
        job: JobId,
        cause: Failure,
    },
    /// A submission or a change of a quota, with facts of that job or quota. Stands inside `Called`. Format version 10.
    WithFacts {
        facts: Facts,
        body: Box<CommandBody>,
    },
    /// `CompleteCheckpoint` as the log holds it. Format version 10.
    PackedCheckpoint(Box<PackedCheckpoint>),
    /// A step toward a declaration, which takes effect together with the entry for its name. Stands inside `WithFacts`.
    /// Format version 11.
    Declared {
        entry: Box<NameEntry>,
        body: Box<CommandBody>,
    },
    /// Changes what is recorded about a job. Format version 11.
    Record {
        job: JobId,
        command: RecordCommand,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TerminalJobStatus {
    /// The job's output is published.
    Finished,
    Canceled,
    Failed,
}

#[derive(Clone, Copy)]
enum CommandScope {
    Cluster,
    TaskManager,
    NewJob(JobId),
    /// The status of an existing job.
    JobStatus(JobId),
    /// Other state of an existing job.
    Job(JobId),
}

impl CommandBody {
    fn describe(&self) -> (&'static str, CommandScope) {
        match self {
            Self::LeaderStarted { .. } => ("LeaderStarted", CommandScope::Cluster),
            Self::RegisterBlob { .. } => ("RegisterBlob", CommandScope::Cluster),
            Self::Chaos(_) => ("Chaos", CommandScope::Cluster),
            Self::Operation(_) => ("Operation", CommandScope::Cluster),
            Self::Upkeep(UpkeepCommand::RaiseFormat(_)) => ("RaiseFormat", CommandScope::Cluster),
            Self::Upkeep(UpkeepCommand::DeleteProgram(_)) => ("DeleteProgram", CommandScope::Cluster),
            Self::Upkeep(UpkeepCommand::RecordMounts(_)) => ("RecordMounts", CommandScope::Cluster),
            Self::Sharing(SharingCommand::SetQuota { .. }) => ("SetQuota", CommandScope::Cluster),
            Self::Sharing(SharingCommand::SetPriority { .. }) => ("SetPriority", CommandScope::Cluster),
            Self::Security(_) => ("Security", CommandScope::Cluster),
            Self::Called { body, .. } | Self::WithFacts { body, .. } | Self::Declared { body, .. } => body.describe(),
            Self::Record { command, .. } => (command.name(), CommandScope::Cluster),
            Self::SetDraining { .. } => ("SetDraining", CommandScope::TaskManager),
            Self::SubmitJob { spec } | Self::SubmitKeyedJob { spec, .. } => {
                ("SubmitJob", CommandScope::NewJob(spec.id))
            }
            Self::CancelJob { job } => ("CancelJob", CommandScope::JobStatus(*job)),
            Self::RecordSchedule { job, .. } => ("RecordSchedule", CommandScope::JobStatus(*job)),
            Self::FailOver { job, .. } => ("FailOver", CommandScope::JobStatus(*job)),
            Self::Relocate { job, .. } => ("Relocate", CommandScope::JobStatus(*job)),
            Self::FailJob { job, .. } => ("FailJob", CommandScope::JobStatus(*job)),
            Self::StartCommitting { job, .. } => ("StartCommitting", CommandScope::JobStatus(*job)),
            Self::EndJob { job, .. } => ("EndJob", CommandScope::JobStatus(*job)),
            Self::EndUnpublished { job, .. } => ("EndUnpublished", CommandScope::JobStatus(*job)),
            Self::WithdrawStop { job, .. } => ("WithdrawStop", CommandScope::JobStatus(*job)),
            Self::RecordStraggler { job } => ("RecordStraggler", CommandScope::JobStatus(*job)),
            Self::Reshape { job, command } if command.is_decision() => (command.name(), CommandScope::JobStatus(*job)),
            Self::Reshape { job, command } => (command.name(), CommandScope::Job(*job)),
            Self::StopJob { job, .. } => ("StopJob", CommandScope::Job(*job)),
            Self::RecordTerminal { job, .. } => ("RecordTerminal", CommandScope::Job(*job)),
            Self::RecordTakeover { job, .. } => ("RecordTakeover", CommandScope::Job(*job)),
            Self::ReserveCheckpoints { job, .. } => ("ReserveCheckpoints", CommandScope::Job(*job)),
            Self::CompleteCheckpoint { job, .. } => ("CompleteCheckpoint", CommandScope::Job(*job)),
            Self::PackedCheckpoint(packed) => ("CompleteCheckpoint", CommandScope::Job(packed.job)),
            Self::RecordNotified { job, .. } => ("RecordNotified", CommandScope::Job(*job)),
            Self::RecordGarbageDeleted { job, .. } => ("RecordGarbageDeleted", CommandScope::Job(*job)),
        }
    }

    /// Returns the command without its caller, facts and name.
    pub fn unwrapped(&self) -> &Self {
        self.inner().map_or(self, Self::unwrapped)
    }

    fn inner(&self) -> Option<&Self> {
        if let Self::Called { body, .. } | Self::WithFacts { body, .. } | Self::Declared { body, .. } = self {
            Some(body)
        } else {
            None
        }
    }

    /// Returns `None` unless the command is a step toward a declaration.
    pub fn name_entry(&self) -> Option<&NameEntry> {
        if let Self::Declared { entry, .. } = self { Some(entry) } else { self.inner()?.name_entry() }
    }

    /// Returns the user who has requested the command; `None` for the leader, and in an unsecured cluster.
    pub fn caller(&self) -> Option<&str> {
        if let Self::Called { origin, .. } = self { Some(&origin.caller) } else { None }
    }

    /// Returns the user who owns the job that the command submits. An administrator may resume another user's.
    pub fn submitter(&self) -> Option<&str> {
        self.name_entry().and_then(|entry| entry.owner.as_deref()).or(self.caller())
    }

    /// Gives a panic and an upgrade the meaning that they have from format version 11 on.
    pub(super) fn use_names_format(&mut self) {
        if let Self::Called { body, .. } = self {
            body.use_names_format();
        } else if let Self::FailOver { cause, .. } = self
            && cause.kind == FailureKind::Panic
        {
            cause.facts.set_flag(Fact::MayRestart, true);
        } else if let Self::Reshape { command, .. } = self
            && let ReshapeCommand::Request(request) = command
            && !matches!(request.target, ReshapeTarget::Parallelism(_))
        {
            *command = ReshapeCommand::Upgrade { request: request.clone(), terms: Box::default() };
        }
    }

    /// Adds facts, unless they are empty.
    pub fn with_facts(self, facts: Facts) -> Self {
        if facts.is_empty() { self } else { Self::WithFacts { facts, body: Box::new(self) } }
    }

    /// Returns the facts that [`with_facts`](Self::with_facts) has added, if any.
    pub fn facts(&self) -> Option<&Facts> {
        let inner = if let Self::Called { body, .. } = self { body } else { self };
        if let Self::WithFacts { facts, .. } = inner { Some(facts) } else { None }
    }

    /// Returns the name used in logs and metrics.
    pub fn name(&self) -> &'static str {
        self.describe().0
    }

    /// Returns `None` for a command that concerns no job.
    pub fn job(&self) -> Option<JobId> {
        match self.describe().1 {
            CommandScope::Cluster | CommandScope::TaskManager => None,
            CommandScope::NewJob(job) | CommandScope::JobStatus(job) | CommandScope::Job(job) => Some(job),
        }
    }

    /// Tells whether the leader's actors receive the applied command. For a submission, the request's handler notifies
    /// the dispatcher itself and waits for it.
    pub fn is_followed(&self) -> bool {
        matches!(self.describe().1, CommandScope::TaskManager | CommandScope::JobStatus(_) | CommandScope::Job(_))
    }

    /// Tells whether the command changes a job's status, or restarts the clean-up of an ended job. A job master proposes
    /// one such command at a time.
    pub fn changes_status(&self) -> bool {
        matches!(self.describe().1, CommandScope::NewJob(_) | CommandScope::JobStatus(_))
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.body.name(), self.epoch)?;
        self.body.job().map_or(Ok(()), |job| write!(f, " {job}"))
    }
}

/// Result of applying a command; identical on every replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The leadership began with this epoch.
    Started(LeaderEpoch),
    /// A delayed `LeaderStarted` was appended in a different term than it names. It starts no epoch.
    Lingered,
    /// The command is from an older epoch and had no effect.
    Stale {
        current: LeaderEpoch,
    },
    Done,
    /// The job is accepted.
    Submitted {
        /// False for a repeated submission.
        created: bool,
    },
    /// The id belongs to a job with a different spec, or a name has changed since the leader read it.
    Conflict,
    /// The id is older than the retained history, so it is unknown whether the job ran.
    Expired,
    /// No majority of coordinators holds this blob.
    BlobMissing(BlobId),
    UnknownJob,
    /// The checkpoint can no longer complete: participants were replaced, or a newer checkpoint has completed.
    Superseded,
    /// The job's status does not allow the command.
    Refused {
        /// The status's name.
        status: String,
    },
    Chaos(ChaosAnswer),
    /// The id's creation time is too far ahead of the replicated clock. The client's or the coordinators' clocks are
    /// wrong.
    MadeAhead {
        by: Duration,
    },
    /// The command had no effect, for this reason.
    Rejected(String),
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
            Self::Rejected(reason) => write!(f, "rejected: {reason}"),
        }
    }
}
