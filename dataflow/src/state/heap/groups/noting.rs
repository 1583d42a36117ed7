//! The tables' part in a hand-over: snapshots of the noted changes, and room for the changes of another subtask.

use tidemill_model::key::KeyHash;

use super::KeyGroupTables;
use crate::state::heap::prefetch::PREFETCH_BLOCK;
use crate::state::snapshot::changes::{ChangedHashes, EncodedChanges};
use crate::state::snapshot::frozen::TableSnapshot;
use crate::state::snapshot::scope::SnapshotScope;

impl<K: Clone + Eq, V: Clone> KeyGroupTables<K, V> {
    /// Starts or stops noting, and returns the notes so far.
    pub(in crate::state) fn set_noting(&mut self, notes: bool) -> Option<Vec<ChangedHashes>> {
        self.first_unnoted = if notes { self.max_parallelism } else { self.first };
        std::mem::replace(&mut self.noted, ChangedHashes::of_groups(notes, self.groups.len()))
    }

    /// Shares all tables with a snapshot. Without notes, it has all entries regardless of `scope`.
    pub(in crate::state) fn freeze(&mut self, scope: SnapshotScope) -> TableSnapshot<K, V> {
        let mut snapshot = self.share();
        snapshot.changes = scope.since().zip(self.set_noting(scope.notes()));
        snapshot
    }

    /// Removes the entries that one key group's layers replace, and shows them to `removed`.
    pub(in crate::state) fn remove_changed(
        &mut self,
        layers: &[EncodedChanges],
        removed: &mut dyn FnMut(KeyHash, &K, &V),
    ) {
        for block in EncodedChanges::hashes_of_all(layers).chunks(PREFETCH_BLOCK) {
            self.table(block[0]).prefetch_all(block);
            for &hash in block {
                let table = self.table_mut(hash);
                while let Some((key, value)) = table.pop_hash(hash) {
                    removed(hash, &key, &value);
                }
            }
        }
    }
}
