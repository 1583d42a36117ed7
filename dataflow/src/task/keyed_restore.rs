//! The only access to the keyed state of a restored snapshot. The host of keyed operators hands it out.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use tidemill_model::execution::Failure;
use tidemill_model::key::Key;

use super::TaskSetup;
use crate::checkpoint::RestoredLog;
use crate::engine::snapshot::{ExpectedStateType, StateId};
use crate::record::{self, Data};
use crate::state::spill::{Spill, SpillBudget, TableLimit};
use crate::state::{ChangeObserver, EncodedKeyGroup};

/// Encoded bytes that count as one record for the pace of measurements.
const BYTES_PER_RECORD: usize = 8;

pub(crate) struct KeyedRestore<'a> {
    pub(crate) setup: &'a TaskSetup,
    /// Whether the operator has the snapshot's earlier layers, and gets only the changes since then.
    pub(crate) continues: bool,
    /// The memory beyond which the restore ends, to start again on disk. `None`: there is no such choice.
    limit: Option<RefCell<TableLimit>>,
    /// The memory of the states that are restored.
    restored_bytes: Cell<usize>,
    has_overflowed: Cell<bool>,
}

impl<'a> KeyedRestore<'a> {
    pub(crate) fn new(setup: &'a TaskSetup, continues: bool, limit: Option<TableLimit>) -> Self {
        Self {
            setup,
            continues,
            limit: limit.map(RefCell::new),
            restored_bytes: Cell::new(0),
            has_overflowed: Cell::new(false),
        }
    }

    /// Notes that a state on the heap has taken a section. `measure` returns all memory of that state.
    pub(crate) fn watch(&self, section: &EncodedKeyGroup, measure: &dyn Fn() -> usize) {
        let Some(limit) = &self.limit else { return };
        let all = || self.restored_bytes.get() + measure();
        if limit.borrow_mut().excess(section.bytes.len().div_ceil(BYTES_PER_RECORD), &all) > 0 {
            self.has_overflowed.set(true);
        }
    }

    /// Counts the memory of a whole state against the limit of the operator's later states.
    pub(crate) fn charge(&self, bytes: usize) {
        self.restored_bytes.update(|restored| restored + bytes);
    }

    /// Returns whether the restore has failed because the state does not fit on the heap.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.has_overflowed.get()
    }

    /// Passes each restored section in this subtask's key groups to `take`.
    pub(crate) fn sections(
        &self,
        id: &StateId,
        wanted: ExpectedStateType<'_>,
        take: impl FnMut(&EncodedKeyGroup) -> Result<(), record::Error>,
    ) -> Result<(), Failure> {
        self.setup.check_backend_stays(id, wanted)?;
        self.heap_sections(id, wanted, take)
    }

    /// Works like [`sections`](Self::sections) for a state that is in memory with either backend.
    pub(crate) fn heap_sections(
        &self,
        id: &StateId,
        wanted: ExpectedStateType<'_>,
        mut take: impl FnMut(&EncodedKeyGroup) -> Result<(), record::Error>,
    ) -> Result<(), Failure> {
        let Some(restored) = self.setup.restored() else { return Ok(()) };
        self.setup.check_layering(id, wanted)?;
        #[cfg(feature = "rocksdb")]
        self.setup.replay_journals(None)?;
        let task = self.setup.context();
        let place = (&task.key_groups(), task.max_parallelism());
        let mut take = |section: &EncodedKeyGroup| {
            take(section)?;
            if self.has_overflowed() {
                return Err(record::Error::Decode { record_type: "state", reason: "the heap is too small".to_owned() });
            }
            Ok(())
        };
        restored.sections(id, wanted, place, &mut take).map_err(|error| task.restore_failure(&error))
    }

    /// Shows the changes of a state in RocksDB to `observer`. Must precede [`sections`](Self::sections).
    pub(crate) fn observe_journals<K: Key, V: Data>(
        &self,
        id: &StateId,
        observer: ChangeObserver<'_, K, V>,
    ) -> Result<(), Failure> {
        self.setup.observe_journals(id, observer)
    }

    /// Returns the logs of a keyed state's spilled panes. A check gets none.
    pub(crate) fn spilled_logs(
        &self,
        id: &StateId,
        wanted: ExpectedStateType<'_>,
    ) -> Result<Vec<RestoredLog<'a>>, Failure> {
        let Some(restored) = self.setup.restored() else { return Ok(Vec::new()) };
        let place = (&self.setup.context().key_groups(), self.setup.context().max_parallelism());
        restored
            .spilled_logs(&id.spilled(), wanted, place)
            .map_err(|error| self.setup.context().restore_failure(&error))
    }

    /// Copies what `panes` lack of these logs, and discards their copies of other logs.
    pub(crate) fn copy_logs<K: Key, A: Data, T: Data>(
        &self,
        id: &StateId,
        logs: &[RestoredLog<'_>],
        panes: &mut BTreeMap<i64, Spill<K, A, T>>,
        budget: &SpillBudget,
    ) -> Result<(), Failure> {
        let is_listed = |origin| logs.iter().any(|log| log.location.id == origin);
        panes.values_mut().for_each(|pane| pane.retain_copies(is_listed));
        let copied = logs.iter().try_for_each(|log| {
            let new = || Spill::new(budget.clone(), self.setup.context().key_groups().0);
            log.copy_to(panes.entry(log.location.pane).or_insert_with(new).copy_of(log.location.id)?, budget, id)
        });
        copied.map_err(|error| self.setup.context().restore_failure(&error))?;
        if self.setup.reads_foreign_base() {
            for pane in panes.values() {
                pane.read_unproven().map_err(|error| self.setup.context().restore_failure(&error.into()))?;
            }
        }
        if self.setup.continues_own_checkpoint() && !logs.is_empty() {
            self.setup.context().reuse_files(logs.iter().flat_map(RestoredLog::named_pieces).collect());
        }
        Ok(())
    }
}
