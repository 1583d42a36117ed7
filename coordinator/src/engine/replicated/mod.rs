//! The state that every replica holds, and the commands that change it in log order.

mod chaos;
mod checkpoints;
mod cluster_state;
mod command;
mod facts;
mod gifts;
mod job_keys;
mod job_records;
mod job_state;
mod name_records;
mod names;
mod operations;
mod packed_checkpoint;
mod patch;
mod programs;
mod record_command;
mod reshaping;
mod security;
mod sharing;
mod stored_facts;
mod upkeep;

pub use chaos::{ChaosAnswer, ChaosCommand, ChaosState};
pub use checkpoints::{Garbage, JobCheckpointState};
pub use cluster_state::{BlobState, ClusterState, Names, Takeover};
pub use command::{Command, CommandBody, Response, TerminalJobStatus};
pub use facts::FACTS_FORMAT;
pub use job_keys::{IdempotencyKey, IdempotencyKeyEntry, IdempotencyKeys};
pub use job_state::{CANCELLED, JobState, NamesAdditions};
pub use name_records::{NameEntry, NameRecord, Version};
pub use names::{NAMES_FORMAT, NameDecision, NameStep, NewestState, NextProgram};
pub use operations::{Operation, OperationCommand, OperationKind, OperationOutcome, Operations};
pub use packed_checkpoint::PackedCheckpoint;
pub use record_command::RecordCommand;
pub use reshaping::{
    CompletedUpgrade, PendingReshape, ReshapeCommand, Reshaping, Successor, Switch, UpgradeTerms, requested_artifact,
};
pub use security::{ClusterKeyChange, EnrolledTaskManager, RequestOrigin, SecurityCommand, SecurityState, User};
pub use sharing::{
    GivenPriority, JobStanding, QuotaTurn, SHARING_FORMAT, SharingCommand, SharingState, SlotAllowance,
    requested_priority,
};
pub use stored_facts::StoredFacts;
pub use upkeep::{BASE_FORMAT, UpkeepCommand, UpkeepState};

#[cfg(test)]
pub(crate) mod tests;
