//! Guarantee `durable-before-visible`: an acknowledged submission or cancellation is never lost.

use std::collections::BTreeSet;

use tidemill_coordinator::engine::replicated::{CommandBody, Response};
use tidemill_model::id::JobId;
use tidemill_model::job::JobStatus;

use super::NewestReplicaState;
use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} was accepted, and is not in the state")]
    Lost { job: JobId },
    #[error("the cancellation of job {job} was accepted, and it is {status}")]
    NotCanceled { job: JobId, status: String },
}

/// Requests acknowledged to clients.
#[derive(Debug, Default)]
pub(crate) struct AckedRequestsInvariant {
    submitted: BTreeSet<JobId>,
    canceled: BTreeSet<JobId>,
    /// Jobs that stopped, and failed because no task manager could complete their output.
    unpublished: BTreeSet<JobId>,
}

impl AckedRequestsInvariant {
    pub(super) fn observe(&mut self, truth: &NewestReplicaState, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if let ObservedEvent::SubmissionAcknowledged { job } = fact {
            self.submitted.insert(*job);
        } else if let ObservedEvent::CancellationAcknowledged { job } = fact {
            self.canceled.insert(*job);
        } else if let ObservedEvent::Applied { command, response: Response::Done, .. } = fact
            && let CommandBody::EndUnpublished { job, .. } = command.body
        {
            self.unpublished.insert(job);
        } else if !matches!(fact, ObservedEvent::Applied { .. }) {
            return Ok(());
        }
        if let Some(job) = self.submitted.iter().find(|job| truth.job(**job).is_none()) {
            return Err(Violation::Lost { job: *job });
        }
        for &job in self.canceled.difference(&self.unpublished) {
            let Some(status) = truth.job(job).map(|state| &state.status) else {
                return Err(Violation::Lost { job });
            };
            if !matches!(status, JobStatus::Cancelling | JobStatus::Canceled) {
                return Err(Violation::NotCanceled { job, status: status.to_string() });
            }
        }
        Ok(())
    }
}
