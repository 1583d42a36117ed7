//! The newest verdict and rate of each active job, by which the list of jobs is filtered and ordered.
//!
//! A verdict needs all of a job's figures, so a page cannot judge every job. The leader notes a verdict whenever it has
//! a job's details anyway: for the charts, and for a row of the list.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidemill_model::id::JobId;
use tidemill_model::status::{JobDetails, Verdict};
use tidemill_model::time::Timestamp;

use crate::engine::replicated::JobState;

/// Age from which a verdict no longer counts, as after a time as a follower. The charts renew each one much sooner.
const AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub(crate) struct NotedVerdict {
    pub(crate) verdict: Verdict,
    /// The rate of the sources; `None` while their figures are missing.
    pub(crate) records_per_second: Option<f64>,
    pub(crate) noted: Timestamp,
    /// The job's status at that time.
    status: &'static str,
}

#[derive(Debug, Default)]
pub(crate) struct JobVerdicts(Mutex<BTreeMap<JobId, NotedVerdict>>);

impl JobVerdicts {
    fn jobs(&self) -> MutexGuard<'_, BTreeMap<JobId, NotedVerdict>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ignores details without the leader's figures.
    pub(crate) fn note(&self, job: &JobDetails, verdict: Verdict) {
        let Some(noted) = job.observed.filter(|_| !job.status.is_terminal()) else { return };
        let records_per_second = job.source_rate();
        self.jobs().insert(job.id, NotedVerdict { verdict, records_per_second, noted, status: job.status.name() });
    }

    /// Returns `None` unless the job was judged recently, in its present status.
    pub(crate) fn of(&self, job: &JobState, now: Timestamp) -> Option<NotedVerdict> {
        let noted = self.jobs().get(&job.spec.id).copied();
        noted.filter(|it| it.status == job.status.name() && now.since(it.noted) < AGE_MAX)
    }

    pub(crate) fn retain(&self, is_known: impl Fn(&JobId) -> bool) {
        self.jobs().retain(|job, _| is_known(job));
    }
}
