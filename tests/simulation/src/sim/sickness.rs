//! Faults of machines that keep running and answering.

use std::fmt;

use tidemill_model::health::CheckSubject;
use tidemill_model::id::JobId;
use tidemill_model::job::JobSpec;

use super::clock::{SECOND, Time};
use super::network::Process;

/// Duration of each access to slow storage. It exceeds `health.check-timeout`.
pub(crate) const SLOW_ACCESS: Time = 5 * SECOND;

/// Where two faults meet, the later variant prevails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StorageFault {
    Slow,
    ReadOnly,
    /// The mount is gone, so writes go to a folder that no other machine sees.
    Empty,
    /// No access returns, and a waiting process cannot be killed.
    Hanging,
}

/// A lasting fault, with the role of the machine that it hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sickness {
    Leader(StorageFault),
    Follower(StorageFault),
    Worker(StorageFault),
    Everywhere(StorageFault),
    /// One job's checkpoint folder is read-only on all machines.
    OneFolder,
    WorkerDiskHangs,
    /// One job's sinks always fail on one task manager, which passes its checks.
    OperatorFails,
}

impl Sickness {
    pub(crate) fn all() -> Vec<Self> {
        let faults = [StorageFault::ReadOnly, StorageFault::Empty, StorageFault::Hanging, StorageFault::Slow];
        let roles = [Self::Leader, Self::Follower, Self::Worker, Self::Everywhere];
        let of_storage = roles.into_iter().flat_map(|role| faults.map(role));
        of_storage.chain([Self::OneFolder, Self::WorkerDiskHangs, Self::OperatorFails]).collect()
    }
}

impl fmt::Display for Sickness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (role, fault) = match self {
            Self::Leader(fault) => ("leader", fault),
            Self::Follower(fault) => ("follower", fault),
            Self::Worker(fault) => ("worker", fault),
            Self::Everywhere(fault) => ("all", fault),
            Self::OneFolder => return f.write_str("one-folder-read-only"),
            Self::WorkerDiskHangs => return f.write_str("worker-disk-hangs"),
            Self::OperatorFails => return f.write_str("operator-fails-on-worker"),
        };
        let fault = match fault {
            StorageFault::Slow => "slow",
            StorageFault::ReadOnly => "read-only",
            StorageFault::Empty => "empty",
            StorageFault::Hanging => "hangs",
        };
        write!(f, "{role}-storage-{fault}")
    }
}

/// A sickness whose target has been chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Defect {
    Mount(Process, StorageFault),
    Storage(StorageFault),
    ReadOnlyFolder(CheckSubject),
    HangingDisk(Process),
    Operator { place: usize, job: JobId },
}

impl Defect {
    /// Returns the fault that a machine meets when it accesses `subject`, if any.
    pub(crate) fn fault(&self, machine: Process, subject: &CheckSubject) -> Option<StorageFault> {
        let is_disk = *subject == CheckSubject::Disk;
        match self {
            Self::Mount(sick, fault) => (*sick == machine && !is_disk).then_some(*fault),
            Self::Storage(fault) => (!is_disk).then_some(*fault),
            Self::ReadOnlyFolder(folder) => (folder == subject).then_some(StorageFault::ReadOnly),
            Self::HangingDisk(sick) => (*sick == machine && is_disk).then_some(StorageFault::Hanging),
            Self::Operator { .. } => None,
        }
    }
}

/// Returns `None` for a job without checkpoints.
pub(crate) fn folder_of(spec: &JobSpec) -> Option<CheckSubject> {
    Some(CheckSubject::Folder(spec.settings.checkpointing.as_ref()?.directory.clone()))
}
