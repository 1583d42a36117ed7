//! The key groups of panes that have spilled, and their snapshots.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use tidemill_model::key::Key;
use tidemill_model::key_group::{KeyGroup, KeyGroupRange};

use crate::engine::snapshot::ValueEncoding;
use crate::engine::window::KeyWindows;
use crate::record::{self, Data};
use crate::state::heap::table::Table;
use crate::state::snapshot::changes::PaneProgress;
use crate::state::spill::{Error, Poll, RecordFolder, Spill, SpillBudget, SpillLog, SpilledPartition};
use crate::state::{EncodedKeyGroup, KeyedStateSnapshot, KeyedTable};

/// Tables as they were when their entries were written, by their pane's start and their key group.
type OriginalTables<K, A> = BTreeMap<(i64, u32), Arc<Table<K, A>>>;

/// The logs of spilled panes, each with its pane's start.
#[derive(Clone)]
pub(crate) struct SpilledPaneLogs {
    pub(crate) progress: PaneProgress,
    pub(crate) panes: Vec<(i64, Vec<SpillLog>)>,
}

impl SpilledPaneLogs {
    fn add_to_table<K: Key, A: Data, T: Data>(
        &self,
        (group, max_parallelism): (u32, u32),
        originals: &OriginalTables<K, A>,
        folder: &mut dyn RecordFolder<K, A, T>,
        windows: &mut KeyedTable<K, KeyWindows<A>>,
    ) -> Result<(), Error> {
        let PaneProgress { layout, passed } = self.progress;
        let mut table = Table::new();
        for (start, logs) in &self.panes {
            let originals = originals.get(&(*start, group)).map(Arc::as_ref);
            load(&SpilledPartition::of(logs, group), (group, max_parallelism), &mut table, originals, folder)?;
            for (hash, key, held) in table.drain() {
                let windows = windows.get_or_insert_with(hash, &key, KeyWindows::default);
                let mut panes: Vec<_> = std::mem::take(windows).into_panes().collect();
                panes.insert(panes.partition_point(|(other, _)| other < start), (*start, held));
                *windows = KeyWindows::of_panes(&layout, panes, passed);
            }
        }
        Ok(())
    }
}

/// Loads a key group or a part of it. Another program may have given its records other keys, which is refused.
fn load<K: Key, A: Data, T: Data>(
    partition: &SpilledPartition,
    (group, max_parallelism): (u32, u32),
    table: &mut Table<K, A>,
    originals: Option<&Table<K, A>>,
    folder: &mut dyn RecordFolder<K, A, T>,
) -> Result<(), Error> {
    partition.load(table, originals, folder)?;
    let is_own = table.iter().all(|(hash, ..)| KeyGroup::of(hash, max_parallelism).0 == group);
    if is_own { Ok(()) } else { Err(Error::OtherKeys) }
}

/// Invariant: a pane's key group has its contents either here or in memory, and never returns to memory.
pub(crate) struct SpilledPanes<K, A, T> {
    pub(crate) budget: SpillBudget,
    pub(crate) range: KeyGroupRange,
    pub(crate) max_parallelism: u32,
    pub(crate) folder: Box<dyn RecordFolder<K, A, T>>,
    /// By start.
    pub(crate) panes: BTreeMap<i64, Spill<K, A, T>>,
    /// Empty unless the written entries may lack a skipped field.
    pub(crate) originals: OriginalTables<K, A>,
}

impl<K: Key, A: Data, T: Data> SpilledPanes<K, A, T> {
    pub(crate) fn pane(&mut self, start: i64) -> &mut Spill<K, A, T> {
        self.panes.entry(start).or_insert_with(|| Spill::new(self.budget.clone(), self.range.0.clone()))
    }

