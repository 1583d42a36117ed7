//! Spilling in batch mode.
//!
//! Once an operator's state exceeds its memory, that state and all later records go to disk by key group. At the end of
//! input, the host takes one key group after another, or a part of one if that is too large. It restores the state of
//! those keys, passes their records, and lets their time run to its end. Values that could lose a skipped field wait in
//! memory instead, where they no longer grow.
//!
//! No part divides a key. If a part outgrows the memory nevertheless, it moves to RocksDB with all later parts, and
//! their time ends together.

use std::collections::BTreeMap;

use bytes::Bytes;
use tidemill_model::job::RuntimeMode;
use tidemill_model::key::{Key, KeyHash};
use tidemill_model::key_group::KeyGroup;

use super::host::KeyedHost;
use super::operator::{KeyedOperator, Services};
use super::whole_state::WholeState;
use crate::push::Push;
use crate::record::{Batch, Data, NO_TIME};
use crate::state::spill::{Error, Spill, SpillBudget, SpilledChunk, SpilledPartition, TableLimit};
use crate::state::{EncodedKeyGroup, KeyGroupPart, OriginalEntries, StateBackend};
use crate::task::TaskContext;

/// The host looks at its memory after this many replayed records. A small record may add much state.
const RECORDS_PER_BATCH: usize = 256;

/// Returns whether the subtask runs in batch mode, with its state on the heap.
pub(crate) fn can_defer(task: &TaskContext, backend: &StateBackend) -> bool {
    task.mode() == RuntimeMode::Batch && !task.takes_checkpoints() && !backend.is_on_disk()
}

/// Reads the deferred records of a part.
fn batches<T: Data>(part: &SpilledPartition) -> impl Iterator<Item = Result<Batch<T>, Error>> {
    let mut chunks = part.chunks();
    let mut records = Vec::new().into_iter();
    let mut times = Vec::new().into_iter();
    std::iter::from_fn(move || {
        if records.len() == 0 {
            let batch = match chunks.next()? {
                Ok(SpilledChunk::Records(batch)) => batch,
                Ok(SpilledChunk::Entries(_)) => return Some(Err(Error::Damaged)),
                Err(error) => return Some(Err(error)),
            };
            records = batch.records.into_iter();
            times = batch.times.into_iter();
        }
        let first = records.by_ref().take(RECORDS_PER_BATCH).collect();
        Some(Ok(Batch::new(first, times.by_ref().take(RECORDS_PER_BATCH).collect())))
    })
}

/// The deferred state and records of one operator.
pub(super) struct Deferral<K, T> {
    /// One log for each part of the state.
    state: Vec<Spill<K, (), T>>,
    /// The entries that are in no log, by key group. Each has the number of its part of the state.
    originals: BTreeMap<u32, Vec<(usize, OriginalEntries)>>,
    records: Spill<K, (), T>,
    budget: SpillBudget,
    max_parallelism: u32,
}

impl<K: Key, T: Data> Deferral<K, T> {
    /// Moves the state to disk. It has resulted from `records` records, and the later ones are expected to add as much.
    #[cold]
    pub(super) fn begin(whole: &mut WholeState<'_, K>, records: usize) -> Result<Self, Error> {
        let budget = whole.services.budget.clone();
        let groups = whole.services.task.key_groups().0;
        let max_parallelism = whole.services.task.max_parallelism();
        let per_record = whole.memory_bytes() / records.max(1);

        let is_heap_bound = whole.services.heap_bound_type().is_some();
        let mut originals = BTreeMap::<u32, Vec<_>>::new();
        let mut state = Vec::new();
        for mut part in whole.take() {
            let mut log = Spill::new(budget.clone(), groups.clone());
            for (index, group) in groups.clone().enumerate() {
                if is_heap_bound && let Some(entries) = part.originals(index) {
                    originals.entry(group).or_default().push((state.len(), entries));
                    part.release(index);
                } else {
                    log.append_section(group, &part.take_section(index)?)?;
                }
            }
            state.push(log);
        }
        let records = Spill::new(budget.clone(), groups).with_state_per_record(per_record);
        Ok(Self { state, originals, records, budget, max_parallelism })
    }

