//! Reads the state that a subtask is restored from.

use tidemill_model::execution::Failure;

use super::TaskSetup;
use crate::checkpoint::{
    Error, RestoreSourceKind, RestoredInProgressFile, RestoredSnapshots, StateChange, StateMatch, StateName,
};
use crate::engine::snapshot::{StateId, ValueType};
use crate::engine::state_shape::StateShape;
use crate::record::{Data, Timestamp};
use crate::state::EncodedOperatorState;

impl TaskSetup {
    /// Returns a state's earlier parallelism, or `None` if it is unchanged or the state is absent.
    pub(crate) fn other_parallelism(&self, id: &StateId) -> Option<u32> {
        self.restored.as_ref().and_then(|restored| restored.other_parallelism(id))
    }

    /// Returns whether an earlier attempt of this job has completed a checkpoint.
    pub(crate) fn continues_own_checkpoint(&self) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.origin() == RestoreSourceKind::Checkpoint)
    }

    /// Returns the time of the restored checkpoint, or `None` unless another shape of this job took it.
    pub(crate) fn reshaped_at(&self) -> Option<Timestamp> {
        self.reshaped_at
    }

    /// Returns the highest parallelism of the shapes that were replaced since the last checkpoint, or 0.
    pub(crate) fn former_parallelism_max(&self) -> u32 {
        self.former_parallelism_max
    }

    /// Returns whether the state is only read to try an upgrade of the running job.
    pub(crate) fn tries_upgrade(&self) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.origin() == RestoreSourceKind::UpgradeSample)
    }

    /// Notes a difference between the program and a state that the state's types do not show.
    pub(crate) fn note_match(&self, id: &StateId, found: StateMatch) {
        if let Some(restored) = &self.restored {
            restored.note(id, found);
        }
    }

    /// Notes that the program derives what a state holds, so leaving it behind loses nothing.
    pub(crate) fn note_superseded(&self, id: &StateId) {
        if self.restored.as_ref().is_some_and(|restored| restored.states().any(|stored| stored == id)) {
            self.note_match(id, StateMatch::Changed(StateChange::Kind));
        }
    }

    /// Notes that a savepoint's check cannot tell which states an operator takes. An upgrade must know.
    pub(crate) fn note_unchecked(&self, operator: &str) {
        let Some(restored) = self.restored.as_ref().filter(|it| it.origin() == RestoreSourceKind::Sample) else {
            return;
        };
        for id in restored.states().filter(|id| id.operator == operator) {
            restored.note(id, StateMatch::Changed(StateChange::Unknown));
        }
    }

    /// Returns whether a restored value has the type `T`, by its name.
    pub(crate) fn is_stored_as<T>(&self, id: &StateId) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.is_stored_as::<T>(id))
    }

    /// Returns a restored state's shape. `None` if the state is absent or has no recorded shape.
    pub(crate) fn stored_shape(&self, id: &StateId) -> Option<StateShape> {
        self.restored.as_ref().and_then(|restored| restored.shape(id)).cloned()
    }

    /// Returns a non-keyed state's values, one from each earlier subtask that this subtask inherits.
    pub(crate) fn restored_values<T: Data>(&self, id: &StateId) -> Result<Vec<T>, Failure> {
        self.decode_all(id, &self.kept_values(id, ValueType::of::<T>())?)
    }

    /// Passes each inherited file to `take`, with the state value that names it.
    pub(crate) fn restore_files<T: Data>(
        &self,
        id: &StateId,
        mut take: impl FnMut(T, &RestoredInProgressFile<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some(restored) = &self.restored else { return Ok(()) };
        let types = [std::any::type_name::<T>()];
        for file in restored.files(id, ValueType::of::<T>()).map_err(|error| self.context.restore_failure(&error))? {
            take(file.value.decode().map_err(|source| self.unreadable(id, &types, source))?, &file)?;
        }
        Ok(())
    }

    /// Returns the subtask's restored snapshots. `None` on a fresh start.
    pub(crate) fn restored(&self) -> Option<&RestoredSnapshots> {
        self.restored.as_ref()
    }

    /// Returns this subtask's own restored value or, after rescaling, the values of all earlier subtasks.
    pub(crate) fn union_values<T: Data>(&self, id: &StateId) -> Result<Vec<T>, Failure> {
        let Some(restored) = &self.restored else { return Ok(Vec::new()) };
        let values = restored.union_values(id, ValueType::of::<T>());
        self.decode_all(id, &values.map_err(|error| self.context.restore_failure(&error))?)
    }

    pub(super) fn decode_all<T: Data>(&self, id: &StateId, values: &[EncodedOperatorState]) -> Result<Vec<T>, Failure> {
        let types = [std::any::type_name::<T>()];
        values
            .iter()
            .map(|value| value.decode_checked().map_err(|source| self.unreadable(id, &types, source)))
            .collect()
    }

    /// Returns the inherited non-keyed values, still encoded.
    pub(super) fn kept_values(
        &self,
        id: &StateId,
        value_type: ValueType,
    ) -> Result<Vec<EncodedOperatorState>, Failure> {
        let Some(restored) = &self.restored else { return Ok(Vec::new()) };
        restored.values(id, value_type).map_err(|error| self.context.restore_failure(&error))
    }

    #[cold]
    fn unreadable(&self, id: &StateId, types: &[&str], source: crate::record::Error) -> Failure {
        let error = match &self.restored {
            Some(restored) => restored.unreadable(id, types, source),
            None => Error::Record { state: StateName(id.clone()), source },
        };
        self.context.restore_failure(&error)
    }
}
