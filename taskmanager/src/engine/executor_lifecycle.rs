//! Ids and life cycle phases of executor processes.

use std::fmt;

use tidemill_model::id::{AttemptNumber, JobId};

/// Id of an executor process within this agent. Ids start at 1 and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExecutorId(pub u64);

impl fmt::Display for ExecutorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "executor-{}", self.0)
    }
}

/// One attempt number of a job. Each generation has its own executor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExecutorGenerationId {
    pub job: JobId,
    pub attempt: AttemptNumber,
}

impl fmt::Display for ExecutorGenerationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "attempt {} of job {}", self.attempt, self.job)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecutorPhase {
    /// No executor has been started, or the last executor has exited.
    Exited,
    WaitingForArtifact,
    /// `StartExecutor` has been issued.
    Starting {
        executor: ExecutorId,
    },
    /// The process is running but has not sent its graph fingerprint.
    WaitingReady {
        executor: ExecutorId,
        process_id: u32,
    },
    /// The fingerprint matched, and the executor accepts commands.
    Ready {
        executor: ExecutorId,
        process_id: u32,
    },
}

impl ExecutorPhase {
    #[must_use]
    pub fn executor(self) -> Option<ExecutorId> {
        match self {
            Self::Exited | Self::WaitingForArtifact => None,
            Self::Starting { executor } | Self::WaitingReady { executor, .. } | Self::Ready { executor, .. } => {
                Some(executor)
            }
        }
    }

    #[must_use]
    pub fn process_id(self) -> Option<u32> {
        match self {
            Self::Exited | Self::WaitingForArtifact | Self::Starting { .. } => None,
            Self::WaitingReady { process_id, .. } | Self::Ready { process_id, .. } => Some(process_id),
        }
    }

    /// Returns the executor if it accepts commands.
    #[must_use]
    pub fn ready(self) -> Option<ExecutorId> {
        match self {
            Self::Exited | Self::WaitingForArtifact | Self::Starting { .. } | Self::WaitingReady { .. } => None,
            Self::Ready { executor, .. } => Some(executor),
        }
    }
}
