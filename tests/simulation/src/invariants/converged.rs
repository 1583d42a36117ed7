//! After the last fault, the cluster converges: a leader, equal replicas, registered task managers and running jobs.

use tidemill_model::id::{ExecutionAttemptId, JobId, NodeId, TaskManagerId};

/// A part of the cluster that did not recover in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("no coordinator leads")]
    NoLeader,
    #[error("node {node} has applied {applied} of {index} entries")]
    Lags { node: NodeId, applied: u64, index: u64 },
    #[error("task manager tm-{place} has not found the leader")]
    NotRegistered { place: usize },
    /// A job is neither running nor terminal.
    #[error("job {job} is {status}")]
    Job { job: JobId, status: String },
    #[error("attempt {attempt} is scheduled and does not run")]
    NotRunning { attempt: ExecutionAttemptId },
    /// An attempt stays on a draining task manager, although others have free slots.
    #[error("attempt {attempt} runs on task manager {task_manager}, which drains")]
    NotLeft { attempt: ExecutionAttemptId, task_manager: TaskManagerId },
    #[error("job {job} has completed no checkpoint since all faults are over")]
    NoCheckpoint { job: JobId },
    #[error("job {job} stays doubled up, although slots are free")]
    NotSpread { job: JobId },
    /// The job master's copy of a job differs from the replicated state.
    #[error("the leader takes job {job} for another than the replicas do")]
    CopyDiffers { job: JobId },
}
