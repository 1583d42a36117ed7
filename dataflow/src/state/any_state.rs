//! What value, list and map states have in common, and where they get their tables.

use std::any::Any;

use tidemill_model::key::{Key, KeyHash};
#[cfg(test)]
use tidemill_model::key_group::KeyGroupRange;

use super::pages::Pages;
#[cfg(all(test, feature = "rocksdb"))]
use super::rocks::tests::TestStore;
use super::{FrozenState, KeyedTable, Section, StateBackend};
use crate::engine::snapshot::StateId;
use crate::engine::state_shape::StoredTimeToLive;
use crate::record::{self, Data};
use crate::user_error::UserError;

/// A state, whatever it keeps.
pub(crate) trait AnyState<K>: Any {
    /// These keys are used next.
    fn prepare(&mut self, keys: &[(KeyHash, K)]);

    /// The key of this hash is used soon.
    fn prefetch(&self, _hash: KeyHash) {}

    /// Looks at so many slots for values whose time is over.
    fn sweep(&mut self, budget: usize);

    /// A batch is done.
    fn settle(&mut self) -> Result<(), UserError>;

    /// All values as they are now.
    fn freeze(&mut self) -> Box<dyn FrozenState>;

    /// Takes in a section of a snapshot, in which values had this time to live: they get times, or lose them, if that is
    /// otherwise now.
    fn restore(&mut self, section: &Section, was: Option<StoredTimeToLive>) -> Result<(), record::Error>;
}

/// Makes the table of a state, on whichever back-end.
pub(crate) enum Tables<'a> {
    /// The back-end of a task, for a state of this name.
    Of(&'a StateBackend, StateId),
    /// Memory, whatever the back-end.
    #[cfg(test)]
    InMemory(&'a KeyGroupRange, u32),
    /// A test's store on disk, for a state of this name.
    #[cfg(all(test, feature = "rocksdb"))]
    OnDisk(&'a TestStore, String),
}

impl Tables<'_> {
    pub(crate) fn open<K: Key, V: Data>(&self) -> KeyedTable<K, V> {
        match self {
            Self::Of(backend, id) => backend.table(id),
            #[cfg(test)]
            Self::InMemory(range, max_parallelism) => KeyedTable::of(range, *max_parallelism),
            #[cfg(all(test, feature = "rocksdb"))]
            Self::OnDisk(test, name) => test.table(name),
        }
    }

    /// Opens the second table of a map or list state on disk.
    pub(super) fn open_pages<K: Key, U: Ord + Data, V: Data>(&self) -> Pages<K, U, V> {
        Pages::new(match self {
            Self::Of(backend, id) => backend.table(&id.pages()),
            #[cfg(test)]
            Self::InMemory(..) => self.open(),
            #[cfg(all(test, feature = "rocksdb"))]
            Self::OnDisk(test, name) => test.table(&format!("pages of {name}")),
        })
    }
}
