//! Guarantee `stays-warm`: a change of the leader neither moves nor restarts a mirror.

use tidemill_model::id::{JobId, TaskManagerId};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("task manager {task_manager} starts a mirror of job {job}, although no worker has failed")]
pub struct Violation {
    pub job: JobId,
    pub task_manager: TaskManagerId,
}
