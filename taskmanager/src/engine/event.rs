//! Everything that can happen to a task manager.

use std::fmt;

use tidemill_model::execution::{CollectedPart, Failure};
use tidemill_model::id::{BlobId, ClusterId, ExecutionAttemptId, LeaderEpoch, TaskManagerId};
use tidemill_model::protocol::{AddressedCommand, ExecutorMessage};

use super::executor_lifecycle::ExecutorId;

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitStatus {
    /// By itself, with this code.
    Code(i32),
    /// By a signal.
    Signal(i32),
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exited with status {code}"),
            Self::Signal(signal) => match signal_name(*signal) {
                Some(name) => write!(f, "was killed by signal {signal} ({name})"),
                None => write!(f, "was killed by signal {signal}"),
            },
        }
    }
}

/// How an executor's process ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorExit {
    /// By itself or by a signal.
    pub status: ExitStatus,
    /// The last lines that it wrote to its standard error.
    pub last_words: String,
    /// The most memory that it was seen to use, counted as its limit counts it.
    pub memory_peak_bytes: u64,
}

fn signal_name(signal: i32) -> Option<&'static str> {
    Some(match signal {
        1 => "SIGHUP",
        2 => "SIGINT",
        3 => "SIGQUIT",
        4 => "SIGILL",
        6 => "SIGABRT",
        7 => "SIGBUS",
        8 => "SIGFPE",
        9 => "SIGKILL",
        11 => "SIGSEGV",
        13 => "SIGPIPE",
        15 => "SIGTERM",
        24 => "SIGXCPU",
        25 => "SIGXFSZ",
        31 => "SIGSYS",
        _ => return None,
    })
}

/// Everything that can happen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A leader has answered this incarnation's hello.
    Welcomed {
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// The incarnation that it speaks to.
        task_manager: TaskManagerId,
        /// The leader's cluster.
        cluster: ClusterId,
    },
    /// A leader wants something.
    Commanded(AddressedCommand),
    /// The stream to the leader has ended.
    SessionLost,
    /// An artifact lies in the cache.
    ArtifactReady {
        /// Which.
        artifact: BlobId,
    },
    /// An artifact could not be had, or is none.
    ArtifactFailed {
        /// Which.
        artifact: BlobId,
        /// Why.
        failure: Failure,
    },
    /// An executor's process runs.
    ExecutorStarted {
        /// Which.
        executor: ExecutorId,
        /// Its process.
        process_id: u32,
    },
    /// An executor's process could not be started.
    ExecutorStartFailed {
        /// Which.
        executor: ExecutorId,
        /// Why.
        failure: Failure,
    },
    ExecutorSent {
        executor: ExecutorId,
        message: ExecutorMessage,
    },
    /// An executor's process has ended and its whole process group with it.
    ExecutorExited {
        /// Which.
        executor: ExecutorId,
        /// How.
        exit: ExecutorExit,
    },
    /// What an attempt gathered is stored as blobs.
    CollectedStored {
        /// Which attempt.
        attempt: ExecutionAttemptId,
        /// The blobs.
        parts: Vec<CollectedPart>,
    },
    /// What an attempt gathered is not accepted, and never will be.
    CollectedRefused {
        /// Which attempt.
        attempt: ExecutionAttemptId,
        /// Why not.
        failure: Failure,
    },
    /// Some time has passed.
    Tick,
    /// This agent is about to end.
    Shutdown,
}
