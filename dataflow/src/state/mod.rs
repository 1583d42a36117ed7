//! Keyed state: per-key storage for operators.
//!
//! A `KeyedTable` holds a value for each key: on the `heap`, or on `disk` behind a cache. The `backend` decides which.
//! Most operators keep `named` states and `timers` on top of it. `windows`, `distinct` and `join_slices` are layouts for
//! one operator each, and the first two `spill` into logs. Every state yields a `snapshot` of the same form.

mod backend;
pub(crate) mod disk;
mod distinct;
mod heap;
mod join_slices;
mod keyed_table;
mod named;
mod snapshot;
pub(crate) mod spill;
mod timers;
mod windows;

pub(crate) use backend::{StateBackend, StorePlace};
#[cfg(feature = "rocksdb")]
pub(crate) use disk::cache::{Cache, CacheMemoryBudget};
#[cfg(feature = "rocksdb")]
pub(crate) use disk::rocks::{RocksStore, StoreFolder};
pub(crate) use distinct::reorder::{Position, Reorder};
pub(crate) use distinct::seen_keys::{KeyVerdict, NEVER, SeenAt, SeenKeys};
pub(crate) use distinct::spilled_entries::{EmptySnapshot, SpilledEntries, entry_batches};
pub(crate) use heap::prefetch::{PREFETCH_BLOCK, PREFETCH_DISTANCE};
pub(crate) use heap::table::{NO_GUESS, Table};
pub(crate) use join_slices::{CandidateJoinSlices, JoinSliceLimits, JoinTimeSlices};
pub(crate) use keyed_table::KeyedTable;
pub(crate) use snapshot::changes::{ChangeObserver, EncodedChanges, EntryChange, PaneProgress};
pub(crate) use snapshot::scope::SnapshotScope;
pub(crate) use windows::pane_tables::{PaneCallbacks, PaneTables, merge_entry};
pub(crate) use windows::session_tables::SessionTables;
pub(crate) use windows::spilled_panes::{SpilledPaneLogs, SpilledPanes};

pub use crate::engine::state_shape::StateKind;
pub(crate) use named::any_state::{AnyState, StateTableFactory};
pub use named::descriptor::{StateDescriptor, StateSchema};
pub(crate) use named::list::ListTable;
pub(crate) use named::map::MapStateEntries;
pub use named::state_table::{MapTable, StateTable};
pub(crate) use named::time_to_live::ExpiryChecker;
pub use named::time_to_live::TimeToLive;
pub(crate) use named::value::ValueTable;
pub(crate) use snapshot::dropped::{ForeignRead, TypeChanges, take_type_changes, with_sample};
pub use snapshot::frozen::KeyedStateSnapshot;
pub(crate) use snapshot::frozen::decode_entries;
pub use snapshot::kept::EncodedKeyGroup;
#[cfg(test)]
pub(crate) use snapshot::kept::tests::{FORMS, sections};
pub(crate) use snapshot::kept::{
    ClonedValueSnapshot, EncodedOperatorState, KeyGroupPart, ValueSnapshot, decode_stored_batch, part_of,
};
pub use snapshot::originals::OriginalEntries;
pub use snapshot::outline::{decode_described, encode_described};
pub(crate) use snapshot::stored::JOURNAL_FILE;
pub use snapshot::stored::{DeferredStoreSnapshot, LaterFiles, RocksStateFiles, StoreFiles};
pub(crate) use timers::{TimerSnapshots, Timers, TimersOrigin};
pub(crate) use windows::frozen_panes::restore_windows;

/// Number of entries whose heap memory stands for that of a whole state.
const SAMPLED_ENTRIES: usize = 64;