    /// Writes the records of all panes if together they fill their memory. Returns whether it has.
    pub(crate) fn flush_if_full(&mut self) -> Result<bool, Error> {
        let is_full = self.panes.values().map(Spill::buffered_bytes).sum::<usize>() > self.budget.buffer_bytes();
        if is_full { self.flush().map(|()| true) } else { Ok(false) }
    }

    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        self.panes.values_mut().filter(|pane| pane.buffered_bytes() > 0).try_for_each(Spill::flush)
    }

    /// Returns a key group of some flushed panes in equal parts, so that one part of all these panes fits into memory.
    pub(crate) fn parts(&mut self, starts: &[i64], group: u32) -> Result<Vec<Vec<SpilledPartition>>, Error> {
        let of_pane = |start| self.panes.get(start).map(|pane| pane.partition(group)).unwrap_or_default();
        let panes: Vec<SpilledPartition> = starts.iter().map(of_pane).collect();
        let parts = self.budget.parts(panes.iter().map(SpilledPartition::memory_bytes).sum());
        let mut hash = |record: &T| self.folder.hash(record);
        panes.into_iter().map(|pane| pane.divide::<K, A, T>(parts, &self.budget, &mut hash)).collect()
    }

    pub(crate) fn load(
        &mut self,
        part: &SpilledPartition,
        start: i64,
        group: u32,
        table: &mut Table<K, A>,
    ) -> Result<(), Error> {
        let originals = self.originals.get(&(start, group)).map(Arc::as_ref);
        load(part, (group, self.max_parallelism), table, originals, &mut *self.folder)
    }

    /// Replaces a flushed pane's records by the entries that they lead to.
    pub(crate) fn aggregate(&mut self, start: i64, poll: Poll<'_>) -> Result<(), Error> {
        let mut aggregated = Spill::new(self.budget.clone(), self.range.0.clone());
        let mut table = Table::new();
        for group in self.range.0.clone() {
            for part in self.parts(&[start], group)?.into_iter().flatten() {
                poll()?;
                self.load(&part, start, group, &mut table)?;
                aggregated.append_entries(group, table.iter().map(|(_, key, held)| (key, held)))?;
                drop(table.drain());
            }
        }
        self.panes.insert(start, aggregated);
        Ok(())
    }

    /// Adds a key group of these logs to its keys' windows in the general form.
    pub(crate) fn add_to_table(
        &mut self,
        logs: &SpilledPaneLogs,
        group: u32,
        table: &mut KeyedTable<K, KeyWindows<A>>,
    ) -> Result<(), Error> {
        logs.add_to_table((group, self.max_parallelism), &self.originals, &mut *self.folder, table)
    }

    /// Flushes the panes, and returns a view of their logs.
    pub(crate) fn logs(&mut self, progress: PaneProgress) -> Result<SpilledPaneLogs, Error> {
        self.flush()?;
        let panes = self.panes.iter().map(|(start, pane)| (*start, pane.logs().to_vec())).collect();
        Ok(SpilledPaneLogs { progress, panes })
    }

    /// Adds the spilled panes to a snapshot of those in memory. Only its described form has them: a checkpoint stores the
    /// logs instead.
    pub(crate) fn freeze(
        &self,
        resident: Box<dyn KeyedStateSnapshot>,
        logs: SpilledPaneLogs,
    ) -> Box<dyn KeyedStateSnapshot> {
        let (first, max_parallelism, folder) = (self.range.0.start, self.max_parallelism, self.folder.duplicate());
        let originals = self.originals.clone();
        Box::new(SpilledPanesSnapshot {
            resident,
            logs,
            originals,
            first,
            max_parallelism,
            folder: RefCell::new(folder),
        })
    }
}

struct SpilledPanesSnapshot<K, A, T> {
    resident: Box<dyn KeyedStateSnapshot>,
    logs: SpilledPaneLogs,
    originals: OriginalTables<K, A>,
    first: u32,
    max_parallelism: u32,
    folder: RefCell<Box<dyn RecordFolder<K, A, T>>>,
}

impl<K: Key, A: Data, T: Data> KeyedStateSnapshot for SpilledPanesSnapshot<K, A, T> {
    fn groups(&self) -> Vec<(KeyGroup, u64)> {
        self.resident.groups()
    }

    fn encode(&self, index: usize, form: ValueEncoding, section: &mut Vec<u8>) -> Result<u64, record::Error> {
        if form == ValueEncoding::Wire {
            return self.resident.encode(index, form, section);
        }
        let (group, max_parallelism) = (self.first + u32::try_from(index).unwrap_or(u32::MAX), self.max_parallelism);
        let mut table = KeyedTable::<K, KeyWindows<A>>::of(&KeyGroupRange(group..group + 1), max_parallelism);
        let mut bytes = Vec::new();
        self.resident.encode(index, ValueEncoding::Wire, &mut bytes)?;
        table.restore_section(&EncodedKeyGroup::wire(KeyGroup(group), max_parallelism, bytes.into()))?;
        let mut folder = self.folder.borrow_mut();
        let added = self.logs.add_to_table((group, max_parallelism), &self.originals, &mut **folder, &mut table);
        added.map_err(|error| record::Error::Decode {
            record_type: std::any::type_name::<T>(),
            reason: error.to_string(),
        })?;
        table.freeze().encode(0, form, section)
    }

    fn release(&mut self, index: usize) {
        self.resident.release(index);
    }

    fn changes_since(&self) -> Option<u64> {
        self.resident.changes_since()
    }
}
