//! Terminal statuses never change, in the state or in a client's reads. `Finished` requires published output.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::id::JobId;
use tidemill_model::job::JobStatus;

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} went from {from} to {to}")]
    Left { job: JobId, from: String, to: String },
    #[error("job {job} is FINISHED, and its output has not been published")]
    NothingPublished { job: JobId },
    /// A commit was abandoned without a client's cancellation. Simulated commits never fail permanently.
    #[error("job {job} was committing, and became {to}")]
    CommitLeft { job: JobId, to: String },
    #[error("a client of job {job} read {then} after {first}")]
    ReadBack { job: JobId, first: String, then: String },
}

/// Jobs with published output or a cancelled commit, and the terminal statuses that clients have read.
#[derive(Debug, Default)]
pub(crate) struct TerminalStatusInvariant {
    published: BTreeSet<JobId>,
    unwanted: BTreeSet<JobId>,
    read: BTreeMap<JobId, JobStatus>,
}

impl TerminalStatusInvariant {
    /// Called once per entry, when the first replica applies it.
    pub(super) fn decided(&self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Applied { command, before, after, .. } = fact else { return Ok(()) };
        let Some(job) = command.body.job() else { return Ok(()) };
        let status = |state: &tidemill_coordinator::engine::replicated::ClusterState| {
            state.jobs.get(&job).map(|job| job.status.clone())
        };
        let from = status(before);
        let to = status(after);
        if let Some(from) = from.as_ref().filter(|from| from.is_terminal())
            && to.as_ref() != Some(from)
        {
            let to = to.map_or_else(|| "nothing".to_owned(), |to| to.to_string());
            return Err(Violation::Left { job, from: from.to_string(), to });
        }
        if let (Some(JobStatus::Committing), Some(to)) = (&from, &to)
            && !matches!(to, JobStatus::Committing | JobStatus::Finished(_))
            && !self.unwanted.contains(&job)
        {
            return Err(Violation::CommitLeft { job, to: to.to_string() });
        }
        if matches!(to, Some(JobStatus::Finished(_))) && !self.published.contains(&job) {
            return Err(Violation::NothingPublished { job });
        }
        Ok(())
    }

    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if let ObservedEvent::Published { job, .. } = fact {
            self.published.insert(*job);
        }
        if let ObservedEvent::CommitUnwanted { job } = fact {
            self.unwanted.insert(*job);
        }
        let ObservedEvent::StatusRead { job, status } = fact else { return Ok(()) };
        if let Some(first) = self.read.get(job)
            && Some(first) != *status
        {
            let then = status.map_or_else(|| "nothing".to_owned(), ToString::to_string);
            return Err(Violation::ReadBack { job: *job, first: first.to_string(), then });
        }
        if let Some(status) = status.filter(|status| status.is_terminal()) {
            self.read.insert(*job, status.clone());
        }
        Ok(())
    }
}
