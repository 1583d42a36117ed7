//! The task manager's decision logic: takes events and the time, and returns actions.
//!
//! Architecture invariant: this module is pure. It uses no clock, socket, file, thread, hash order or wire type.

mod action;
mod action_text;
mod admission;
mod agent;
mod artifact_cache;
mod checkpoints;
mod commands;
mod event;
mod executor_lifecycle;
mod executors;
mod fence;
mod generation;
mod hosted_attempt;
mod hosted_job;
mod kept_logs;
mod memory_limit;
mod mirror;
mod outbox;
mod program_release;
mod standby;

#[cfg(test)]
mod agent_tests;

pub use action::{Action, ExecutorStart};
pub use admission::{Handshake, HandshakeDecision};
pub use agent::{Agent, ExecutorGenerationStatus, Settings};
pub use artifact_cache::CachedArtifact;
pub use event::{Event, ExecutorExit, ExitStatus};
pub use executor_lifecycle::{ExecutorGenerationId, ExecutorId, ExecutorPhase};
pub use fence::{EpochCheckResult, EpochFence};
pub use kept_logs::{LogLimits, RetainedLogFiles};
pub use memory_limit::{MemoryLimit, MemoryLimitOrigin};
