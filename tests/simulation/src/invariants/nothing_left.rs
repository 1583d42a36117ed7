//! Guarantee `nothing-left`: an ended job leaves no task, executor, slot, folder or staged output. A running job holds
//! only what its schedule requires.

use tidemill_model::id::{ExecutionAttemptId, JobId, TaskManagerId};

/// A leaked resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("attempt {attempt} runs on {task_manager}, and no schedule wants it")]
    Task { attempt: ExecutionAttemptId, task_manager: TaskManagerId },
    #[error("an executor of job {job} runs on {task_manager}, and the job has ended")]
    Executor { job: JobId, task_manager: TaskManagerId },
    #[error("a folder of job {job} is on {task_manager}, and the job has ended")]
    Folder { job: JobId, task_manager: TaskManagerId },
    /// A drain would wait for this job forever.
    #[error("the leader lists job {job} on {task_manager}, where nothing of it is scheduled")]
    Listed { job: JobId, task_manager: TaskManagerId },
    #[error("{free} slots of {task_manager} are free, and all but {used} should be")]
    Slot {
        task_manager: TaskManagerId,
        /// Free slots according to the leader.
        free: u32,
        /// Slots assigned by schedules.
        used: usize,
    },
    #[error("file {path} of job {job} is in the checkpoint storage, and the job has ended")]
    CheckpointFile { job: JobId, path: String },
    /// Undeleted garbage keeps the job in the history forever.
    #[error("job {job} has ended, and what it left in the checkpoint storage is never deleted")]
    Uncleaned { job: JobId },
    #[error("output of attempt {attempt} is staged, and its job has ended")]
    Staged { attempt: ExecutionAttemptId },
}
