//! Persist, then act: nothing is deployed, acknowledged, committed, dropped or released before the decision is applied.

use std::collections::BTreeSet;

use tidemill_coordinator::engine::replicated::{ClusterState, CommandBody, JobState, Response};
use tidemill_model::checkpoint::{CheckpointAction, CheckpointCommand};
use tidemill_model::execution::Finalization;
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, JobId, TaskManagerId};
use tidemill_model::job::JobStatus;
use tidemill_model::protocol::TaskManagerCommand;

use super::milestone::new_schedule;
use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("attempt {attempt} was deployed on {task_manager}, and is not in the schedule")]
    Deployed { attempt: ExecutionAttemptId, task_manager: TaskManagerId },
    #[error("the end of attempt {attempt} was acknowledged to {task_manager}, and is not replicated")]
    Acknowledged { attempt: ExecutionAttemptId, task_manager: TaskManagerId },
    #[error("{finalization} was asked for job {job} in status {status}")]
    Finalized { job: JobId, finalization: String, status: String },
    #[error("job {job} was released on {task_manager}, where attempts of it are scheduled and have not ended")]
    Released { job: JobId, task_manager: TaskManagerId },
    #[error("sinks of job {job} were told that checkpoint {checkpoint} is complete, and it is not")]
    Notified { job: JobId, checkpoint: CheckpointId },
    #[error("attempt {attempt} was cancelled in status {status}")]
    Canceled { attempt: ExecutionAttemptId, status: String },
}

/// Checks a leader's commands against its replica's applied state.
#[derive(Debug, Default)]
pub(super) struct PersistBeforeActInvariant {
    deployed: BTreeSet<(TaskManagerId, ExecutionAttemptId)>,
    /// Placements from all applied schedules.
    scheduled: BTreeSet<(TaskManagerId, ExecutionAttemptId)>,
    /// Attempts whose terminal state has been applied.
    ended: BTreeSet<ExecutionAttemptId>,
}

impl PersistBeforeActInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if let ObservedEvent::Applied { command, response: Response::Done, .. } = fact {
            self.applied(&command.body);
        }
        let ObservedEvent::Sent { task_manager, command, state, .. } = fact else { return Ok(()) };
        let task_manager = *task_manager;
        match command {
            TaskManagerCommand::Welcome
            | TaskManagerCommand::HeartbeatAnswer { .. }
            | TaskManagerCommand::ReportJob { .. }
            | TaskManagerCommand::Prepare(_)
            | TaskManagerCommand::Preload(_)
            | TaskManagerCommand::Mirror(_)
            | TaskManagerCommand::Watermarks(_)
            | TaskManagerCommand::Dismiss { .. } => Ok(()),
            TaskManagerCommand::Checkpoint(command) => notified(command, state),
            TaskManagerCommand::Deploy { deployment, .. } => {
                self.deployed.extend(deployment.start.iter().map(|attempt| (task_manager, *attempt)));
                self.deployed(task_manager, &deployment.start, state)
            }
            TaskManagerCommand::Acknowledge { attempts } => self.acknowledged(task_manager, attempts, state),
            TaskManagerCommand::Finalize { spec, finalization } => finalized(spec.id, finalization, state),
            TaskManagerCommand::Release { job } => self.released(task_manager, *job, state),
            TaskManagerCommand::Cancel { attempts } => canceled(attempts, state),
        }
    }

    fn applied(&mut self, body: &CommandBody) {
        if let CommandBody::RecordTerminal { ended, .. } = body {
            self.ended.extend(ended.iter().map(|(attempt, _)| *attempt));
        }
        if let Some((job, schedule)) = new_schedule(body) {
            let scheduled = schedule.attempt_ids(job);
            self.scheduled.extend(scheduled.map(|(attempt, slot)| (slot.task_manager, attempt)));
        }
    }

    /// Requires that the leader's replica has applied the attempts' schedule. A late deployment of replaced attempts is
    /// allowed, because their cancellation follows it.
    fn deployed(
        &self,
        task_manager: TaskManagerId,
        attempts: &[ExecutionAttemptId],
        state: &ClusterState,
    ) -> Result<(), Violation> {
        let decided = |attempt: &&ExecutionAttemptId| {
            let Some(job) = state.jobs.get(&attempt.job) else { return false };
            let past = job.last_attempt >= Some(attempt.attempt) && self.scheduled.contains(&(task_manager, **attempt));
            // A stopping job keeps its schedule, and earlier deployments may still be in flight.
            wants(job, attempt) || past
        };
        match attempts.iter().find(|attempt| !decided(attempt)) {
            Some(attempt) => Err(Violation::Deployed { attempt: *attempt, task_manager }),
            None => Ok(()),
        }
    }

    /// Requires that a scheduled attempt's terminal state is replicated before it is acknowledged.
    fn acknowledged(
        &self,
        task_manager: TaskManagerId,
        attempts: &[ExecutionAttemptId],
        state: &ClusterState,
    ) -> Result<(), Violation> {
        let wanted = |attempt: &ExecutionAttemptId| state.jobs.get(&attempt.job).is_some_and(|job| wants(job, attempt));
        match attempts.iter().find(|attempt| wanted(attempt) && !self.ended.contains(attempt)) {
            Some(attempt) => Err(Violation::Acknowledged { attempt: *attempt, task_manager }),
            None => Ok(()),
        }
    }

    /// Forbids releasing live attempts. A release sent before new attempts are deployed refers to the old attempts.
    fn released(&self, task_manager: TaskManagerId, job: JobId, state: &ClusterState) -> Result<(), Violation> {
        let Some(state) = state.jobs.get(&job) else { return Ok(()) };
        let attempts = state.schedule.iter().flat_map(|schedule| schedule.attempt_ids(job));
        let live = attempts.into_iter().any(|(attempt, _)| {
            self.deployed.contains(&(task_manager, attempt)) && !state.terminal.contains_key(&attempt.vertex)
        });
        if live && state.status == JobStatus::Running {
            return Err(Violation::Released { job, task_manager });
        }
        Ok(())
    }
}

