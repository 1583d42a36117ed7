//! The interface between a keyed table and its disk cache.

use tidemill_model::key::KeyHash;

use crate::state::KeyedStateSnapshot;
use crate::state::heap::groups::KeyGroupTables;
use crate::user_error::UserError;

/// Consumes an entry and returns whether to continue.
pub(in crate::state) type EntryConsumer<'a, K, V> = &'a mut dyn FnMut(KeyHash, K, V) -> bool;

/// Visits a mutable entry and returns whether it changed the value.
pub(in crate::state) type EntryReviser<'a, K, V> = &'a mut dyn FnMut(KeyHash, &K, &mut V) -> bool;

/// Tracks which entries of a disk-backed state are resident in its group tables.
///
/// The implementation is large and instantiated per state type. The trait keeps it out of programs with in-memory
/// state.
pub(crate) trait TableCache<K, V> {
    /// Loads all non-resident `hashes` in one batch.
    fn prepare(&mut self, hashes: &mut dyn Iterator<Item = KeyHash>, groups: &mut KeyGroupTables<K, V>);

    /// Makes a hash's entries resident.
    fn look(&mut self, hash: KeyHash, groups: &mut KeyGroupTables<K, V>);

    /// Makes a hash's entries resident and marks them dirty.
    fn change(&mut self, hash: KeyHash, groups: &mut KeyGroupTables<K, V>);

    /// Reads the values of ascending `hashes` without making them resident. No entry may be resident yet.
    fn peek(&mut self, hashes: &[KeyHash], each: &mut dyn FnMut(KeyHash, &V));

    /// Reports any read or write failure since the last call.
    fn check(&mut self) -> Result<(), UserError>;

    /// Estimates the budget with which a sweep visits every key.
    fn slot_count(&self) -> usize;

    /// Scans the next few hashes on disk and removes entries that `keep` rejects.
    fn retain_some(
        &mut self,
        budget: usize,
        groups: &mut KeyGroupTables<K, V>,
        keep: &mut dyn FnMut(&K, &mut V) -> bool,
    );

    /// Visits each key and its mutable value. `each` returns whether it changed the value. No entry stays resident.
    fn revise(&mut self, groups: &mut KeyGroupTables<K, V>, each: EntryReviser<'_, K, V>);

    /// Passes all entries to `each`, then removes them. Removes nothing if `each` stops early.
    fn drain(&mut self, groups: &mut KeyGroupTables<K, V>, each: EntryConsumer<'_, K, V>);

    /// Bulk-loads snapshot entries whose hashes are not yet present.
    fn take_in(&mut self, entries: Vec<(KeyHash, K, V)>);

    /// Takes a snapshot and hands the dirty entries to the snapshot writer.
    fn freeze(&mut self, groups: &mut KeyGroupTables<K, V>) -> Box<dyn KeyedStateSnapshot>;

    /// Returns the memory used by the residency index and the filter of stored hashes.
    fn index_bytes(&self) -> usize;
}
