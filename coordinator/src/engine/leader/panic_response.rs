//! Decides how to handle a job master that panics repeatedly, and when a job needs a new master.

use tidemill_model::job::JobStatus;
use tidemill_model::mutant::{self, Mutant};

use crate::engine::replicated::{CommandBody, Response};

/// Response to a job master's repeated panics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobMasterPanicPolicy {
    /// Fail the job. A last master stops its tasks.
    Fail,
    /// Start another master after a pause.
    BeginAgain,
}

impl JobMasterPanicPolicy {
    /// Chooses the response for a job's status. An active job fails, which frees its slots for other jobs
    /// (`job-isolation`). An ending job gets a new master. In particular, a committing job has completed its final
    /// checkpoint, so its output must be published despite the panics.
    pub fn of(status: &JobStatus) -> Self {
        match status {
            JobStatus::Created | JobStatus::Running | JobStatus::Restarting => Self::Fail,
            JobStatus::Committing if mutant::active(Mutant::CommitGivenUp) => Self::Fail,
            JobStatus::Cancelling
            | JobStatus::Failing(_)
            | JobStatus::Committing
            | JobStatus::Finished(_)
            | JobStatus::Canceled
            | JobStatus::Failed(_) => Self::BeginAgain,
        }
    }
}

/// Tells whether an applied command requires a master for a job that has none. The master stops the job's tasks or
/// empties its checkpoint folder again.
pub fn calls_for_master(body: &CommandBody, response: &Response) -> bool {
    let straggler =
        matches!(body, CommandBody::RecordStraggler { .. }) && !mutant::active(Mutant::StragglersWithoutMaster);
    *response == Response::Done && (straggler || matches!(body, CommandBody::FailJob { .. }))
}
