//! The leader's view of a task manager's session and reports.

use std::fmt;

use tidemill_model::checkpoint::CheckpointReport;
use tidemill_model::execution::AttemptReport;
use tidemill_model::protocol::FinalizationReport;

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
    /// Whether the task manager takes part in hand-overs.
    pub hands_over: bool,
}
