//! Reads the state that a sub-task is restored from.

use tidemill_model::execution::Failure;

use super::TaskSetup;
use crate::engine::snapshot::{StateId, StateType};
use crate::engine::state_shape::StateShape;
use crate::record::{Data, END_OF_TIME, Timestamp};
use crate::runtime::checkpoint::{EarlierFile, Error, Origin, Restored, StateName};
use crate::state::{KeptValue, Section};

impl TaskSetup {
    /// How many sub-tasks left a state that this one starts from, if not as many as there are now.
    pub(crate) fn other_parallelism(&self, id: &StateId) -> Option<u32> {
        self.restored.as_ref().and_then(|restored| restored.other_parallelism(id))
    }

    /// Shows each section of a keyed state in this sub-task's key groups, of what it starts from, to what takes it in.
    pub(crate) fn restore_keyed(
        &self,
        id: &StateId,
        wanted: StateType<'_>,
        mut take: impl FnMut(&Section) -> Result<(), crate::record::Error>,
    ) -> Result<(), Failure> {
        let Some(restored) = &self.restored else { return Ok(()) };
        let place = (&self.context.key_groups(), self.context.max_parallelism());
        restored.sections(id, wanted, place, &mut take).map_err(|error| self.context.restore_failure(&error))
    }

    /// What a state was when what this sub-task starts from was stored; none: there is nothing, or nobody said.
    pub(crate) fn stored_shape(&self, id: &StateId) -> Option<StateShape> {
        self.restored.as_ref().and_then(|restored| restored.shape(id)).cloned()
    }

    /// The values of a state of the whole sub-task, one from each sub-task whose work this one goes on with.
    pub(crate) fn restored_values<T: Data>(&self, id: &StateId) -> Result<Vec<T>, Failure> {
        self.decode_all(id, &self.kept_values(id, std::any::type_name::<T>())?)
    }

    /// Shows the file that each sub-task was writing whose work this one goes on with, by what names it.
    pub(crate) fn restore_files<T: Data>(
        &self,
        id: &StateId,
        mut take: impl FnMut(T, &EarlierFile<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some(restored) = &self.restored else { return Ok(()) };
        let types = [std::any::type_name::<T>()];
        for file in restored.files(id, &types).map_err(|error| self.context.restore_failure(&error))? {
            take(file.value.decode().map_err(|source| self.unreadable(id, &types, source))?, &file)?;
        }
        Ok(())
    }

    /// Whether event time begins anew, though there is a savepoint that says how far it was: the program reads earlier
    /// records on purpose.
    pub(crate) fn ignores_watermarks(&self) -> bool {
        let of_savepoint = |restored: &Restored| restored.origin() != Origin::Checkpoint;
        self.context.plan().ignores_watermarks && self.restored.as_ref().is_some_and(of_savepoint)
    }

    /// How far event time was for an operator in what the task starts from. It goes on from there, so that what was late is
    /// late.
    pub(crate) fn restored_watermark(&self, id: &StateId) -> Result<Timestamp, Failure> {
        if self.ignores_watermarks() { Ok(Timestamp::MIN) } else { self.stored_watermark(id) }
    }

    /// How far event time was for an operator in what the task starts from, whether it goes on from there or not: how far it
    /// was for all of the earlier sub-tasks whose work this one takes over.
    pub(crate) fn stored_watermark(&self, id: &StateId) -> Result<Timestamp, Failure> {
        // Where nothing more was to come, there may be something now.
        let watermarks = self.union_values(id)?.into_iter().filter(|time| *time != END_OF_TIME);
        Ok(watermarks.min().unwrap_or(Timestamp::MIN))
    }

    /// The values that earlier sub-tasks had, for each of those that there are now: its own, or with another parallelism all.
    pub(crate) fn union_values<T: Data>(&self, id: &StateId) -> Result<Vec<T>, Failure> {
        let Some(restored) = &self.restored else { return Ok(Vec::new()) };
        let values = restored.union_values(id, &[std::any::type_name::<T>()]);
        self.decode_all(id, &values.map_err(|error| self.context.restore_failure(&error))?)
    }

    fn decode_all<T: Data>(&self, id: &StateId, values: &[KeptValue]) -> Result<Vec<T>, Failure> {
        let types = [std::any::type_name::<T>()];
        values.iter().map(|value| value.decode().map_err(|source| self.unreadable(id, &types, source))).collect()
    }

    /// What was kept of whole sub-tasks that is this one's now, still encoded.
    pub(super) fn kept_values(&self, id: &StateId, value_type: &str) -> Result<Vec<KeptValue>, Failure> {
        let Some(restored) = &self.restored else { return Ok(Vec::new()) };
        restored.values(id, &[value_type]).map_err(|error| self.context.restore_failure(&error))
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
