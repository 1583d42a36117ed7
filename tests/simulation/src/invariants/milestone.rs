//! Classifies log entries by their effect on a job's checkpoints and schedule.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::{CommandBody, JobState, ReshapeCommand};
use tidemill_model::execution::Schedule;
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId, JobId};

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
    pub(super) fn of(body: &'a CommandBody, before: &JobState) -> Option<Self> {
        match body {
            CommandBody::CompleteCheckpoint { id, attempts, .. } => Some(Self::Completed(*id, Some(attempts))),
            CommandBody::StartCommitting { checkpoint: Some(id), .. } => Some(Self::Completed(*id, None)),
            CommandBody::FailOver { .. } | CommandBody::Relocate { .. } => Some(Self::Replaced),
            CommandBody::Reshape { command: ReshapeCommand::HandOver { .. }, .. } => Some(Self::Replaced),
            CommandBody::Reshape { command: ReshapeCommand::Abandon { number, .. }, .. } => {
                // Any other reshape than the pending one is an upgrade on trial.
                let pending = before.reshaping.pending.as_ref().filter(|pending| pending.number == *number);
                let rolls_back = pending.is_none_or(|pending| pending.switch.is_some() && pending.request.is_some());
                rolls_back.then_some(Self::Replaced)
            }
            _ => None,
        }
    }
}

/// Returns the attempts that a command schedules, if any.
#[expect(clippy::wildcard_enum_match_arm, reason = "few commands schedule attempts")]
pub(super) fn new_schedule(body: &CommandBody) -> Option<(JobId, &Schedule)> {
    match body {
        CommandBody::RecordSchedule { job, schedule }
        | CommandBody::Reshape { job, command: ReshapeCommand::HandOver { schedule: Some(schedule), .. } } => {
            Some((*job, schedule))
        }
        _ => None,
    }
}
