//! The keyed state of one subtask: a table for each of its key groups.
//!
//! A snapshot shares the [tables](Groups) instead of copying them. Versions identify groups that are unchanged since
//! the last snapshot and need no rewrite.
//!
//! With a [`Cache`], the tables hold only active entries, and the rest is on disk.

use tidemill_model::key::{Key, KeyHash};
use tidemill_model::key_group::KeyGroupRange;

use super::disk::cache::Cache;
use super::disk::entries::decode;
use super::heap::groups::KeyGroupTables;
use super::heap::look_ahead::PrefetchedSlots;
use super::heap::prefetch::{CACHED_BYTES, DISTANT_BYTES};
use super::heap::table::{NO_GUESS, Table};
use super::snapshot::changes::{ChangeObserver, EntryChange};
use super::snapshot::frozen::entries_of;
use super::snapshot::scope::SharedScope;
use super::{EncodedKeyGroup, KeyedStateSnapshot, SAMPLED_ENTRIES};
use crate::codec::{AnyType, heap_bytes};
use crate::record::{self, Data};

/// A condition on this constant keeps the code for disks out of builds without RocksDB.
pub(super) const HAS_STORE: bool = cfg!(feature = "rocksdb");

/// Values by key, in the key groups that one subtask owns.
pub(crate) struct KeyedTable<K, V> {
    groups: KeyGroupTables<K, V>,
    ahead: PrefetchedSlots,
    /// The size of the entries at the start of the batch, which decides how much to prefetch.
    bytes: usize,
    /// The group and slot at which [`retain_some`](Self::retain_some) resumes.
    cursor: (usize, usize),
    /// `None`: all entries are in memory. Otherwise `groups` holds the active entries, and the cache must be notified
    /// before each change.
    cache: Option<Box<Cache>>,
    scope: SharedScope,
}

impl<K: Key, V: Data> KeyedTable<K, V> {
    pub(crate) fn of(range: &KeyGroupRange, max_parallelism: u32) -> Self {
        Self {
            groups: KeyGroupTables::of(range, max_parallelism),
            ahead: PrefetchedSlots::new(),
            bytes: 0,
            cursor: (0, 0),
            cache: None,
            scope: SharedScope::default(),
        }
    }

    pub(super) fn with_scope(self, scope: SharedScope) -> Self {
        Self { scope, ..self }
    }

    pub(crate) fn is_on_disk(&self) -> bool {
        HAS_STORE && self.cache.is_some()
    }

    /// Returns the number of keys in memory of the key group at this index.
    pub(super) fn keys_in(&self, index: usize) -> usize {
        self.groups.keys_in(index)
    }

    /// Creates a disk-backed table with an empty cache.
    #[cfg(feature = "rocksdb")]
    pub(super) fn with_cache(range: &KeyGroupRange, max_parallelism: u32, cache: Box<Cache>) -> Self {
        let mut table = Self::of(range, max_parallelism);
        table.cache = Some(cache);
        table
    }

    /// Returns the memory used, including the entries' heap memory.
    #[cfg(all(test, feature = "rocksdb"))]
    pub(super) fn memory_bytes(&self, pointed_to: impl Fn(&K, &V) -> usize) -> usize {
        let table = |table: &Table<K, V>| {
            let entries: usize = table.iter().map(|(_, key, value)| pointed_to(key, value)).sum();
            table.slot_count() * Table::<K, V>::slot_bytes() + entries
        };
        let groups: usize = self.groups.tables().into_iter().map(table).sum();
        groups + self.cache.as_deref().map_or(0, Cache::index_bytes)
    }

    /// Estimates the memory of the entries that are not on disk, and looks for a loss in some of them.
    pub(crate) fn estimate_bytes(&self) -> usize {
        self.groups.sample(&mut |value| AnyType::of::<V>().examine_stored(value));
        let index = self.cache.as_deref().map_or(0, Cache::index_bytes);
        index + self.groups.memory_bytes(SAMPLED_ENTRIES, &|key, value| heap_bytes(key) + heap_bytes(value))
    }

