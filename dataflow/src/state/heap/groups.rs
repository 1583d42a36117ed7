//! The tables of the key groups that one subtask owns, which it shares with snapshots.
//!
//! Copying a large table takes milliseconds, and all groups change right after a snapshot. Changes to a shared table
//! therefore go into a small overlay, as in a log-structured tree. They are merged back once the snapshot is written.
//! Under heavy writes the tables are also copied, but one at a time.

mod memory;
mod noting;
mod one_by_one;

use std::cell::Cell;
use std::sync::Arc;

use tidemill_model::key::KeyHash;
use tidemill_model::key_group::{KeyGroup, KeyGroupRange};

use super::prefetch::PREFETCH_BLOCK;
use super::table::Table;
use crate::state::snapshot::changes::ChangedHashes;
use crate::state::snapshot::frozen::{TableSnapshot, first_version};

/// Shared tables up to this size are copied immediately, which costs as much as a few overlay changes.
const COPIED_SLOTS: usize = 512;

/// Copy budget, in slots, that each overlay change earns. Copying them takes about as long as the change. With few
/// changes, copies are rare. With many changes, the task soon owns all tables again.
const COPIED_PER_CHANGE: usize = 64;
/// The same for entries that own heap memory, whose copy allocates.
const CLONED_PER_CHANGE: usize = 12;

/// A shared table is copied regardless of the budget once more than `1 / CHANGED_PART` of it has changed.
const CHANGED_PART: usize = 4;

/// Number of overlay hashes merged back per change, once the snapshot is written.
const BROUGHT_BACK_TOGETHER: usize = 16;

#[derive(Debug)]
struct KeyGroupTable<K, V> {
    /// Incremented by the first change after a snapshot.
    version: u64,
    table: CopyOnWriteTable<K, V>,
}

/// An explicit tag is cheaper to test than a niche.
#[derive(Debug)]
#[repr(u8)]
enum CopyOnWriteTable<K, V> {
    /// Owned exclusively by the task.
    Own(Table<K, V>),
    /// Shared with a snapshot, and immutable.
    Shared(Arc<Table<K, V>>),
    /// Shared with a snapshot, with later changes in an overlay.
    Changed(Box<TableWithOverlay<K, V>>),
}

/// A snapshot's table with an overlay of later changes.
#[derive(Debug)]
struct TableWithOverlay<K, V> {
    before: Arc<Table<K, V>>,
    /// The hashes for which `now` supersedes `before`.
    hashes: OverlayHashes,
    now: Table<K, V>,
}

#[derive(Debug)]
struct OverlayHashes {
    set: Table<(), ()>,
    /// Invariant: contains all of `set`, and possibly hashes that were already merged back.
    order: Vec<KeyHash>,
}

impl OverlayHashes {
    fn new() -> Self {
        Self { set: Table::new(), order: Vec::new() }
    }

    fn contains(&self, hash: KeyHash) -> bool {
        self.set.get(hash, |()| true).is_some()
    }

    fn add(&mut self, hash: KeyHash) {
        self.set.put(hash, (), ());
        self.order.push(hash);
    }

    fn remove(&mut self, hash: KeyHash) -> bool {
        self.set.remove(hash, |()| true).is_some()
    }
}

impl<K, V> TableWithOverlay<K, V> {
    fn new(before: Arc<Table<K, V>>) -> Self {
        Self { before, hashes: OverlayHashes::new(), now: Table::new() }
    }

    #[cold]
    #[inline(never)]
    fn table(&self, hash: KeyHash) -> &Table<K, V> {
        if self.hashes.contains(hash) { &self.now } else { &self.before }
    }
}

/// Merges a hash's overlay changes, if any, back into `before`.
fn bring_back<K: Eq, V>(hash: KeyHash, hashes: &mut OverlayHashes, now: &mut Table<K, V>, before: &mut Table<K, V>) {
    if hashes.remove(hash) {
        before.remove_hash(hash);
        while let Some((key, value)) = now.pop_hash(hash) {
            before.put(hash, key, value);
        }
    }
}

