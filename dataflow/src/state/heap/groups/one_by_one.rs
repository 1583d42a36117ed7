//! Access to individual key groups, for callers that iterate over all groups.

use std::sync::Arc;

use tidemill_model::key::KeyHash;

use super::{CopyOnWriteTable, KeyGroupTable, KeyGroupTables};
use crate::state::heap::table::Table;

/// The table removed from a group.
pub(in crate::state) enum DetachedTable<K, V> {
    Own(Table<K, V>),
    /// Shared with a snapshot.
    Shared(Arc<Table<K, V>>),
}

impl<K: Clone, V: Clone> DetachedTable<K, V> {
    pub(in crate::state) fn into_table(self) -> Table<K, V> {
        match self {
            Self::Own(table) => table,
            Self::Shared(table) => Arc::unwrap_or_clone(table),
        }
    }

    /// Passes each entry to `each`.
    ///
    /// # Errors
    /// The first error from `each`.
    #[inline]
    pub(in crate::state) fn try_each<E>(self, mut each: impl FnMut(KeyHash, K, V) -> Result<(), E>) -> Result<(), E> {
        match self {
            Self::Own(table) => table.into_entries().try_for_each(|(hash, key, value)| each(hash, key, value)),
            Self::Shared(table) => {
                table.iter().try_for_each(|(hash, key, value)| each(hash, key.clone(), value.clone()))
            }
        }
    }
}

impl<K, V> KeyGroupTables<K, V> {
    pub(in crate::state) fn count(&self) -> usize {
        self.groups.len()
    }

    /// Returns the only group's table; `None` if there are several groups, a snapshot shares it, or changes are noted.
    #[inline]
    pub(in crate::state) fn only_table(&mut self) -> Option<&mut Table<K, V>> {
        if let [KeyGroupTable { table: CopyOnWriteTable::Own(table), .. }] = &mut self.groups[..]
            && self.noted.is_none()
        {
            Some(table)
        } else {
            None
        }
    }

    /// Estimates a group's number of keys.
    pub(in crate::state) fn keys_in(&self, index: usize) -> usize {
        match &self.groups[index].table {
            CopyOnWriteTable::Own(table) => table.len(),
            CopyOnWriteTable::Shared(table) => table.len(),
            CopyOnWriteTable::Changed(changed) => changed.before.len() + changed.now.len(),
        }
    }
}

impl<K: Clone + Eq, V: Clone> KeyGroupTables<K, V> {
    /// Returns a group's table for reading, after merging its overlay.
    pub(in crate::state) fn look(&mut self, index: usize) -> &Table<K, V> {
        let group: &mut KeyGroupTable<K, V> = &mut self.groups[index];
        if let CopyOnWriteTable::Changed(_) = group.table {
            group.whole();
        }
        match &group.table {
            CopyOnWriteTable::Own(table) => table,
            CopyOnWriteTable::Shared(table) => table,
            CopyOnWriteTable::Changed(changed) => &changed.before,
        }
    }

    /// Empties a group.
    pub(in crate::state) fn take(&mut self, index: usize) -> DetachedTable<K, V> {
        self.set_noting(false);
        let group = &mut self.groups[index];
        if !matches!(group.table, CopyOnWriteTable::Own(_)) {
            group.version += 1;
        }
        match group.take() {
            CopyOnWriteTable::Own(table) => DetachedTable::Own(table),
            CopyOnWriteTable::Shared(table) => match Arc::try_unwrap(table) {
                Ok(table) => DetachedTable::Own(table),
                Err(table) => DetachedTable::Shared(table),
            },
            CopyOnWriteTable::Changed(changed) => DetachedTable::Own(changed.whole()),
        }
    }
}
