//! Tables and timers in RocksDB, behind a cache of the active keys.
//!
//! Only [`entries`] knows the types of keys and values. The cache and the store move encoded entries, so a job compiles
//! them once for all its states.

pub(super) mod cache;
mod dirty_entries;
pub(super) mod entries;
#[cfg(feature = "rocksdb")]
pub(crate) mod rocks;
