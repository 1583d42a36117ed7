//! The data plane of a Tidemill job: records, fused operators, tasks, exchanges, sources and sinks.
//!
//! An operator chain is one typed value ([`pipe::Pipe`]). Each subtask fuses it into one push-based loop
//! ([`push::Push`]). Dynamic dispatch happens once per batch, at the chain's boundary.

#![deny(missing_docs)]

pub mod boxed;
mod codec;
mod ending;
pub mod engine;
mod erased;
pub mod flow;
pub mod format;
pub mod function;
pub mod harness;
mod id;
pub mod key_selector;
#[cfg(test)]
mod known_bug;
pub mod operator;
mod operator_name;
pub mod pipe;
mod plan;
pub mod push;
pub mod record;
pub mod record_text;
pub mod runtime;
pub mod state;
mod user_error;
