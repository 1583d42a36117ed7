//! Guarantee `entitled`: no job keeps waiting for slots that a job of a lower priority holds.

use tidemill_model::id::JobId;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("job {job} cannot run, while job {lower} of a lower priority does")]
pub struct Violation {
    pub job: JobId,
    pub lower: JobId,
}
