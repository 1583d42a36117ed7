//! Applies the commands that concern a job's checkpoints.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_model::checkpoint::{CheckpointKind, ExternalizedRetention, RestoreFrom, SubtaskState};
use tidemill_model::execution::{FailureKind, TerminalState};
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId};
use tidemill_model::job::{JobStatus, StopMode};
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::savepoint::{EndRecord, Ending};
use tidemill_model::time::Timestamp;

use super::JobState;
use crate::engine::replicated::checkpoints::{CheckpointCompletion, Garbage};
use crate::engine::replicated::command::{CommandBody, Response};

impl JobState {
    pub(super) fn reserve_checkpoints(&mut self, upto: CheckpointId) -> Response {
        if self.status.is_terminal() {
            return self.refused();
        }
        if self.checkpoints.reserve(upto) { Response::Done } else { Response::Superseded }
    }

    /// Completes a checkpoint, unless a participant was replaced or the id is void. A completion proposed before a
    /// failover and applied after it must never be restored.
    pub(super) fn complete_checkpoint(
        &mut self,
        (id, kind): (CheckpointId, CheckpointKind),
        attempts: &BTreeMap<ExecutionVertexId, AttemptNumber>,
        states: &BTreeMap<ExecutionVertexId, SubtaskState>,
        duration: Duration,
        now: Timestamp,
    ) -> Response {
        let Some(settings) = self.spec.settings.checkpointing.as_ref().filter(|_| self.status == JobStatus::Running)
        else {
            return self.refused();
        };
        let scheduled = self.schedule.iter().flat_map(|schedule| &schedule.attempts);
        let current = scheduled.map(|(vertex, scheduled)| (vertex, &scheduled.attempt)).eq(attempts)
            || mutant::active(Mutant::CompletionAfterFailover);
        let whole = self.spec.graph.execution_vertices().all(|vertex| states.contains_key(&vertex));
        if !current || !whole || !self.checkpoints.completable(id) {
            return Response::Superseded;
        }
        let retained = settings.retained;
        self.checkpoints.complete(CheckpointCompletion { id, kind, states: states.clone(), duration, retained }, now);
        self.confirm_shape(now);
        // One entry completes the savepoint and starts cancelling, so no failover can restore the savepoint in between.
        if kind == CheckpointKind::Savepoint && self.stop == Some(StopMode::Suspend) {
            self.suspended_at = Some(id);
            self.enter(JobStatus::Cancelling, None, now);
        }
        Response::Done
    }

    /// Returns the final snapshots of the finished subtasks.
    pub fn last_states(&self) -> BTreeMap<ExecutionVertexId, SubtaskState> {
        let last = |(&vertex, state): (&ExecutionVertexId, &TerminalState)| match state {
            TerminalState::Finished { state, .. } => Some((vertex, state.clone())),
            TerminalState::Canceled | TerminalState::Failed(_) => None,
        };
        self.terminal.iter().filter_map(last).collect()
    }

    /// Composes the final checkpoint from all subtasks' final snapshots. Returns false if the id cannot be used.
    pub(super) fn complete_final_checkpoint(&mut self, id: CheckpointId, now: Timestamp) -> bool {
        let Some(settings) = &self.spec.settings.checkpointing else { return false };
        if !self.checkpoints.completable(id) {
            return false;
        }
        let kind = CheckpointKind::Periodic;
        let duration = Duration::ZERO;
        let retained = settings.retained;
        let states = self.last_states();
        self.checkpoints.complete(CheckpointCompletion { id, kind, states, duration, retained }, now);
        self.confirm_shape(now);
        self.checkpoints.final_checkpoint = Some(id);
        true
    }

    pub(super) fn record_notified(&mut self, checkpoint: CheckpointId) -> Response {
        self.checkpoints.notified = self.checkpoints.notified.max(checkpoint.min(self.checkpoints.reserved));
        Response::Done
    }

    pub(super) fn record_garbage_deleted(&mut self, garbage: &Garbage) -> Response {
        self.checkpoints.deleted(garbage);
        Response::Done
    }

    /// Tells whether the leader must delete files that tasks write after the job's end. If the job retains a
    /// checkpoint, its folder belongs to the user and such files stay.
    pub fn cleans_up_after_stragglers(&self) -> bool {
        let writes = self.spec.settings.checkpointing.is_some() && self.schedule.is_some();
        let forgets = mutant::active(Mutant::StragglersForgotten);
        writes && !forgets && self.status.is_terminal() && self.checkpoints.completed.is_empty()
    }

    pub(super) fn record_straggler(&mut self) -> Response {
        if self.cleans_up_after_stragglers() {
            self.checkpoints.discard_all();
        }
        Response::Done
    }

    /// Tells whether the retained checkpoints outlive the job. A finished job needs none, and a suspended job needs
    /// them to resume. Other jobs can retain them by configuration.
    fn keeps_checkpoints(&self, end: &JobStatus) -> bool {
        let Some(settings) = &self.spec.settings.checkpointing else { return false };
        let wanted = match settings.externalized {
            ExternalizedRetention::DeleteOnEnd => false,
            ExternalizedRetention::RetainOnEnd => true,
            ExternalizedRetention::RetainOnFailure => matches!(end, JobStatus::Failed(_)),
        };
        // After a failed restore only older checkpoints are usable, and an operator must decide whether to use them.
        let damaged = matches!(end, JobStatus::Failed(cause) if cause.kind == FailureKind::Restore);
        damaged
            || self.is_unpublished()
            || (wanted || self.suspended_at.is_some()) && !matches!(end, JobStatus::Finished(_))
    }

