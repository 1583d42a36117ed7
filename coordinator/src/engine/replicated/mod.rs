//! The state that every replica holds, and the commands that change it in log order.

mod chaos;
mod checkpoints;
mod cluster_state;
mod command;
mod job_keys;
mod job_state;
mod operations;
mod security;

pub use chaos::{ChaosAnswer, ChaosCommand, ChaosState};
pub use checkpoints::{Checkpoints, Garbage};
pub use cluster_state::{BlobState, ClusterState, Takeover};
pub use command::{Command, CommandBody, Ending, Response};
pub use job_keys::{JobKey, JobKeys, KeyedJob};
pub use job_state::JobState;
pub use operations::{Operation, OperationCommand, OperationKind, Operations, Outcome};
pub use security::{Enrolled, KeyChange, Origin, SecurityCommand, SecurityState, User};

#[cfg(test)]
mod tests;
