//! The leader's view of a task manager's session and reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tidemill_model::checkpoint::{CheckpointCommand, CheckpointReport};
use tidemill_model::execution::AttemptReport;
use tidemill_model::id::TaskManagerId;
use tidemill_model::protocol::FinalizationReport;
use tidemill_model::zone::Zone;

/// One connection of a task manager to this leader; a reconnected task manager has a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The part of a task manager's report that concerns one job.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobReport {
    pub attempts: Vec<AttemptReport>,
    /// Outcome of a finalization on this task manager, if one has ended.
    pub finalized: Option<FinalizationReport>,
    /// Acknowledged checkpoints whose outcome no leader has announced.
    pub checkpoints: Vec<CheckpointReport>,
    /// Triggers that attempts have received, and have not answered yet.
    pub triggers: Vec<CheckpointCommand>,
    pub zone: Zone,
}

/// A job's task managers whose subtasks all have current copies, each with the task managers of those copies.
pub type CopyHosts = BTreeMap<TaskManagerId, BTreeSet<TaskManagerId>>;

/// How long a task manager has left the leader's pings unanswered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Silence {
    /// For half of `heartbeat.suspicion-timeout`, or longer with an excuse. No job moves to its copies there.
    Late,
    Suspected,
}