    /// Returns the mutable table for a hash's keys.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn group(&mut self, hash: KeyHash) -> &mut Table<K, V> {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            cache.change(hash, &mut self.groups);
        }
        self.groups.table_mut(hash)
    }

    /// Starts a batch of lookups in the order of `hashes`, and loads missing entries from disk.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn prepare(&mut self, hashes: &[KeyHash]) {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            cache.prepare(hashes, &mut self.groups);
        }
        // Key groups are about equally large.
        let keys = self.groups.keys_in(0) * self.groups.count();
        self.bytes = keys * Table::<K, V>::slot_bytes();
    }

    /// Prefetches later keys of the batch, and returns a slot guess for the key at `index`.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn look_ahead(&mut self, hashes: &[KeyHash], index: usize) -> u32 {
        if self.bytes <= CACHED_BYTES {
            return NO_GUESS;
        }
        if self.bytes > DISTANT_BYTES {
            self.groups.prefetch_next_block(hashes, index);
        }
        self.ahead.guess(
            hashes,
            index,
            #[cfg_attr(not(debug_assertions), inline(always))]
            |_, hash| Some(self.groups.table(hash)),
        )
    }

    /// Prefetches the slot of a single key.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn prefetch(&self, hash: KeyHash) {
        let table = self.groups.table(hash);
        table.prefetch_guess(table.guess(hash));
    }

    /// Loads these keys from disk if necessary, and prefetches their slots.
    #[inline]
    pub(crate) fn prepare_keys(&mut self, keys: &[(KeyHash, K)]) {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            cache.prepare(&hashes_of(keys), &mut self.groups);
        }
        for &(hash, _) in keys {
            self.groups.table(hash).prefetch_index(hash);
        }
        for &(hash, _) in keys {
            self.prefetch(hash);
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn get(&mut self, hash: KeyHash, is_key: impl Fn(&K) -> bool) -> Option<&V> {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            cache.look(hash, &mut self.groups);
        }
        self.groups.table(hash).get(hash, is_key)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn get_mut(&mut self, hash: KeyHash, is_key: impl Fn(&K) -> bool) -> Option<&mut V> {
        self.group(hash).get_mut(hash, is_key)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn get_or_insert_with(&mut self, hash: KeyHash, key: &K, make: impl FnOnce() -> V) -> &mut V {
        let group = self.group(hash);
        match group.find(hash, |other| other == key) {
            Some(slot) => group.entry(slot).1,
            None => group.add(hash, key.clone(), make()).1,
        }
    }

    pub(crate) fn put(&mut self, hash: KeyHash, key: &K, value: V) {
        self.group(hash).put(hash, key.clone(), value);
    }

    pub(crate) fn remove(&mut self, hash: KeyHash, is_key: impl Fn(&K) -> bool) -> Option<V> {
        self.group(hash).remove(hash, is_key)
    }

    /// Estimates the budget with which a sweep visits every key.
    pub(crate) fn slot_count(&self) -> usize {
        if let Some(cache) = &self.cache {
            return cache.slot_count();
        }
        let mut slots = 0;
        for table in self.groups.tables() {
            slots += table.slot_count();
        }
        slots
    }

    /// Scans the next `budget` slots and removes entries that `keep` rejects.
    pub(crate) fn retain_some(&mut self, budget: usize, keep: &mut dyn FnMut(&K, &mut V) -> bool) {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            let resident = cache.sweep(budget, &mut |_, bytes, encoder| {
                let mut entries = decode::<K, V>(bytes)?;
                let before = entries.len();
                entries.retain_mut(|(key, value)| keep(key, value));
                Ok(if entries.len() < before { Some(encoder.encode_owned(&entries)?) } else { None })
            });
            for hash in resident {
                if self.groups.table_mut(hash).retain_hash(hash, &mut *keep) > 0 {
                    cache.change(hash, &mut self.groups);
                }
            }
            return;
        }
        self.cursor = self.groups.retain_from(self.cursor, budget, keep);
    }

    /// Empties all groups in order, passing their entries to `each`.
    ///
    /// # Errors
    /// The first error from `each`.
    pub(crate) fn drain<E>(&mut self, mut each: impl FnMut(KeyHash, K, V) -> Result<(), E>) -> Result<(), E> {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            let mut result = Ok(());
            cache.drain(&mut self.groups, &mut |hash, bytes| {
                for (key, value) in decode::<K, V>(bytes)? {
                    if let Err(error) = each(hash, key, value) {
                        result = Err(error);
                        return Ok(false);
                    }
                }
                Ok(true)
            });
            return result;
        }
        self.groups.drain(&mut each)
    }

    /// Empties a table on the heap, one key group after another. No snapshot of changes has these removals.
    pub(super) fn drain_by_group<E>(&mut self, mut each: impl FnMut(Table<K, V>) -> Result<(), E>) -> Result<(), E> {
        let notes = self.groups.set_noting(false).is_some();
        (0..self.groups.count()).try_for_each(|index| each(self.groups.take(index).into_table()))?;
        self.groups.set_noting(notes);
        Ok(())
    }

    /// Visits each key and its mutable value. `each` returns whether it changed the value.
    ///
    /// # Errors
    /// The first error from `each`.
    pub(crate) fn revise<E>(&mut self, mut each: impl FnMut(KeyHash, &K, &mut V) -> Result<bool, E>) -> Result<(), E> {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            let mut result = Ok(());
            cache.revise(&mut self.groups, &mut |hash, bytes, encoder| {
                let mut entries = decode::<K, V>(bytes)?;
                let mut has_changed = false;
                for (key, value) in &mut entries {
                    if result.is_ok() {
                        match each(hash, key, value) {
                            Ok(is_changed) => has_changed |= is_changed,
                            Err(error) => result = Err(error),
                        }
                    }
                }
                Ok(if has_changed { Some(encoder.encode_owned(&entries)?) } else { None })
            });
            return result;
        }
        self.groups.revise(&mut each)
    }
}