    /// Tells whether the job has ended before its sinks could complete the output of its newest checkpoint.
    pub fn has_left_output(&self) -> bool {
        // Of the commands that end a job, only `EndUnpublished` records a cause with the end.
        let is_unfinalized = self.history.last().is_some_and(|end| end.cause.is_some());
        self.status.is_terminal() && (is_unfinalized || self.is_unpublished())
    }

    /// Returns what the command that ends this job leaves in its folder; `None` if it leaves no checkpoint, and for any
    /// other command.
    pub fn end_record(&self, body: &CommandBody) -> Option<EndRecord> {
        if !matches!(body, CommandBody::EndJob { .. } | CommandBody::EndUnpublished { .. }) {
            return None;
        }
        self.checkpoints.latest()?;
        let mut ended = self.clone();
        ended.apply(body, Timestamp::default());
        let ending = match ended.status {
            JobStatus::Failed(_) => Ending::Failed,
            JobStatus::Canceled if ended.suspended_at.is_some() => Ending::Stopped,
            JobStatus::Canceled => Ending::Canceled,
            JobStatus::Created
            | JobStatus::Running
            | JobStatus::Restarting
            | JobStatus::Cancelling
            | JobStatus::Failing(_)
            | JobStatus::Committing
            | JobStatus::Finished(_) => return None,
        };
        Some(EndRecord { ending, checkpoint: ended.checkpoints.latest()? })
    }

    /// Tells whether staged output outlives a job that ends without finishing. A retained checkpoint refers to staged
    /// files by name, whereas a savepoint contains their content.
    pub fn keeps_staged(&self) -> bool {
        let end = match &self.status {
            JobStatus::Failing(cause) | JobStatus::Failed(cause) => JobStatus::Failed(cause.clone()),
            JobStatus::Created
            | JobStatus::Running
            | JobStatus::Restarting
            | JobStatus::Cancelling
            | JobStatus::Committing
            | JobStatus::Finished(_)
            | JobStatus::Canceled => JobStatus::Canceled,
        };
        let newest = self.checkpoints.completed.values().next_back();
        self.keeps_checkpoints(&end) && newest.is_some_and(|newest| newest.kind == CheckpointKind::Periodic)
    }

    /// Retains or discards the checkpoints when the job ends.
    pub(super) fn drop_checkpoints(&mut self, end: &JobStatus) {
        if self.spec.settings.checkpointing.is_none() {
            return;
        }
        // Even without a completed checkpoint, aborted checkpoints may have left files.
        if self.keeps_checkpoints(end) && self.checkpoints.latest().is_some() {
            self.checkpoints.keep_completed();
        } else if self.schedule.is_some() {
            // A job that was never scheduled has no files.
            self.checkpoints.discard_all();
        }
    }

    /// Tells whether the job failed because its sinks could not commit the final checkpoint. Only that checkpoint holds
    /// the transactions, and a job restored from it commits them.
    pub fn is_unpublished(&self) -> bool {
        matches!(self.status, JobStatus::Failing(_) | JobStatus::Failed(_))
            && self.checkpoints.final_checkpoint.is_some()
    }

    /// Returns the final checkpoint, whose transactions the sinks commit; `None` before all tasks have finished.
    pub fn final_checkpoint(&self) -> Option<RestoreFrom> {
        let checkpoint = self.checkpoints.final_checkpoint?;
        let states = self.checkpoints.completed.get(&checkpoint)?.states.clone();
        Some(RestoreFrom { checkpoint, states })
    }

    /// Returns the newest completed checkpoint. Its prepared transactions must be committed however the job ends.
    pub fn newest_checkpoint(&self) -> Option<RestoreFrom> {
        let (&checkpoint, completed) = self.checkpoints.completed.last_key_value()?;
        Some(RestoreFrom { checkpoint, states: completed.states.clone() })
    }

    /// Returns the state that scheduled subtasks of one attempt number restore; `None`: no checkpoint. They all
    /// restore the same checkpoint (`last-completed`), because none can complete between voiding and replacing an
    /// attempt.
    ///
    /// # Errors
    ///
    /// Returns the checkpoint's id if it is no longer retained. The attempts have since participated in a later
    /// checkpoint. They must not start again from the old checkpoint or from empty state.
    pub fn restore(&self, vertices: &[ExecutionVertexId]) -> Result<Option<RestoreFrom>, CheckpointId> {
        let Some(&checkpoint) = vertices.iter().find_map(|vertex| self.restore_from.get(vertex)) else {
            return Ok(None);
        };
        let completed = self.checkpoints.completed.get(&checkpoint).ok_or(checkpoint)?;
        let state = |&vertex: &ExecutionVertexId| Some((vertex, completed.states.get(&vertex)?.clone()));
        Ok(Some(RestoreFrom { checkpoint, states: vertices.iter().filter_map(state).collect() }))
    }
}
