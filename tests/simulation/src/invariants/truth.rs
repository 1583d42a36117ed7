//! The committed state, taken from the first replica to apply each entry.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::{ClusterState, JobState};
use tidemill_model::id::{CheckpointId, JobId};
use tidemill_model::job::JobSpec;

use crate::sim::fact::ObservedEvent;

/// The newest state on any replica.
#[derive(Debug, Default)]
pub(crate) struct NewestReplicaState {
    pub(crate) index: u64,
    pub(crate) state: ClusterState,
    /// The job's spec at the completion of each checkpoint.
    pub(super) writers: BTreeMap<(JobId, CheckpointId), JobSpec>,
}

impl NewestReplicaState {
    /// Updates the state. Returns true if the fact is the first application of an entry.
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> bool {
        if let ObservedEvent::Applied { index, after, .. } = fact
            && *index > self.index
        {
            self.index = *index;
            self.state.clone_from(after);
            for (&id, job) in &after.jobs {
                if let Some(latest) = job.checkpoints.latest() {
                    self.writers.entry((id, latest)).or_insert_with(|| job.spec.clone());
                }
            }
            return true;
        }
        false
    }

    /// Returns `None` if the job retains no checkpoint.
    pub(super) fn newest_writer(&self, job: JobId) -> Option<&JobSpec> {
        self.writers.get(&(job, self.job(job)?.checkpoints.latest()?))
    }

    pub(crate) fn job(&self, job: JobId) -> Option<&JobState> {
        self.state.jobs.get(&job)
    }
}
