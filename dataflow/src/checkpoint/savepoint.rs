//! Matches the state of another graph by operator uid: a savepoint, or a checkpoint from before a reshape.

use tidemill_model::checkpoint::SubtaskState;
use tidemill_model::id::{CheckpointId, SubtaskIndex};
use tidemill_model::job_graph::{JobGraph, JobVertex};
use tidemill_model::savepoint::{Savepoint, SavepointRestore, SavepointVertex};
use tidemill_storage::{CheckpointStorage, JobStorage};

use super::{Error, PreviousSubtaskSnapshot, waiting_runtime};
use crate::engine::snapshot::SnapshotIndex;

#[derive(Clone)]
pub(crate) struct OpenedSavepoint {
    pub(crate) storage: JobStorage,
    pub(crate) savepoint: Savepoint,
}

impl OpenedSavepoint {
    /// Reads the savepoint's metadata. Blocks until done.
    pub(crate) fn open(restore: &SavepointRestore) -> Result<Self, Error> {
        let storage = CheckpointStorage::open_savepoint(&restore.path)?.folder();
        let savepoint = waiting_runtime()?.block_on(storage.read_savepoint())?;
        Ok(Self { storage, savepoint })
    }

    /// Reads the metadata of a checkpoint in the job's folder. Blocks until done.
    pub(crate) fn of_checkpoint(storage: JobStorage, checkpoint: CheckpointId) -> Result<Self, Error> {
        let savepoint = waiting_runtime()?.block_on(storage.read_checkpoint(checkpoint))?;
        Ok(Self { storage, savepoint })
    }

    /// Returns the snapshots whose counters a subtask continues. Each goes to one subtask, even if its chain was split or
    /// removed.
    pub(crate) fn counted_by(&self, graph: &JobGraph, vertex: &JobVertex, subtask: SubtaskIndex) -> Vec<SubtaskState> {
        let is_heir = |old: &&SavepointVertex| {
            let shares =
                |new: &&JobVertex| new.operators.iter().any(|new| old.operators.iter().any(|old| old.uid == new.uid));
            graph.vertices.iter().find(shares).or(graph.vertices.first()).is_some_and(|heir| heir.id == vertex.id)
        };
        let snapshots = self.savepoint.vertices.iter().filter(is_heir).flat_map(|old| (0u32..).zip(&old.subtasks));
        snapshots.filter(|(index, _)| index % vertex.parallelism == subtask.0).map(|(_, state)| state.clone()).collect()
    }

    /// Returns the snapshots that a subtask restores. With unchanged parallelism, a vertex contributes only the
    /// snapshot with the same index. Otherwise it contributes all snapshots, for redistribution.
    ///
    /// # Errors
    /// The keyed state has a different max parallelism.
    pub(crate) fn of_subtask(
        &self,
        vertex: &JobVertex,
        subtask: SubtaskIndex,
    ) -> Result<Vec<PreviousSubtaskSnapshot>, Error> {
        let mut earlier = self.of(vertex)?;
        earlier.retain(|state| state.parallelism != vertex.parallelism || state.subtask == subtask.0);
        Ok(earlier)
    }

    /// Returns a vertex's snapshots. Matches by operator uid, because chaining may have changed.
    ///
    /// # Errors
    /// The keyed state has a different max parallelism.
    pub(crate) fn of(&self, vertex: &JobVertex) -> Result<Vec<PreviousSubtaskSnapshot>, Error> {
        let mut earlier = Vec::new();
        for old in self.savepoint.of(&vertex.operators) {
            if old.max_parallelism != vertex.max_parallelism && self.has_keys(old)? {
                let operator = vertex.operators.first().map(|operator| operator.uid.clone()).unwrap_or_default();
                let old = old.max_parallelism;
                let new = vertex.max_parallelism;
                return Err(Error::KeyGroups { operator, old, new });
            }
            let parallelism = u32::try_from(old.subtasks.len()).unwrap_or(u32::MAX);
            let states = (0u32..).zip(&old.subtasks);
            earlier.extend(states.map(|(subtask, state)| PreviousSubtaskSnapshot {
                subtask,
                parallelism,
                state: state.clone(),
            }));
        }
        Ok(earlier)
    }

    fn has_keys(&self, vertex: &SavepointVertex) -> Result<bool, Error> {
        for handle in vertex.subtasks.iter().filter_map(|subtask| subtask.0.first()) {
            let index = waiting_runtime()?.block_on(self.storage.read(handle))?;
            if SnapshotIndex::decode(&index)?.has_keys() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
