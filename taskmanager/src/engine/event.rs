//! Events that the runtime feeds to the agent.

use std::fmt;

use tidemill_model::execution::{CollectedPart, Failure};
use tidemill_model::id::{BlobId, ClusterId, ExecutionAttemptId, LeaderEpoch, TaskManagerId};
use tidemill_model::protocol::{ExecutorMessage, FencedCommand};

use super::executor_lifecycle::ExecutorId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitStatus {
    Code(i32),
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorExit {
    pub status: ExitStatus,
    /// Last lines of the executor's standard error.
    pub last_words: String,
    /// Highest observed memory use, of the executor's mappings or of its whole process tree.
    pub memory_peak_bytes: u64,
}

impl ExecutorExit {
    /// Tells whether the program seems to need a library or an instruction that this machine lacks.
    pub(super) fn suggests_other_platform(&self) -> bool {
        const LOADER_ERRORS: [&str; 2] = ["error while loading shared libraries", "' not found (required by "];
        matches!(self.status, ExitStatus::Signal(signal) if signal_name(signal) == Some("SIGILL"))
            || LOADER_ERRORS.iter().any(|text| self.last_words.contains(text))
    }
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A leader answered this incarnation's `Hello`.
    Welcomed {
        epoch: LeaderEpoch,
        /// Addressed incarnation.
        task_manager: TaskManagerId,
        cluster: ClusterId,
    },
    Commanded(FencedCommand),
    SessionLost,
    ArtifactReady {
        artifact: BlobId,
    },
    /// The artifact is unavailable or invalid.
    ArtifactFailed {
        artifact: BlobId,
        failure: Failure,
    },
    ExecutorStarted {
        executor: ExecutorId,
        process_id: u32,
    },
    ExecutorStartFailed {
        executor: ExecutorId,
        failure: Failure,
    },
    ExecutorSent {
        executor: ExecutorId,
        message: ExecutorMessage,
    },
    /// The executor and its whole process group have terminated.
    ExecutorExited {
        executor: ExecutorId,
        exit: ExecutorExit,
    },
    /// An attempt's `collect()` results are stored as blobs.
    CollectedStored {
        attempt: ExecutionAttemptId,
        parts: Vec<CollectedPart>,
    },
    /// An attempt's `collect()` results were refused permanently.
    CollectedRefused {
        attempt: ExecutionAttemptId,
        failure: Failure,
    },
    /// Periodic event for checking deadlines.
    Tick,
    Shutdown,
}