impl<K: Clone + Eq, V: Clone> TableWithOverlay<K, V> {
    /// Returns the table in which to modify a hash's entries.
    fn open(&mut self, hash: KeyHash) -> &mut Table<K, V> {
        // No snapshot can take the table back once it has released it.
        if Arc::strong_count(&self.before) == 1 {
            let before = Arc::get_mut(&mut self.before).expect("no snapshot shares the table");
            bring_back(hash, &mut self.hashes, &mut self.now, before);
            for _ in 0..BROUGHT_BACK_TOGETHER {
                let Some(hash) = self.hashes.order.pop() else { break };
                bring_back(hash, &mut self.hashes, &mut self.now, before);
            }
            return before;
        }
        if !self.hashes.contains(hash) {
            self.hashes.add(hash);
            for (key, value) in self.before.of_hash(hash) {
                self.now.put(hash, key.clone(), value.clone());
            }
        }
        &mut self.now
    }

    /// Returns whether the overlay is empty, or so large that a copy is cheaper.
    fn is_over(&self) -> bool {
        let is_shared = Arc::strong_count(&self.before) > 1;
        self.hashes.order.is_empty() || is_shared && self.hashes.set.len() > self.before.len() / CHANGED_PART
    }

    /// Merges the base table and the overlay into one table.
    fn whole(mut self) -> Table<K, V> {
        // A completed snapshot has released the table, which avoids the copy.
        let mut table = Arc::unwrap_or_clone(self.before);
        for hash in std::mem::take(&mut self.hashes.order) {
            bring_back(hash, &mut self.hashes, &mut self.now, &mut table);
        }
        table
    }
}

impl<K, V> KeyGroupTable<K, V> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn table(&self, hash: KeyHash) -> &Table<K, V> {
        match &self.table {
            CopyOnWriteTable::Own(table) => table,
            CopyOnWriteTable::Shared(table) => table,
            CopyOnWriteTable::Changed(changed) => changed.table(hash),
        }
    }

    fn take(&mut self) -> CopyOnWriteTable<K, V> {
        std::mem::replace(&mut self.table, CopyOnWriteTable::Own(Table::new()))
    }
}

impl<K: Clone + Eq, V: Clone> KeyGroupTable<K, V> {
    /// Returns the table's slot count, or `None` if no snapshot shares the table.
    fn shared_slots(&self) -> Option<usize> {
        let shared = match &self.table {
            CopyOnWriteTable::Own(_) => return None,
            CopyOnWriteTable::Shared(shared) => shared,
            CopyOnWriteTable::Changed(changed) => &changed.before,
        };
        if Arc::strong_count(shared) > 1 { Some(shared.slot_count()) } else { None }
    }

    /// Returns the table in which to modify a hash's entries. This is the slow path for shared tables.
    fn open(&mut self, hash: KeyHash) -> &mut Table<K, V> {
        self.table = match self.take() {
            CopyOnWriteTable::Own(table) => CopyOnWriteTable::Own(table),
            CopyOnWriteTable::Shared(shared) => {
                self.version += 1;
                match Arc::try_unwrap(shared) {
                    // The snapshot has completed and released the table.
                    Ok(table) => CopyOnWriteTable::Own(table),
                    Err(shared) if shared.slot_count() <= COPIED_SLOTS => CopyOnWriteTable::Own((*shared).clone()),
                    Err(shared) => CopyOnWriteTable::Changed(Box::new(TableWithOverlay::new(shared))),
                }
            }
            CopyOnWriteTable::Changed(changed) if changed.is_over() => CopyOnWriteTable::Own(changed.whole()),
            CopyOnWriteTable::Changed(changed) => CopyOnWriteTable::Changed(changed),
        };
        match &mut self.table {
            CopyOnWriteTable::Own(table) => table,
            CopyOnWriteTable::Changed(changed) => changed.open(hash),
            CopyOnWriteTable::Shared(_) => unreachable!("it was made the group's own, or has changes beside it"),
        }
    }

