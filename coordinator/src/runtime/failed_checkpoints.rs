//! How many checkpoints of each job have failed, whoever led: a counter must not begin anew with each leader.
//!
//! That is observed and not replicated. Followers hear it from the leader every few seconds, so that whoever leads next goes on
//! from there; what failed since may be missing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidemill_model::id::JobId;

/// Counts by job; those of jobs without a failure are 0.
#[derive(Debug, Clone, Default)]
pub struct FailedCheckpoints(Arc<Mutex<BTreeMap<JobId, u64>>>);

impl FailedCheckpoints {
    /// Counts one more, and forgets jobs that are no longer there.
    pub fn count(&self, job: JobId, is_there: impl Fn(JobId) -> bool) {
        let mut counts = self.counts();
        *counts.entry(job).or_default() += 1;
        counts.retain(|&known, _| known == job || is_there(known));
    }

    /// Takes over what the leader knows.
    pub fn replace(&self, counts: BTreeMap<JobId, u64>) {
        *self.counts() = counts;
    }

    /// How many of this job's have failed.
    #[must_use]
    pub fn of(&self, job: JobId) -> u64 {
        self.counts().get(&job).copied().unwrap_or_default()
    }

    /// The counts of all jobs that have any.
    #[must_use]
    pub fn all(&self) -> BTreeMap<JobId, u64> {
        self.counts().clone()
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<JobId, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_next_leader_counts_on_from_what_the_last_one_told_and_forgets_jobs_that_have_gone() {
        let [first, second] = [1, 2].map(|number| JobId(Uuid::from_u128(number)));
        let leader = FailedCheckpoints::default();
        let follower = FailedCheckpoints::default();
        leader.count(first, |_| true);
        leader.count(second, |_| true);
        follower.replace(leader.all());
        follower.count(first, |_| false);
        assert_eq!(follower.all(), [(first, 2)].into());
        assert_eq!((leader.of(first), leader.of(second), follower.of(second)), (1, 1, 0));
    }
}
