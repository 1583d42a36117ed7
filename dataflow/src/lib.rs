//! What runs inside a Tidemill job: records, fused operators, tasks and their exchange, sources and sinks.
//!
//! A chain of operators is one typed value ([`pipe::Pipe`]) that is fused, for each sub-task, into one push-based
//! loop ([`push::Push`]); dynamic dispatch happens once per batch, at a chain's border.

#![deny(missing_docs)]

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
pub mod pipe;
mod plan;
pub mod push;
pub mod record;
mod record_text;
pub mod runtime;
pub mod state;
mod user_error;
