//! The savepoint that a job's sub-tasks start from while the job has no checkpoint of its own.

use tidemill_model::id::SubtaskIndex;
use tidemill_model::job_graph::JobVertex;
use tidemill_model::savepoint::{Savepoint, SavepointRestore, SavepointVertex};
use tidemill_storage::{CheckpointStorage, JobStorage};

use super::{EarlierState, Error, waiting_runtime};
use crate::engine::snapshot::SnapshotIndex;

/// A savepoint that was read.
#[derive(Clone)]
pub(crate) struct SavepointSource {
    pub(crate) storage: JobStorage,
    savepoint: Savepoint,
}

impl SavepointSource {
    /// Reads what the savepoint says of itself; waits for it.
    ///
    /// # Errors
    /// It cannot be read.
    pub(crate) fn open(restore: &SavepointRestore) -> Result<Self, Error> {
        let storage = CheckpointStorage::open_savepoint(&restore.path)?.folder();
        let savepoint = waiting_runtime()?.block_on(storage.read_savepoint())?;
        Ok(Self { storage, savepoint })
    }

    /// What a sub-task goes on with: of vertices that had as many sub-tasks what its own number left, of others the state of
    /// all, which it shares with its neighbours.
    ///
    /// # Errors
    /// Its keys were distributed otherwise.
    pub(crate) fn of_subtask(&self, vertex: &JobVertex, subtask: SubtaskIndex) -> Result<Vec<EarlierState>, Error> {
        let mut earlier = self.of(vertex)?;
        earlier.retain(|state| state.parallelism != vertex.parallelism || state.subtask == subtask.0);
        Ok(earlier)
    }

    /// The state of a vertex of the program, by the uids of its operators: they may have been in other chains.
    ///
    /// # Errors
    /// Its keys were distributed otherwise.
    pub(crate) fn of(&self, vertex: &JobVertex) -> Result<Vec<EarlierState>, Error> {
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
            earlier.extend(states.map(|(subtask, state)| EarlierState { subtask, parallelism, state: state.clone() }));
        }
        Ok(earlier)
    }

    /// Whether a chain of the savepoint has state by key.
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