    /// Returns an exclusively owned table that includes all changes.
    fn whole(&mut self) -> &mut Table<K, V> {
        if !matches!(self.table, CopyOnWriteTable::Own(_)) {
            self.table = CopyOnWriteTable::Own(match self.take() {
                CopyOnWriteTable::Own(table) => table,
                CopyOnWriteTable::Shared(shared) => {
                    self.version += 1;
                    Arc::unwrap_or_clone(shared)
                }
                CopyOnWriteTable::Changed(changed) => changed.whole(),
            });
        }
        match &mut self.table {
            CopyOnWriteTable::Own(table) => table,
            CopyOnWriteTable::Shared(_) | CopyOnWriteTable::Changed(_) => unreachable!("it was made the group's own"),
        }
    }

    /// Returns the table if it can be modified without a copy.
    fn free(&mut self) -> Option<&mut Table<K, V>> {
        if self.shared_slots().is_none() { Some(self.whole()) } else { None }
    }

    /// Shares the current table with a snapshot, and returns the version and table.
    fn share(&mut self) -> (u64, Arc<Table<K, V>>) {
        let shared = match self.take() {
            CopyOnWriteTable::Own(table) => Arc::new(table),
            CopyOnWriteTable::Shared(shared) => shared,
            CopyOnWriteTable::Changed(changed) => Arc::new(changed.whole()),
        };
        self.table = CopyOnWriteTable::Shared(Arc::clone(&shared));
        (self.version, shared)
    }
}

#[cold]
#[inline(never)]
fn astray<K>() -> ! {
    panic!(
        "a key of type {} has a different hash after the exchange; Key::write_canonical must write the same bytes \
         each time, so avoid a HashMap's order",
        std::any::type_name::<K>()
    )
}

/// The tables of the key groups that one subtask owns.
#[derive(Debug)]
pub(crate) struct KeyGroupTables<K, V> {
    groups: Vec<KeyGroupTable<K, V>>,
    first: u32,
    /// Invariant: equals `first`, unless changes are noted. No key group then passes the bounds check of
    /// [`table_mut`](Self::table_mut), so a job that notes nothing pays for no further test.
    first_unnoted: u32,
    max_parallelism: u32,
    /// Remaining budget for copying shared tables, in slots.
    copyable: usize,
    /// Each group's changes since the last snapshot. `None`: changes are not noted, or a bulk operation has run.
    ///
    /// Invariant: a method that lets entries change notes their hashes, or discards the notes.
    noted: Option<Vec<ChangedHashes>>,
    last_walk: Cell<memory::FullWalk>,
}

impl<K, V> KeyGroupTables<K, V> {
    pub(in crate::state) fn of(range: &KeyGroupRange, max_parallelism: u32) -> Self {
        Self::with_room(range, max_parallelism, &|_| 0)
    }

    /// Creates empty tables, each with capacity for `keys(index)` keys.
    pub(in crate::state) fn with_room(
        KeyGroupRange(range): &KeyGroupRange,
        max_parallelism: u32,
        keys: &dyn Fn(usize) -> usize,
    ) -> Self {
        let version = first_version();
        let mut groups = Vec::with_capacity(range.len());
        for index in 0..range.len() {
            groups.push(KeyGroupTable { version, table: CopyOnWriteTable::Own(Table::with_room(keys(index))) });
        }
        Self {
            groups,
            first: range.start,
            first_unnoted: range.start,
            max_parallelism,
            copyable: 0,
            noted: None,
            last_walk: Cell::default(),
        }
    }

    /// Returns the index of a hash's key group.
    ///
    /// # Panics
    /// The group belongs to another subtask, because the sender computed a different hash for the key.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn index(&self, hash: KeyHash) -> usize {
        let index = KeyGroup::of(hash, self.max_parallelism).0.wrapping_sub(self.first) as usize;
        if index >= self.groups.len() {
            astray::<K>();
        }
        index
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(in crate::state) fn table(&self, hash: KeyHash) -> &Table<K, V> {
        self.groups[self.index(hash)].table(hash)
    }

