//! No record passes the barrier at which a job is handed over, unless its task manager was without a leader for 5 s.
//! The successor would repeat such a record, which shows in sinks without transactions.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_coordinator::engine::replicated::{CommandBody, ReshapeCommand, Response};
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, JobId};

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("attempt {attempt} read past checkpoint {checkpoint}, at which its job was handed over")]
pub struct Violation {
    attempt: ExecutionAttemptId,
    checkpoint: CheckpointId,
}

#[derive(Debug, Default)]
pub(super) struct HeldBarrierInvariant {
    passed: BTreeMap<(JobId, CheckpointId), ExecutionAttemptId>,
    handed_over: BTreeSet<(JobId, CheckpointId)>,
}

impl HeldBarrierInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let barrier = if let ObservedEvent::HoldPassed { attempt, checkpoint } = *fact {
            self.passed.insert((attempt.job, checkpoint), attempt);
            (attempt.job, checkpoint)
        } else if let ObservedEvent::Applied { command, response: Response::Done, .. } = fact
            && let CommandBody::Reshape { job, command } = &command.body
            && let ReshapeCommand::HandOver { checkpoint, schedule: Some(_), .. } = command
        {
            self.handed_over.insert((*job, *checkpoint));
            (*job, *checkpoint)
        } else {
            return Ok(());
        };
        match self.passed.get(&barrier).filter(|_| self.handed_over.contains(&barrier)) {
            Some(&attempt) => Err(Violation { attempt, checkpoint: barrier.1 }),
            None => Ok(()),
        }
    }
}
