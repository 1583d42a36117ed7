//! Classifies log entries by their effect on a job's checkpoints.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::CommandBody;
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId};

#[derive(Debug, Clone, Copy)]
pub(super) enum CheckpointHistoryChange<'a> {
    /// These attempts completed a checkpoint. `None` marks the final checkpoint, built from finished tasks' snapshots.
    Completed(CheckpointId, Option<&'a BTreeMap<ExecutionVertexId, AttemptNumber>>),
    /// Attempts were replaced, which voids their pending checkpoints.
    Replaced,
}

impl<'a> CheckpointHistoryChange<'a> {
    /// Returns `None` for a command that is not a milestone.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few commands are milestones")]
    pub(super) fn of(body: &'a CommandBody) -> Option<Self> {
        match body {
            CommandBody::CompleteCheckpoint { id, attempts, .. } => Some(Self::Completed(*id, Some(attempts))),
            CommandBody::StartCommitting { checkpoint: Some(id), .. } => Some(Self::Completed(*id, None)),
            CommandBody::FailOver { .. } | CommandBody::Relocate { .. } => Some(Self::Replaced),
            _ => None,
        }
    }
}
