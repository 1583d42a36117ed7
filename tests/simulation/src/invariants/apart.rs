//! Guarantee `apart`: a job that is shown as protected has a copy of each subtask outside that subtask's zone. Where
//! the zones have room, a job fills one, and its copies another.

use std::collections::BTreeSet;

use tidemill_model::id::{ExecutionVertexId, JobId};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} is shown as protected, but no other zone has ever copied {subtask}")]
    NoCopyElsewhere { job: JobId, subtask: ExecutionVertexId },
    #[error("job {job} is not packed: it runs in the zones {running:?}, with copies in {copies:?}")]
    NotPacked { job: JobId, running: BTreeSet<usize>, copies: BTreeSet<usize> },
}