    #[inline(never)]
    pub(super) fn push(&mut self, batch: &mut Batch<T>, mut hash: impl FnMut(&T) -> KeyHash) -> Result<(), Error> {
        let (records, times) = batch.take();
        for (index, record) in records.enumerate() {
            let KeyGroup(group) = KeyGroup::of(hash(&record), self.max_parallelism);
            self.records.push(group, record, times.get(index).copied().unwrap_or(NO_TIME));
        }
        self.records.flush_if_full()
    }

    /// Divides a key group's records into parts whose state fits into memory. An empty key group has none.
    fn divide(
        &mut self,
        group: u32,
        hash: &mut dyn FnMut(&T) -> KeyHash,
    ) -> Result<Vec<(KeyGroupPart, SpilledPartition)>, Error> {
        if self.records.buffered_bytes() > 0 {
            self.records.flush()?;
        }
        let records = self.records.partition(group);
        if records.is_empty() && !self.originals.contains_key(&group) && !self.state.iter().any(|log| log.has(group)) {
            return Ok(Vec::new());
        }
        let count = self.budget.parts(records.memory_bytes());
        let parts = (0..count).map(|index| KeyGroupPart { index, count });
        Ok(parts.zip(records.divide::<K, (), T>(count, &self.budget, hash)?).collect())
    }

    /// Adds the deferred entries of all parts after this one.
    fn add_later(&self, group: u32, part: KeyGroupPart, whole: &mut WholeState<'_, K>) -> Result<(), Error> {
        for index in part.index + 1..part.count {
            self.add(group, KeyGroupPart { index, ..part }, whole)?;
        }
        for later in group + 1..whole.services.task.key_groups().0.end {
            self.add(later, KeyGroupPart { index: 0, count: 1 }, whole)?;
        }
        Ok(())
    }

    /// Adds the deferred entries of one part of a key group.
    fn add(&self, group: u32, part: KeyGroupPart, whole: &mut WholeState<'_, K>) -> Result<(), Error> {
        let empty = EncodedKeyGroup::wire(KeyGroup(group), self.max_parallelism, Bytes::new());
        let empty = EncodedKeyGroup { part: Some(part), ..empty };
        for (number, entries) in self.originals.get(&group).into_iter().flatten() {
            whole.add(*number, &EncodedKeyGroup { originals: Some(entries.clone()), ..empty.clone() })?;
        }
        for (number, log) in self.state.iter().enumerate() {
            for chunk in log.partition(group).chunks::<T>() {
                let SpilledChunk::Entries(bytes) = chunk? else { return Err(Error::Damaged) };
                whole.add(number, &EncodedKeyGroup { bytes, ..empty.clone() })?;
            }
        }
        Ok(())
    }
}

pub(super) fn deferred_hash<O: KeyedOperator>(operator: &mut O, record: &O::In, services: &Services<O>) -> KeyHash {
    operator.hash(record, &services.name).expect("an operator with records for all keys needs their order")
}

impl<O: KeyedOperator, N: Push<O::Out>> KeyedHost<O, N> {
    /// Runs each part of the deferred keys from its state to the end of time.
    #[cold]
    pub(super) fn replay(&mut self, deferral: &mut Deferral<O::Key, O::In>) -> Result<(), Error> {
        let start = self.services.watermark;
        let mut limit = self.state().heap_limit().map(TableLimit::above_parts);
        let mut has_moved = false;
        for group in self.services.task.key_groups().0 {
            let mut hash = |record: &O::In| deferred_hash(&mut self.operator, record, &self.services);
            for (part, records) in deferral.divide(group, &mut hash)? {
                if !has_moved {
                    deferral.add(group, part, &mut self.state())?;
                    self.state().resume();
                }
                for batch in batches(&records) {
                    self.services.task.poll()?;
                    let mut batch = batch?;
                    let count = batch.records.len();
                    self.push_batch(&mut batch)?;
                    let mut state = self.state();
                    let reached = limit.take_if(|limit| limit.excess(count, &|| state.memory_bytes()) > 0);
                    if reached.is_some() && state.may_move() {
                        state.move_to_disk(&|state| deferral.add_later(group, part, state))?;
                        has_moved = true;
                    }
                }
                if has_moved {
                    continue;
                }
                for watermark in self.withheld.clone() {
                    self.advance(watermark)?;
                }
                self.end_processing_time()?;

                drop(self.state().take());
                self.services.watermark = start;
                self.services.ended = false;
            }
        }
        Ok(())
    }
}