impl<K: Key, V: Data> KeyedTable<K, V> {
    /// Returns a snapshot that later changes do not affect.
    pub(crate) fn freeze(&mut self) -> Box<dyn KeyedStateSnapshot> {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            return cache.freeze(&mut self.groups);
        }
        Box::new(self.groups.freeze(self.scope.get()))
    }

    /// Works like [`freeze`](Self::freeze) for a table that exists only on disk, and compiles no snapshot of the heap.
    pub(super) fn freeze_on_disk(&mut self) -> Box<dyn KeyedStateSnapshot> {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            return cache.freeze(&mut self.groups);
        }
        unreachable!("the table is on disk")
    }

    pub(crate) fn restore_section(&mut self, section: &EncodedKeyGroup) -> Result<(), record::Error> {
        self.remove_changed(section);
        self.take_in(entries_of(section)?);
        Ok(())
    }

    /// Removes the loaded entries that a section's layers replace.
    pub(super) fn remove_changed(&mut self, section: &EncodedKeyGroup) {
        self.groups.remove_changed(&section.changes, &mut |_, _, _| ());
    }

    /// Works like [`restore_section`](Self::restore_section), and shows each change to `observer`.
    pub(crate) fn apply_section(
        &mut self,
        section: &EncodedKeyGroup,
        observer: ChangeObserver<'_, K, V>,
    ) -> Result<(), record::Error> {
        self.groups
            .remove_changed(&section.changes, &mut |hash, key, value| observer(EntryChange::Removed, hash, key, value));
        let entries = entries_of(section)?;
        entries.iter().for_each(|(hash, key, value)| observer(EntryChange::Added, *hash, key, value));
        self.take_in(entries);
        Ok(())
    }

    /// Reads the values of ascending `hashes` in a preloaded table. Its cache must stay empty, as changes bypass it.
    pub(crate) fn peek(&mut self, hashes: &[KeyHash], each: &mut dyn FnMut(KeyHash, &V)) {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            return cache.peek(hashes, &mut |hash, bytes| {
                for (_, value) in &decode::<K, V>(bytes)? {
                    each(hash, value);
                }
                Ok(())
            });
        }
        for &hash in hashes {
            self.groups.table(hash).of_hash(hash).for_each(|(_, value)| each(hash, value));
        }
    }

    /// Shows up to `count` hashes on disk from a hash on, without their changes in the cache. Returns the next hash.
    pub(crate) fn scan_stored(
        &mut self,
        from: KeyHash,
        count: usize,
        each: &mut dyn FnMut(KeyHash, &V),
    ) -> Option<KeyHash> {
        self.cache.as_mut().filter(|_| HAS_STORE)?.scan(from, count, &mut |hash, bytes| {
            for (_, value) in &decode::<K, V>(bytes)? {
                each(hash, value);
            }
            Ok(())
        })
    }

    /// Bulk-loads new keys of one key group. All entries of a hash must be in the same call.
    pub(super) fn take_in(&mut self, entries: Vec<(KeyHash, K, V)>) {
        if HAS_STORE && let Some(cache) = &mut self.cache {
            let mut hashes = Vec::with_capacity(entries.len());
            for (hash, ..) in &entries {
                hashes.push(*hash);
            }
            let mut of_hash = Vec::new();
            return cache.take_in(&hashes, &mut |places, encoder| {
                of_hash.clear();
                for &place in places {
                    of_hash.push((&entries[place].1, &entries[place].2));
                }
                encoder.encode(&of_hash)
            });
        }
        let mut room = entries.len();
        for (hash, key, value) in entries {
            let table = self.groups.table_mut(hash);
            if room > 0 {
                table.reserve(std::mem::take(&mut room));
            }
            table.put(hash, key, value);
        }
    }
}

