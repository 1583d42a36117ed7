//! Guarantee `resumes`: with a quorum and slots, a job that has lost its zone runs again in time, beside its copies.

use std::time::Duration;

use tidemill_model::id::{ExecutionVertexId, JobId};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} does not run again within {deadline:?}")]
    Overdue { job: JobId, deadline: Duration },
    #[error("job {job} has restarted {subtask} on a task manager without its copy")]
    Cold { job: JobId, subtask: ExecutionVertexId },
}
