//! Finds a name's state while its resets have not taken effect.
//!
//! A reset leaves the earlier state behind only once a job has completed a checkpoint after it. Until then nothing has
//! been published, and the declaration decides. One with the reset's label starts as that reset did. One without it, such
//! as the reverted file, goes on from the state before the reset.

use tidemill_model::declaration::Permission;
use tidemill_model::id::JobId;
use tidemill_model::status::ApplyAction;

use super::{NameRecord, NewestState};
use crate::engine::replicated::cluster_state::ClusterState;

const FORGOTTEN: NewestState = NewestState::Gone("has left the history");

impl ClusterState {
    /// Returns the job whose state a declaration with this reset `label` starts from, and that state. Returns `None` if
    /// the name's latest job decides, because no reset is open.
    pub(super) fn state_across_resets(
        &self,
        record: &NameRecord,
        label: Option<&String>,
    ) -> Option<(JobId, NewestState)> {
        let newest_first = record.versions.iter().rev().map(|version| &version.public);
        let mut versions = newest_first.skip_while(|version| version.action != ApplyAction::Reset).peekable();
        versions.peek().filter(|_| !record.has_state)?;
        // Each reset has used one label, in the same order.
        let used = record.used.iter().rev().filter(|(permission, _)| *permission == Permission::Reset);
        let mut labels = used.map(|(_, label)| label);
        for version in versions {
            let Some(job) = self.jobs.get(&version.job) else { return Some((version.job, FORGOTTEN)) };
            let is_wanted_reset =
                version.action == ApplyAction::Reset && labels.next().is_some_and(|it| Some(it) == label);
            if is_wanted_reset || job.has_checkpointed() || version.number == 1 {
                let state = match self.newest_state(job) {
                    // An adopted job's state, which no initial savepoint may replace.
                    NewestState::Inherited(Some(path)) if version.action == ApplyAction::Resume => {
                        NewestState::Own(path)
                    }
                    state @ (NewestState::Inherited(_) | NewestState::Own(_) | NewestState::Gone(_)) => state,
                };
                return Some((version.job, state));
            }
        }
        Some((record.versions.front()?.public.job, FORGOTTEN))
    }
}
