//! Everything that a task manager can do.

use std::sync::Arc;

use tidemill_model::id::{AttemptNumber, BlobId, ClusterId, ExecutionAttemptId, JobId};
use tidemill_model::job::JobSpec;
use tidemill_model::protocol::{CollectedRecords, ExecutorCommand, TaskManagerMessage};

use super::executor_lifecycle::{ExecutorId, GenerationId};
use super::memory_limit::MemoryLimit;

/// What the runtime needs to start one executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorStart {
    /// Its number.
    pub executor: ExecutorId,
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The attempt number of the job's tasks.
    pub attempt: AttemptNumber,
    /// The share of this task manager's memory that the job's slots are worth, in bytes.
    pub memory_bytes: u64,
    /// What it may use; none: whatever there is.
    pub memory_limit: Option<MemoryLimit>,
    /// The cluster, as the leader named it.
    pub cluster: ClusterId,
}

/// Everything that the runtime can be asked to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Put an artifact into the cache, and say when it is there.
    FetchArtifact {
        /// Which.
        artifact: BlobId,
    },
    /// Start a process.
    StartExecutor(ExecutorStart),
    /// Tell an executor.
    SendToExecutor {
        /// Which.
        executor: ExecutorId,
        /// What.
        command: ExecutorCommand,
    },
    /// End an executor's process group, with SIGKILL.
    KillExecutor {
        /// Which.
        executor: ExecutorId,
    },
    /// Tell the leader.
    SendToCoordinator(TaskManagerMessage),
    /// Store what an attempt gathered as blobs, and say when that is done.
    StoreCollected {
        /// Which attempt.
        attempt: ExecutionAttemptId,
        /// What it gathered.
        collected: Vec<CollectedRecords>,
    },
    /// Remove one generation's folder: its process is gone, the job goes on.
    RemoveGenerationFiles {
        /// Which.
        generation: GenerationId,
    },
    /// Nobody waits for these blobs any more.
    AbandonCollected {
        /// Whose.
        attempt: ExecutionAttemptId,
    },
    /// Remove a job's folder: none of its processes is left.
    RemoveJobFiles {
        /// Which job.
        job: JobId,
    },
    /// Leave this leader and look for another.
    DropSession {
        /// Why.
        reason: String,
    },
    /// A command was refused: log it.
    Refuse {
        /// Why.
        reason: String,
    },
}
