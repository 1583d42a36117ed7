//! Routes checkpoint commands to an executor's tasks and writers, and chooses the state to restore.

use std::collections::BTreeSet;

use tidemill_failpoint::FailPoint;
use tidemill_model::checkpoint::{CheckpointAction, CheckpointCommand, CheckpointOutcome, CheckpointReport};
use tidemill_model::execution::{Failure, JobDeployment, Schedule};
use tidemill_model::id::{AttemptNumber, ExecutionAttemptId};
use tidemill_model::job_graph::JobVertex;
use tidemill_model::protocol::ExecutorEvent;

use super::{Executor, checkpoint_failure};
use crate::checkpoint::{
    OpenedSavepoint, PreviousSubtaskSnapshot, RestoreSourceKind, SnapshotWriter, TaskCheckpointHandles, WriterCommand,
};
use crate::task::RestoreSource;

impl Executor {
    /// Chooses the state for a new attempt: the job's checkpoint, or else the savepoint given at submission. Returns
    /// `None` if there is nothing to restore.
    pub(super) fn restore_source(
        &mut self,
        attempt: ExecutionAttemptId,
        vertex: &JobVertex,
        deployment: &JobDeployment,
    ) -> Result<Option<RestoreSource>, Failure> {
        if let Some(restore) = &deployment.restore {
            let Some(checkpointing) = self.checkpointing.as_ref().map_err(Failure::clone)? else { return Ok(None) };
            let Some(state) = restore.states.get(&attempt.vertex).cloned() else { return Ok(None) };
            let subtask = attempt.vertex.subtask.0;
            let parallelism = vertex.parallelism;
            let earlier = vec![PreviousSubtaskSnapshot { subtask, parallelism, state }];
            let machine = deployment.schedule.task_managers.get(&self.task_manager).map(|here| here.name.0.clone());
            let storage = checkpointing.storage.clone().on_machine(machine);
            return Ok(Some(RestoreSource { earlier, storage, origin: RestoreSourceKind::Checkpoint }));
        }
        let Some(restore) = &self.savepoint else { return Ok(None) };
        let source = match &self.savepoint_source {
            Some(source) => source,
            None => {
                let opened = OpenedSavepoint::open(restore).map_err(|error| checkpoint_failure(&error))?;
                self.savepoint_source.insert(opened)
            }
        };
        let earlier = source.of_subtask(vertex, attempt.vertex.subtask).map_err(|error| checkpoint_failure(&error))?;
        Ok(Some(RestoreSource { earlier, storage: source.storage.clone(), origin: RestoreSourceKind::Savepoint }))
    }

    /// Returns a new subtask's checkpoint handles, starting the writer if needed. `None` if checkpointing is disabled.
    pub(super) fn checkpoints(
        &mut self,
        attempt: AttemptNumber,
        schedule: &Schedule,
    ) -> Result<Option<TaskCheckpointHandles>, Failure> {
        let Some(checkpointing) = self.checkpointing.as_ref().map_err(Failure::clone)? else { return Ok(None) };
        let writer = match self.writers.get(&attempt) {
            Some(writer) => writer.clone(),
            None => {
                let process = format!("{}-{attempt}", self.task_manager);
                let subtasks =
                    schedule.attempts.values().filter(|at| at.slot.task_manager == self.task_manager).count();
                let started = SnapshotWriter::start(
                    checkpointing.clone(),
                    process,
                    subtasks,
                    self.events.clone(),
                    self.threads.clone(),
                );
                let writer = started.map_err(|error| checkpoint_failure(&error))?;
                self.writers.insert(attempt, writer.clone());
                writer
            }
        };
        let checkpointing = checkpointing.clone();
        let events = self.events.clone();
        Ok(Some(TaskCheckpointHandles { checkpointing, writer, events }))
    }

    /// Passes a trigger, completion, abort or drain command to its attempts.
    pub fn checkpoint(&mut self, command: &CheckpointCommand) {
        let checkpoint = command.checkpoint;
        if command.action == CheckpointAction::NotifyComplete {
            FailPoint::CheckpointNotify.hit();
        }
        let message = || match command.action {
            CheckpointAction::Trigger(kind) => {
                Some(WriterCommand::Trigger { checkpoint, kind, attempts: command.attempts.clone() })
            }
            CheckpointAction::NotifyComplete => Some(WriterCommand::Completed(checkpoint)),
            CheckpointAction::Abort => Some(WriterCommand::Aborted(checkpoint)),
            CheckpointAction::Drain => None,
        };
        let numbers: BTreeSet<AttemptNumber> = command.attempts.iter().map(|attempt| attempt.attempt).collect();
        // Notify the writer first, so a notified task's next snapshot never builds on an older checkpoint.
        for writer in numbers.iter().filter_map(|number| self.writers.get(number)) {
            message().into_iter().for_each(|message| writer.tell_waiting(message));
        }
        let takes_part = command.action == CheckpointAction::Drain || matches!(self.checkpointing, Ok(Some(_)));
        for attempt in &command.attempts {
            let Some(task) = self.tasks.get(attempt).filter(|_| takes_part) else {
                self.decline(command, *attempt, "the attempt does not run here, or takes no checkpoints");
                continue;
            };
            match command.action {
                CheckpointAction::Trigger(kind) => task.notices.trigger(checkpoint, kind, command.suspends),
                CheckpointAction::NotifyComplete => task.notices.complete(checkpoint),
                CheckpointAction::Abort => task.notices.abort(checkpoint),
                CheckpointAction::Drain => task.notices.drain(),
            }
            task.waker.wake();
        }
    }

    fn decline(&self, command: &CheckpointCommand, attempt: ExecutionAttemptId, reason: &str) {
        if matches!(command.action, CheckpointAction::Trigger(_)) {
            let checkpoint = command.checkpoint;
            let outcome = CheckpointOutcome::Declined(reason.to_owned());
            // Sending fails only while the executor is being dropped.
            let _ = self.events.send(ExecutorEvent::Checkpoint(CheckpointReport { attempt, checkpoint, outcome }));
        }
    }
}