fn wants(job: &JobState, attempt: &ExecutionAttemptId) -> bool {
    job.schedule.as_ref().is_some_and(|schedule| schedule.wants(attempt))
}

/// Requires that a notified checkpoint is complete, because sinks commit on notification.
fn notified(command: &CheckpointCommand, state: &ClusterState) -> Result<(), Violation> {
    let Some(attempt) = command.attempts.first().filter(|_| command.action == CheckpointAction::NotifyComplete) else {
        return Ok(());
    };
    let Some(job) = state.jobs.get(&attempt.job) else { return Ok(()) };
    // A newer checkpoint may have subsumed the notified one.
    if job.status.is_terminal() || job.checkpoints.latest() >= Some(command.checkpoint) {
        return Ok(());
    }
    Err(Violation::Notified { job: attempt.job, checkpoint: command.checkpoint })
}

fn finalized(job: JobId, finalization: &Finalization, state: &ClusterState) -> Result<(), Violation> {
    let Some(status) = state.jobs.get(&job).map(|job| &job.status) else { return Ok(()) };
    let wanted = match finalization {
        Finalization::Commit { .. } => matches!(status, JobStatus::Committing | JobStatus::Finished(_)),
        Finalization::Abort { .. } => {
            matches!(status, JobStatus::Cancelling | JobStatus::Failing(_) | JobStatus::Canceled | JobStatus::Failed(_))
        }
    };
    if wanted {
        return Ok(());
    }
    Err(Violation::Finalized { job, finalization: finalization.to_string(), status: status.name().to_owned() })
}

fn canceled(attempts: &[ExecutionAttemptId], state: &ClusterState) -> Result<(), Violation> {
    for attempt in attempts {
        let Some(job) = state.jobs.get(&attempt.job) else { continue };
        if wants(job, attempt) && job.status == JobStatus::Running {
            return Err(Violation::Canceled { attempt: *attempt, status: job.status.name().to_owned() });
        }
    }
    Ok(())
}
