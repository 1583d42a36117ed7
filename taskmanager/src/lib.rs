//! The task manager: an agent that offers slots to the leader and owns the executor processes of the jobs it hosts.
//!
//! Architecture invariant: no user code runs in the agent's process, and [`engine`] makes all decisions.

pub mod engine;
mod program;
pub mod runtime;

pub use program::main;
