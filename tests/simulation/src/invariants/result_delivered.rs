//! A client receives its job's terminal status, and that status equals the replicated one.

use tidemill_model::id::JobId;
use tidemill_model::job::JobStatus;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} is {status}, and its client was not told of an end")]
    NotTold { job: JobId, status: String },
    #[error("the client of job {job} was told {told}, and the job is {status}")]
    Different { job: JobId, told: String, status: String },
}

/// Compares the status that a client received with the replicated status.
pub(crate) fn check(job: JobId, told: Option<&JobStatus>, decided: Option<&JobStatus>) -> Result<(), Violation> {
    let status = decided.map_or("nothing", |status| status.name()).to_owned();
    match told {
        None => Err(Violation::NotTold { job, status }),
        Some(told) if Some(told) != decided => Err(Violation::Different { job, told: told.to_string(), status }),
        Some(_) => Ok(()),
    }
}
