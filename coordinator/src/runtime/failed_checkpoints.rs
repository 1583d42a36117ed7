//! Per-job counters of failed checkpoints that survive leader changes.
//!
//! The counters are not in the replicated state. Followers copy them from the leader every few seconds, so a new leader
//! may miss the latest failures.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidemill_model::id::JobId;

/// Failure counts by job; a missing entry means 0.
#[derive(Debug, Clone, Default)]
pub struct FailedCheckpoints(Arc<Mutex<BTreeMap<JobId, u64>>>);

impl FailedCheckpoints {
    /// Counts a failure and drops other jobs for which `is_there` is false.
    pub fn count(&self, job: JobId, is_there: impl Fn(JobId) -> bool) {
        let mut counts = self.counts();
        *counts.entry(job).or_default() += 1;
        counts.retain(|&known, _| known == job || is_there(known));
    }

    /// Replaces the counts with the leader's.
    pub fn replace(&self, counts: BTreeMap<JobId, u64>) {
        *self.counts() = counts;
    }

    pub fn of(&self, job: JobId) -> u64 {
        self.counts().get(&job).copied().unwrap_or_default()
    }

    /// Returns all nonzero counts.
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
    fn failed_checkpoint_counts_survive_a_leader_change() {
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
