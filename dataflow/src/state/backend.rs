//! Creates the tables of one subtask's keyed state, on the heap or in RocksDB.

#[cfg(feature = "rocksdb")]
use std::rc::Rc;

use tidemill_model::key::Key;
use tidemill_model::key_group::KeyGroupRange;

use super::KeyedTable;
#[cfg(feature = "rocksdb")]
use super::RocksStore;
use crate::engine::snapshot::StateId;
use crate::record::Data;

#[derive(Clone)]
pub(crate) struct StateBackend {
    key_groups: KeyGroupRange,
    max_parallelism: u32,
    /// `None`: all state is on the heap.
    #[cfg(feature = "rocksdb")]
    store: Option<Rc<RocksStore>>,
}

impl StateBackend {
    pub(crate) fn heap(key_groups: KeyGroupRange, max_parallelism: u32) -> Self {
        Self {
            key_groups,
            max_parallelism,
            #[cfg(feature = "rocksdb")]
            store: None,
        }
    }

    /// Uses `store` for all tables created afterwards.
    #[cfg(feature = "rocksdb")]
    pub(crate) fn store_in(&mut self, store: Rc<RocksStore>) {
        self.store = Some(store);
    }

    /// Creates a state's table. The caller restores the snapshot sections.
    #[cfg_attr(not(feature = "rocksdb"), expect(unused_variables, reason = "tables on the heap have no names"))]
    pub(crate) fn table<K: Key, V: Data>(&self, id: &StateId) -> KeyedTable<K, V> {
        #[cfg(feature = "rocksdb")]
        if let Some(store) = &self.store {
            return KeyedTable::with_cache(&self.key_groups, self.max_parallelism, store.table(id));
        }
        KeyedTable::of(&self.key_groups, self.max_parallelism)
    }

    /// Retains the store's files for a snapshot. Called after the barrier has passed the whole chain.
    pub(crate) fn set_aside(&self) {
        #[cfg(feature = "rocksdb")]
        if let Some(store) = &self.store {
            store.set_aside();
        }
    }
}
