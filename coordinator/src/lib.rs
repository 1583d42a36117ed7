//! Tidemill's coordinator: the control engines, the replicated state machine and their runtime.
//!
//! Without the feature `raft`, this crate has only the pure engines and their actors over a [`ReplicatedLog`]. The
//! embedded cluster needs nothing more. The feature adds openraft over RocksDB and the tonic services.
//!
//! [`ReplicatedLog`]: runtime::replicated_log::ReplicatedLog

pub mod engine;
#[cfg(feature = "raft")]
mod program;
pub mod runtime;

#[cfg(feature = "raft")]
pub use program::main;
