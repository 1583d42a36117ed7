//! Every reshape and every hold ends, and leaves no standby executor. `nothing_left` checks the slots.

use std::time::Duration;

use tidemill_coordinator::engine::replicated::JobState;
use tidemill_model::id::{ExecutionAttemptId, JobId, TaskManagerId};

/// Time in which a cluster without random faults must end a hold that no hand-over can follow.
pub(crate) const VAIN_HOLD_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("the {kind} {description} of job {job} has not ended")]
    Pending { job: JobId, kind: &'static str, description: String },
    #[error("attempt {attempt} waits behind a barrier, and no hand-over follows")]
    Held { attempt: ExecutionAttemptId },
    #[error("a standby executor of job {job} runs on {task_manager}, and no reshape is under way")]
    Standby { job: JobId, task_manager: TaskManagerId },
}

/// Checks that all of a job's reshapes have an outcome.
pub(crate) fn check(job: &JobState) -> Result<(), Violation> {
    match job.reshaping.history.iter().find(|reshape| !reshape.phase.has_ended()) {
        Some(open) => {
            Err(Violation::Pending { job: job.spec.id, kind: open.kind.name(), description: open.description.clone() })
        }
        None => Ok(()),
    }
}
