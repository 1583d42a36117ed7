//! The events that a process logs for external checkers.
//!
//! With `events.dir` set, a process writes one [`EventRecord`] per line, as JSON. All processes of a machine share its
//! monotonic clock, which orders their records.

use serde::{Deserialize, Serialize};

use crate::id::{
    AttemptNumber, ExecutionAttemptId, JobId, JobVertexId, LeaderEpoch, NodeId, SubtaskIndex, TaskManagerId,
};

mod text;

#[derive(Debug, thiserror::Error)]
#[error("cannot parse event {line:?}: {source}")]
pub struct ParseEventError {
    line: String,
    source: serde_json::Error,
}

/// One line of the event log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    /// `CLOCK_MONOTONIC`, in nanoseconds. Comparable between processes with the same `boot_id`.
    pub mono_ns: u64,
    /// The wall clock, in nanoseconds since the Unix epoch.
    pub wall_ns: u64,
    #[serde(flatten)]
    pub process: LoggedProcess,
    #[serde(flatten)]
    pub event: Event,
}

impl EventRecord {
    /// Serializes the record as one line, without a line break.
    #[must_use]
    pub fn to_line(&self) -> String {
        serde_json::to_string(self).expect("records have text keys and no maps")
    }

    /// Parses a line.
    ///
    /// # Errors
    ///
    /// Fails if the line is not a record, such as the truncated last line of a killed process.
    pub fn parse(line: &str) -> Result<Self, ParseEventError> {
        serde_json::from_str(line).map_err(|source| ParseEventError { line: line.to_owned(), source })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedProcess {
    pub host: String,
    pub pid: u32,
    /// Id of the machine's boot. Monotonic times from different boots are not comparable.
    pub boot_id: String,
    pub role: ProcessRole,
    /// The coordinator's or task manager's own name.
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessRole {
    Coordinator,
    /// A task manager, which also logs its executors' events.
    TaskManager,
}

impl ProcessRole {
    /// Returns the role's name in records and files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Coordinator => "coordinator",
            Self::TaskManager => "task_manager",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LoggedAttempt {
    #[serde(with = "text")]
    pub job: JobId,
    pub vertex: JobVertexId,
    pub subtask: SubtaskIndex,
    pub attempt: AttemptNumber,
}

impl From<ExecutionAttemptId> for LoggedAttempt {
    fn from(id: ExecutionAttemptId) -> Self {
        Self { job: id.job, vertex: id.vertex.vertex, subtask: id.vertex.subtask, attempt: id.attempt }
    }
}

/// A leader's command that a task manager accepted or refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedLeaderCommand {
    /// Name of the command, such as `deploy`.
    pub kind: String,
    /// Epoch of the sending leader.
    pub term: LeaderEpoch,
    /// The task manager's fence, after the command if it was accepted.
    pub max_term: LeaderEpoch,
    /// The addressed incarnation.
    #[serde(with = "text")]
    pub task_manager: TaskManagerId,
    /// `None` if the command concerns no job.
    #[serde(with = "text::optional", default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// The attempts' common number; `None` if they share no number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<AttemptNumber>,
    /// `None` if the command concerns no checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ckpt: Option<u64>,
}

/// A command's effect on checkpoints and attempts. Fields that do not apply are `None`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LoggedCommandEffect {
    /// The completed checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ckpt: Option<u64>,
    /// Hash of the checkpoint's manifest; `None` for a job's final checkpoint, which the log does not carry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_sha: Option<String>,
    /// Attempt number of the scheduled attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<AttemptNumber>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoggedFile {
    /// Path relative to the job's folder in the checkpoint storage.
    pub path: String,
    /// Minimum file length: the end of the last range that the checkpoint needs.
    pub bytes: u64,
}

/// A logged event. `term` is always a [`LeaderEpoch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "ev", rename_all = "snake_case")]
pub enum Event {
    /// The process started its event log.
    ProcessStart { version: String },
    /// Records were discarded here, because they arrived faster than they could be written.
    EventsLost { count: u64 },
    /// A leader's `LeaderStarted` entry was applied.
    LeaderStart { term: LeaderEpoch, raft_term: u64, node: NodeId },
    /// A leader stopped making decisions.
    LeaderStop { term: LeaderEpoch, raft_term: u64, node: NodeId },
    /// A replica applied a command. Each replica logs every command, except commands covered by an installed snapshot.
    ProposalApplied {
        node: NodeId,
        /// Epoch of the proposing leader.
        term: LeaderEpoch,
        index: u64,
        /// The command's name.
        kind: String,
        /// `None` if the command concerns no job.
        #[serde(with = "text::optional", default, skip_serializing_if = "Option::is_none")]
        job: Option<JobId>,
        #[serde(flatten)]
        decided: LoggedCommandEffect,
        /// The state machine's response.
        response: String,
        /// `false` for a command of an older epoch, which has no effect.
        effective: bool,
    },
    /// A task manager exchanged `Hello` with a leader and raised its fence.
    TmRegister {
        leader_term: LeaderEpoch,
        #[serde(with = "text")]
        task_manager: TaskManagerId,
    },
    /// A task manager accepted a leader's command.
    RpcAccept {
        #[serde(flatten)]
        call: LoggedLeaderCommand,
    },
    /// A task manager refused a leader's command.
    RpcReject {
        #[serde(flatten)]
        call: LoggedLeaderCommand,
        reason: String,
    },
    /// A subtask's thread started.
    TaskStart {
        #[serde(flatten)]
        attempt: LoggedAttempt,
        #[serde(with = "text")]
        task_manager: TaskManagerId,
    },
    TaskStop {
        #[serde(flatten)]
        attempt: LoggedAttempt,
        #[serde(with = "text")]
        task_manager: TaskManagerId,
        /// The terminal state and its cause.
        reason: String,
    },
    CkptTrigger {
        #[serde(with = "text")]
        job: JobId,
        id: u64,
        term: LeaderEpoch,
    },
    /// A subtask's part of a checkpoint is durable.
    CkptAck {
        #[serde(flatten)]
        attempt: LoggedAttempt,
        id: u64,
        /// Hash of the subtask's snapshot.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state_sha: Option<String>,
    },
    /// A checkpoint is completed: committed and applied.
    CkptComplete {
        #[serde(with = "text")]
        job: JobId,
        id: u64,
        term: LeaderEpoch,
        /// Hash of the checkpoint's manifest.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        manifest_sha: Option<String>,
        /// Files that the checkpoint depends on.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        files: Vec<LoggedFile>,
    },
    /// A checkpoint will not be completed.
    CkptAbort {
        #[serde(with = "text")]
        job: JobId,
        id: u64,
        term: LeaderEpoch,
        reason: String,
    },
    /// A subtask starts from a checkpoint.
    Restore {
        #[serde(flatten)]
        attempt: LoggedAttempt,
        ckpt: u64,
        /// Hash of the restored snapshot. It equals the hash in the acknowledgement.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state_sha: Option<String>,
    },
    /// Output was published: a whole sink's at the job's end, or one subtask's up to a checkpoint.
    SinkCommit {
        #[serde(with = "text")]
        job: JobId,
        /// `None` if the whole sink committed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        subtask: Option<SubtaskIndex>,
        /// `None` if the commit belongs to no checkpoint.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ckpt: Option<u64>,
        /// The published files.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        files: Vec<String>,
    },
    /// An unreferenced file was deleted.
    GcDelete { path: String },
}

#[cfg(test)]
mod tests;
