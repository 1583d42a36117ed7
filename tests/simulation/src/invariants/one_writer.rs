//! Guarantee `one-writer`: a successor opens no source or sink before its hand-over is applied. By then, the predecessor
//! has committed its last checkpoint. Only the program that wrote a job's newest checkpoint finalizes the output.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_coordinator::engine::replicated::{CommandBody, ReshapeCommand, Response};
use tidemill_model::execution::{ExecutionState, TerminalState};
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionAttemptId, JobId};
use tidemill_model::job::JobSpec;
use tidemill_model::protocol::TaskManagerCommand;

use super::NewestReplicaState;
use super::milestone::new_schedule;
use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("attempt {attempt} starts, and no applied entry schedules it with this program and graph")]
    Early { attempt: ExecutionAttemptId },
    #[error("the job was handed over before attempt {attempt} had committed checkpoint {checkpoint}")]
    Uncommitted { attempt: ExecutionAttemptId, checkpoint: CheckpointId },
    #[error("job {job} was finalized by a program that did not write its newest checkpoint")]
    Finalized { job: JobId },
}

#[derive(Debug, Default)]
pub(super) struct SingleWriterInvariant {
    /// The spec under which each attempt number was scheduled.
    specs: BTreeMap<(JobId, AttemptNumber), JobSpec>,
    committed: BTreeSet<(ExecutionAttemptId, CheckpointId)>,
    finished: BTreeSet<ExecutionAttemptId>,
}

impl SingleWriterInvariant {
    #[expect(clippy::wildcard_enum_match_arm, reason = "few facts concern writers")]
    pub(super) fn observe(&mut self, truth: &NewestReplicaState, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        match fact {
            ObservedEvent::Notified { attempt, checkpoint } => {
                self.committed.insert((*attempt, *checkpoint));
            }
            ObservedEvent::Told { attempt, state: ExecutionState::Terminal(TerminalState::Finished { .. }) } => {
                self.finished.insert(*attempt);
            }
            ObservedEvent::TaskStarted { attempt, spec, .. } => return self.starts(*attempt, spec),
            ObservedEvent::Sent { command: TaskManagerCommand::Deploy { spec, deployment }, .. }
                if truth.job(spec.id).is_some_and(|job| !job.reshaping.is_empty()) =>
            {
                return deployment.start.iter().try_for_each(|attempt| self.starts(*attempt, spec));
            }
            ObservedEvent::Finalizing { spec }
                if truth.newest_writer(spec.id).is_some_and(|writer| writer != *spec) =>
            {
                return Err(Violation::Finalized { job: spec.id });
            }
            _ => {}
        }
        Ok(())
    }

    fn starts(&self, attempt: ExecutionAttemptId, spec: &JobSpec) -> Result<(), Violation> {
        if self.specs.get(&(attempt.job, attempt.attempt)) == Some(spec) {
            Ok(())
        } else {
            Err(Violation::Early { attempt })
        }
    }

    /// Called once per entry, when the first replica applies it.
    pub(super) fn decided(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Applied { command, response: Response::Done, before, after, .. } = fact else {
            return Ok(());
        };
        let Some((job, schedule)) = new_schedule(&command.body) else { return Ok(()) };
        for scheduled in schedule.attempts.values() {
            self.specs.entry((job, scheduled.attempt)).or_insert_with(|| after.jobs[&job].spec.clone());
        }
        let CommandBody::Reshape { command: ReshapeCommand::HandOver { checkpoint, .. }, .. } = command.body else {
            return Ok(());
        };
        for (attempt, _) in before.jobs[&job].schedule.iter().flat_map(|schedule| schedule.attempt_ids(job)) {
            if !self.committed.contains(&(attempt, checkpoint)) && !self.finished.contains(&attempt) {
                return Err(Violation::Uncommitted { attempt, checkpoint });
            }
        }
        Ok(())
    }
}