fn hashes_of<K>(keys: &[(KeyHash, K)]) -> Vec<KeyHash> {
    keys.iter().map(|(hash, _)| *hash).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{FORMS, sections};
    use tidemill_model::id::SubtaskIndex;
    use tidemill_model::key::Key;
    use tidemill_model::key_group::KeyGroup;

    #[test]
    fn each_subtask_holds_the_keys_of_its_groups() {
        let mut held = 0;
        for subtask in 0..3 {
            let range = KeyGroupRange::of(SubtaskIndex(subtask), 3, 128);
            let mut table = KeyedTable::of(&range, 128);
            for key in 0..1000u64 {
                if range.contains(KeyGroup::of(key.key_hash(), 128)) {
                    *table.get_or_insert_with(key.key_hash(), &key, || 0) += key;
                    *table.get_or_insert_with(key.key_hash(), &key, || 0) += 1;
                    assert_eq!(table.get_mut(key.key_hash(), |&other| other == key), Some(&mut (key + 1)));
                }
            }
            let drained: Result<(), ()> = table.drain(|hash, key, value| {
                assert_eq!((key.key_hash(), value), (hash, key + 1));
                held += 1;
                Ok(())
            });
            drained.unwrap();
        }
        assert_eq!(held, 1000);
    }

    #[test]
    fn stored_table_round_trips() {
        let range = KeyGroupRange(0..1);
        let mut table = KeyedTable::of(&range, 1);
        (0..50_000u64).for_each(|key| table.put(key.key_hash(), &key, key + 1));
        for form in FORMS {
            let mut restored = KeyedTable::<u64, u64>::of(&range, 1);
            for (section, count) in sections(&*table.freeze(), form, 1) {
                assert_eq!(count, 50_000);
                restored.restore_section(&section).unwrap();
            }
            assert!((0..50_000u64).all(|key| restored.get(key.key_hash(), |other| *other == key) == Some(&(key + 1))));
        }
    }
}
