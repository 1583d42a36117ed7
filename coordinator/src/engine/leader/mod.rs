//! The engines that only the leader runs. Each takeover rebuilds them from the replicated state and task manager
//! reports.

mod checkpoint_coordinator;
mod job_master;
mod leader_clock;
mod message;
mod placement;
mod resource_manager;
mod slot_pool;
mod succession;

pub use checkpoint_coordinator::{CheckpointActivity, SavepointLease};
pub use job_master::{
    AttemptObservation, CheckpointNote, JobMaster, JobMasterAction, JobMasterEvent, JobMasterSettings, Marks,
    StorageAnswer,
};
pub use leader_clock::LeaderClock;
pub use message::{JobReport, SessionId};
#[cfg(test)]
pub(crate) use placement::place;
pub use resource_manager::{
    DetectorSettings, ResourceManager, ResourceManagerAction, ResourceManagerEvent, TaskManagerObservation,
};
pub use slot_pool::{Grant, SlotPlacement, SlotPool, SlotRequestId};
pub use succession::{PanicResponse, calls_for_master};
