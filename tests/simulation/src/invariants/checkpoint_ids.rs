//! Each checkpoint id is reserved first and used by only one leadership. Completed ids strictly increase. A checkpoint
//! completes only if the scheduled attempts acknowledged it and none has been replaced since.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::Response;
use tidemill_model::id::{CheckpointId, JobId, LeaderEpoch};
use tidemill_model::protocol::TaskManagerCommand;

use super::milestone::CheckpointHistoryChange;
use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("checkpoint {checkpoint} of job {job} was triggered, and ids up to {reserved} are reserved")]
    NotReserved { job: JobId, checkpoint: CheckpointId, reserved: CheckpointId },
    #[error("checkpoint {checkpoint} of job {job} was triggered under epoch {first} and under epoch {second}")]
    UsedTwice { job: JobId, checkpoint: CheckpointId, first: LeaderEpoch, second: LeaderEpoch },
    #[error("checkpoint {checkpoint} of job {job} was completed after {before}")]
    WentBack { job: JobId, checkpoint: CheckpointId, before: CheckpointId },
    #[error("checkpoint {checkpoint} of job {job} was completed after a failover that voided ids up to {void}")]
    Superseded {
        job: JobId,
        checkpoint: CheckpointId,
        /// The highest reserved id when attempts were replaced.
        void: CheckpointId,
    },
    #[error("checkpoint {checkpoint} of job {job} was completed by attempts that are not scheduled")]
    OtherAttempts { job: JobId, checkpoint: CheckpointId },
}

/// The epoch that used each id, and each job's highest completed and void ids.
#[derive(Debug, Default)]
pub(crate) struct CheckpointIdInvariant {
    used: BTreeMap<(JobId, CheckpointId), LeaderEpoch>,
    completed: BTreeMap<JobId, CheckpointId>,
    void: BTreeMap<JobId, CheckpointId>,
}

impl CheckpointIdInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Sent { epoch, command: TaskManagerCommand::Checkpoint(command), state, .. } = fact else {
            return Ok(());
        };
        let Some(attempt) = command.attempts.first().filter(|_| command.action.snapshot().is_some()) else {
            return Ok(());
        };
        let job = attempt.job;
        let checkpoint = command.checkpoint;
        let first = *self.used.entry((job, checkpoint)).or_insert(*epoch);
        if first != *epoch {
            return Err(Violation::UsedTwice { job, checkpoint, first, second: *epoch });
        }
        let reserved = state.jobs.get(&job).map(|job| job.checkpoints.reserved).unwrap_or_default();
        if checkpoint > reserved {
            return Err(Violation::NotReserved { job, checkpoint, reserved });
        }
        Ok(())
    }

    /// Called once per entry, when the first replica applies it.
    pub(super) fn decided(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Applied { command, response: Response::Done, before, .. } = fact else { return Ok(()) };
        let Some(job) = command.body.job() else { return Ok(()) };
        let Some(state) = before.jobs.get(&job) else { return Ok(()) };
        let (checkpoint, attempts) = match CheckpointHistoryChange::of(&command.body, state) {
            Some(CheckpointHistoryChange::Completed(checkpoint, attempts)) => (checkpoint, attempts),
            Some(CheckpointHistoryChange::Replaced) => {
                self.void.insert(job, state.checkpoints.reserved);
                return Ok(());
            }
            None => return Ok(()),
        };
        if let Some(before) = self.completed.insert(job, checkpoint)
            && before >= checkpoint
        {
            return Err(Violation::WentBack { job, checkpoint, before });
        }
        if let Some(&void) = self.void.get(&job)
            && checkpoint <= void
        {
            return Err(Violation::Superseded { job, checkpoint, void });
        }
        let scheduled = state.schedule.iter().flat_map(|schedule| &schedule.attempts);
        let scheduled = scheduled.map(|(vertex, scheduled)| (vertex, &scheduled.attempt));
        if attempts.is_some_and(|attempts| !scheduled.eq(attempts)) {
            return Err(Violation::OtherAttempts { job, checkpoint });
        }
        Ok(())
    }
}
