//! The committed state, taken from the first replica to apply each entry.

use tidemill_coordinator::engine::replicated::{ClusterState, JobState};
use tidemill_model::id::JobId;

use crate::sim::fact::ObservedEvent;

/// The newest state on any replica.
#[derive(Debug, Default)]
pub(crate) struct NewestReplicaState {
    pub(crate) index: u64,
    pub(crate) state: ClusterState,
}

impl NewestReplicaState {
    /// Updates the state. Returns true if the fact is the first application of an entry.
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> bool {
        if let ObservedEvent::Applied { index, after, .. } = fact
            && *index > self.index
        {
            self.index = *index;
            self.state.clone_from(after);
            return true;
        }
        false
    }

    pub(crate) fn job(&self, job: JobId) -> Option<&JobState> {
        self.state.jobs.get(&job)
    }
}
