//! Keyed state: what operators remember for each key.

mod backend;
#[cfg(feature = "rocksdb")]
mod cache;
mod descriptor;
mod frozen;
mod frozen_panes;
mod frozen_timers;
mod groups;
#[cfg(feature = "rocksdb")]
mod handed_over;
mod handles;
mod huge_pages;
mod kept;
mod keyed_table;
mod list;
mod look_ahead;
mod map;
mod merging;
mod paged_map;
mod pages;
mod pane_tables;
mod prefetch;
#[cfg(feature = "rocksdb")]
pub(crate) mod rocks;
mod session_tables;
mod state_table;
mod store;
mod stored;
mod table;
mod table_cache;
mod time_to_live;
mod value;

pub(crate) use backend::StateBackend;
#[cfg(feature = "rocksdb")]
pub(crate) use cache::{Cache, CacheMemory};
pub(crate) use keyed_table::KeyedTable;
pub(crate) use pane_tables::{PaneHost, PaneTables};
pub(crate) use prefetch::{PREFETCH_DISTANCE, prefetch};
#[cfg(feature = "rocksdb")]
pub(crate) use rocks::{RocksStore, StoreFolder};
pub(crate) use session_tables::SessionTables;
pub(crate) use table::{NO_GUESS, Table};

pub use crate::engine::state_shape::StateKind;
pub use descriptor::{StateDescriptor, StateSchema};
pub use frozen::FrozenState;
pub(crate) use frozen::decode_entries;
pub(crate) use frozen_timers::FrozenTimers;
pub use handles::{AggregatingState, ListState, MapState, ReducingState, ValueState};
pub use kept::Section;
#[cfg(test)]
pub(crate) use kept::tests::{FORMS, sections};
pub(crate) use kept::{Frozen, FrozenValue, KeptValue};
pub use state_table::{MapTable, StateTable};
pub use store::{Error, StateRegistry};
pub(crate) use store::{PREPARED_TOGETHER, StateStore};
pub use stored::{LaterFiles, PassedBarrier, StoreFiles, StoredState};
pub use time_to_live::TimeToLive;
