//! Local copies of state, for an executor that restarts on this machine. A copy is retained while its checkpoint, or a
//! later one, needs it.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::checkpoint::{StateHandle, SubtaskState};
use tidemill_model::id::CheckpointId;
use tidemill_storage::LocalCopy;

/// Tracks this machine's copies, if local copies are enabled.
pub(super) struct LocalSnapshotCopies {
    copy: Option<LocalCopy>,
    process: String,
    /// Files of each acknowledged checkpoint, starting with the latest completed one.
    paths: BTreeMap<CheckpointId, BTreeSet<String>>,
}

impl LocalSnapshotCopies {
    pub(super) fn new(copy: Option<LocalCopy>, process: String) -> Self {
        Self { copy, process, paths: BTreeMap::new() }
    }

    pub(super) fn acknowledged(&mut self, checkpoint: CheckpointId, state: &SubtaskState) {
        if self.copy.is_some() {
            let paths = state.0.iter().filter_map(StateHandle::path).map(str::to_owned);
            self.paths.entry(checkpoint).or_default().extend(paths);
        }
    }

    /// Removes unreferenced copies of older checkpoints, including those of other processes.
    pub(super) fn completed(&mut self, checkpoint: CheckpointId) {
        let Some(copy) = &self.copy else { return };
        self.paths.retain(|id, _| *id >= checkpoint);
        let keep = self.paths.values().flatten().cloned().collect();
        copy.prune(checkpoint, &keep);
    }

    pub(super) fn aborted(&mut self, checkpoint: CheckpointId) {
        let Some(copy) = &self.copy else { return };
        self.paths.remove(&checkpoint);
        copy.forget(checkpoint, &self.process);
    }
}