    /// Prefetches the bucket of the hash one block after `index`. It then arrives while the current block is processed.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(in crate::state) fn prefetch_next_block(&self, hashes: &[KeyHash], index: usize) {
        if let Some(&later) = hashes.get(index + PREFETCH_BLOCK) {
            self.table(later).prefetch_index(later);
        }
    }
}

impl<K: Clone + Eq, V: Clone> KeyGroupTables<K, V> {
    /// Returns the mutable table that holds all entries of a hash.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(in crate::state) fn table_mut(&mut self, hash: KeyHash) -> &mut Table<K, V> {
        let index = KeyGroup::of(hash, self.max_parallelism).0.wrapping_sub(self.first_unnoted) as usize;
        if !matches!(self.groups.get(index), Some(KeyGroupTable { table: CopyOnWriteTable::Own(_), .. })) {
            return self.open(hash);
        }
        match &mut self.groups[index].table {
            CopyOnWriteTable::Own(table) => table,
            CopyOnWriteTable::Shared(_) | CopyOnWriteTable::Changed(_) => unreachable!("it was looked at"),
        }
    }

    /// Notes the hash if changes are noted, and opens its table even if a snapshot shares it.
    #[cold]
    #[inline(never)]
    fn open(&mut self, hash: KeyHash) -> &mut Table<K, V> {
        let index = self.index(hash);
        if let Some(noted) = &mut self.noted {
            noted[index].note(hash);
        }
        if matches!(self.groups[index].table, CopyOnWriteTable::Own(_)) {
            return self.groups[index].whole();
        }
        self.copyable += if std::mem::needs_drop::<(K, V)>() { CLONED_PER_CHANGE } else { COPIED_PER_CHANGE };
        let group = &mut self.groups[index];
        match group.shared_slots() {
            Some(slots) if slots <= self.copyable => {
                self.copyable -= slots;
                group.whole()
            }
            Some(_) | None => group.open(hash),
        }
    }

    /// Shares all tables with a snapshot.
    pub(in crate::state) fn share(&mut self) -> TableSnapshot<K, V> {
        self.copyable = 0;
        let mut snapshot = TableSnapshot::new(self.first, self.max_parallelism);
        for group in &mut self.groups {
            let (version, table) = group.share();
            snapshot.add_group(version, table);
        }
        snapshot
    }

    /// Scans up to `budget` slots from a cursor, and removes entries that `keep` rejects. Returns the next cursor.
    /// Skips groups that a snapshot shares. Only removals are noted, so `keep` may change only what no read returns.
    pub(in crate::state) fn retain_from(
        &mut self,
        (mut index, mut slot): (usize, usize),
        budget: usize,
        keep: &mut dyn FnMut(&K, &mut V) -> bool,
    ) -> (usize, usize) {
        let mut left = budget;
        let count = self.groups.len();
        // Stop after one round, even if budget remains.
        for _ in 0..=count {
            let Some(group) = self.groups.get_mut(index).filter(|_| left > 0) else { break };
            let mut noting = |hash, key: &K, value: &mut V| {
                let stays = keep(key, value);
                if !stays && let Some(noted) = &mut self.noted {
                    noted[index].note(hash);
                }
                stays
            };
            let next = group.free().and_then(|table| table.retain_from(slot, &mut left, &mut noting));
            (index, slot) = next.map_or(((index + 1) % count, 0), |slot| (index, slot));
        }
        (index, slot)
    }

    /// Visits each key and its mutable value, group by group.
    pub(in crate::state) fn revise<E>(
        &mut self,
        each: &mut dyn FnMut(KeyHash, &K, &mut V) -> Result<bool, E>,
    ) -> Result<(), E> {
        self.set_noting(false);
        for group in &mut self.groups {
            for (hash, key, value) in group.whole().iter_mut() {
                each(hash, key, value)?;
            }
        }
        Ok(())
    }

    /// Empties all groups in order, passing their entries to `each`.
    pub(in crate::state) fn drain<E>(&mut self, each: &mut dyn FnMut(KeyHash, K, V) -> Result<(), E>) -> Result<(), E> {
        (0..self.groups.len()).try_for_each(|index| self.take(index).try_each(&mut *each))
    }
}

#[cfg(test)]
mod tests;
