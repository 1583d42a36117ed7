//! Actions that the agent asks its runtime to perform.

use std::sync::Arc;
use std::time::Duration;

use tidemill_model::id::{AttemptNumber, BlobId, ClusterId, ExecutionAttemptId, JobId};
use tidemill_model::job::JobSpec;
use tidemill_model::protocol::{CollectedRecords, ExecutorCommand, TaskManagerMessage};

use super::executor_lifecycle::{ExecutorGenerationId, ExecutorId};
use super::memory_limit::MemoryLimit;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorStart {
    pub executor: ExecutorId,
    pub spec: Arc<JobSpec>,
    pub attempt: AttemptNumber,
    /// The slots whose memory and processor time the executor gets; at least 1.
    pub slots: u64,
    /// Managed memory of the executor's slots.
    pub memory_bytes: u64,
    /// `None`: unlimited.
    pub memory_limit: Option<MemoryLimit>,
    pub cluster: ClusterId,
    /// Whether the executor only reports the job that its program builds.
    pub plans: bool,
    /// The time limit if the executor plans a new job; otherwise `None`.
    pub new_job_timeout: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Fetch an artifact into the cache. Answered by `ArtifactReady` or `ArtifactFailed`.
    FetchArtifact {
        artifact: BlobId,
    },
    StartExecutor(ExecutorStart),
    SendToExecutor {
        executor: ExecutorId,
        command: ExecutorCommand,
    },
    /// Send SIGKILL to the executor's process group.
    KillExecutor {
        executor: ExecutorId,
    },
    SendToCoordinator(TaskManagerMessage),
    /// Store an attempt's `collect()` results as blobs. Answered by `CollectedStored` or `CollectedRefused`.
    StoreCollected {
        attempt: ExecutionAttemptId,
        collected: Vec<CollectedRecords>,
    },
    /// Remove a generation's directory. Its process has exited, but the job continues.
    RemoveGenerationFiles {
        generation: ExecutorGenerationId,
    },
    /// Cancel a pending `StoreCollected`.
    AbandonCollected {
        attempt: ExecutionAttemptId,
    },
    /// Remove a job's directory. All of its processes have exited.
    RemoveJobFiles {
        job: JobId,
    },
    /// Close the session and look for another leader.
    DropSession {
        reason: String,
    },
    /// Log a refused command.
    Refuse {
        reason: String,
    },
}
