//! Restores from a savepoint until the job has its own checkpoint.

use tidemill_model::id::SubtaskIndex;
use tidemill_model::job_graph::JobVertex;
use tidemill_model::savepoint::{Savepoint, SavepointRestore, SavepointVertex};
use tidemill_storage::{CheckpointStorage, JobStorage};

use super::{Error, PreviousSubtaskSnapshot, waiting_runtime};
use crate::engine::snapshot::SnapshotIndex;

#[derive(Clone)]
pub(crate) struct OpenedSavepoint {
    pub(crate) storage: JobStorage,
    savepoint: Savepoint,
}

impl OpenedSavepoint {
    /// Reads the savepoint's metadata. Blocks until done.
    pub(crate) fn open(restore: &SavepointRestore) -> Result<Self, Error> {
        let storage = CheckpointStorage::open_savepoint(&restore.path)?.folder();
        let savepoint = waiting_runtime()?.block_on(storage.read_savepoint())?;
        Ok(Self { storage, savepoint })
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
