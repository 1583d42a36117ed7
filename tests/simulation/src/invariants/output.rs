//! Guarantees `exactly-once` and `no-zombie`, for output. Output is published once, from the scheduled attempts, after
//! all tasks have finished. Its content equals that of a failure-free run.

use std::collections::BTreeSet;

use tidemill_model::id::{ExecutionAttemptId, JobId};
use tidemill_model::job::JobStatus;

use super::NewestReplicaState;
use crate::sim::fact::{ObservedEvent, WrittenRecord};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("the output of job {job} was published twice")]
    Twice { job: JobId },
    #[error("the output of job {job} was published in status {status}")]
    Undecided { job: JobId, status: String },
    #[error("output of attempt {attempt} was published, which is not the scheduled one")]
    Zombie { attempt: ExecutionAttemptId },
    #[error("the output of job {job} lacks {missing:?} and has {surplus:?} too many (the first ones of each)")]
    Content { job: JobId, missing: Vec<WrittenRecord>, surplus: Vec<WrittenRecord> },
}

#[derive(Debug, Default)]
pub(crate) struct OutputInvariant {
    published: BTreeSet<JobId>,
}

impl OutputInvariant {
    pub(super) fn observe(&mut self, truth: &NewestReplicaState, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Published { job, attempts, content, expected } = fact else { return Ok(()) };
        let job = *job;
        if !self.published.insert(job) {
            return Err(Violation::Twice { job });
        }
        let state = truth.job(job);
        let status = state.map(|state| &state.status);
        if !matches!(status, Some(JobStatus::Committing)) {
            let status = status.map_or("none", |status| status.name()).to_owned();
            return Err(Violation::Undecided { job, status });
        }
        let wanted = |attempt: &&ExecutionAttemptId| {
            state.and_then(|state| state.schedule.as_ref()).is_some_and(|schedule| schedule.wants(attempt))
        };
        if let Some(attempt) = attempts.iter().find(|attempt| !wanted(attempt)) {
            return Err(Violation::Zombie { attempt: *attempt });
        }
        compare(job, content, expected)
    }
}

/// Both lists are sorted.
fn compare(job: JobId, content: &[WrittenRecord], expected: &[WrittenRecord]) -> Result<(), Violation> {
    if content == expected {
        return Ok(());
    }
    let first = |here: &[WrittenRecord], there: &[WrittenRecord]| {
        here.iter().filter(|record| there.binary_search(record).is_err()).take(5).copied().collect::<Vec<_>>()
    };
    Err(Violation::Content { job, missing: first(expected, content), surplus: first(content, expected) })
}
