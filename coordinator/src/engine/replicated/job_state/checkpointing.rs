//! The commands about a job's checkpoints.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_model::checkpoint::{
    CheckpointKind, CompletedCheckpoint, ExternalizedRetention, RestoreFrom, SubtaskState,
};
use tidemill_model::execution::{FailureKind, TerminalState};
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId};
use tidemill_model::job::{JobStatus, StopMode};
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::savepoint::Savepoint;
use tidemill_model::time::Timestamp;

use super::JobState;
use crate::engine::replicated::checkpoints::{Completion, Garbage};
use crate::engine::replicated::command::Response;

/// More than a job is started again between a backup and the loss of its cluster.
const ATTEMPTS_SKIPPED: u32 = 1_000_000;

impl JobState {
    pub(super) fn reserve_checkpoints(&mut self, upto: CheckpointId) -> Response {
        if self.status.is_terminal() {
            return self.refused();
        }
        if self.checkpoints.reserve(upto) { Response::Done } else { Response::Superseded }
    }

    /// Refused when an attempt that took part is not the scheduled one, or the id was voided: a completion that was
    /// decided before a failover and applied after it must not become what a later restore uses.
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
        self.checkpoints.complete(Completion { id, kind, states: states.clone(), duration, retained }, now);
        // The same entry completes it and begins the end: no attempt is replaced and goes on from it in between.
        if kind == CheckpointKind::Savepoint && self.stop == Some(StopMode::Suspend) {
            self.suspended_at = Some(id);
            self.enter(JobStatus::Cancelling, None, now);
        }
        Response::Done
    }

    /// What the sub-tasks that have finished left behind.
    #[must_use]
    pub fn last_states(&self) -> BTreeMap<ExecutionVertexId, SubtaskState> {
        let last = |(&vertex, state): (&ExecutionVertexId, &TerminalState)| match state {
            TerminalState::Finished { state, .. } => Some((vertex, state.clone())),
            TerminalState::Canceled | TerminalState::Failed(_) => None,
        };
        self.terminal.iter().filter_map(last).collect()
    }

    /// The final checkpoint of a job whose tasks have all finished consists of what they left behind. False when the id
    /// cannot be used.
    pub(super) fn complete_final_checkpoint(&mut self, id: CheckpointId, now: Timestamp) -> bool {
        let Some(settings) = &self.spec.settings.checkpointing else { return false };
        if !self.checkpoints.completable(id) {
            return false;
        }
        let kind = CheckpointKind::Periodic;
        let duration = Duration::ZERO;
        let retained = settings.retained;
        let states = self.last_states();
        self.checkpoints.complete(Completion { id, kind, states, duration, retained }, now);
        self.checkpoints.final_checkpoint = Some(id);
        true
    }

    /// How many checkpoints it keeps, if it would go on from the newest when its tasks are gone.
    #[must_use]
    pub fn goes_on(&self) -> Option<usize> {
        let runs = matches!(self.status, JobStatus::Created | JobStatus::Running | JobStatus::Restarting);
        let settings = self.spec.settings.checkpointing.as_ref().filter(|_| runs)?;
        Some(usize::try_from(settings.retained.max(1)).unwrap_or(usize::MAX))
    }

    /// Numbers its next attempts beyond all that were made since this state was written: what they left has their numbers.
    pub fn skip_attempts(&mut self) {
        self.last_attempt =
            Some(AttemptNumber(self.last_attempt.unwrap_or_default().0.saturating_add(ATTEMPTS_SKIPPED)));
    }

    /// Goes on from the newest of these checkpoints that lie in its folder, in a cluster that begins anew: every task that ran
    /// is gone. `highest` is the highest id that was ever used there. False when none is newer than what is known here, or
    /// they are of another graph.
    pub fn go_on_from(&mut self, found: &[Savepoint], highest: CheckpointId) -> bool {
        let completed = |savepoint: &Savepoint| {
            let id = savepoint.checkpoint;
            let completed = savepoint.completed;
            let kind = CheckpointKind::Periodic;
            let states = savepoint.states(&self.spec.graph)?;
            Some(CompletedCheckpoint { id, kind, triggered: completed, completed, states })
        };
        let Some(found) = found.iter().map(completed).collect::<Option<Vec<_>>>() else { return false };
        let Some(latest) = found.last().map(|newest| newest.id) else { return false };
        if self.checkpoints.latest() >= Some(latest) {
            return false;
        }
        self.checkpoints.replace(found, highest);
        self.restore_from = self.spec.graph.execution_vertices().map(|vertex| (vertex, latest)).collect();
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

    /// Whether a task that goes on after the job's end may leave files that nobody would look for: those of a job that
    /// keeps a checkpoint stay in its folder, and that is the user's by then.
    #[must_use]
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

    /// Whether the retained checkpoints outlive the job: a finished one needs none, another one may want to keep them, and
    /// a suspended one is gone on from.
    fn keeps_checkpoints(&self, end: &JobStatus) -> bool {
        let Some(settings) = &self.spec.settings.checkpointing else { return false };
        let wanted = match settings.externalized {
            ExternalizedRetention::DeleteOnEnd => false,
            ExternalizedRetention::RetainOnEnd => true,
            ExternalizedRetention::RetainOnFailure => matches!(end, JobStatus::Failed(_)),
        };
        // An older one is all that is left to such a job, and to take it is an operator's decision.
        let damaged = matches!(end, JobStatus::Failed(cause) if cause.kind == FailureKind::Restore);
        damaged
            || self.is_unpublished()
            || (wanted || self.suspended_at.is_some()) && !matches!(end, JobStatus::Finished(_))
    }

    /// Whether staged output outlives a job that is ending, or has ended, without having finished: a checkpoint that does
    /// has the names of its files. A savepoint has their text.
    #[must_use]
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

    /// What becomes of the retained checkpoints at the end.
    pub(super) fn drop_checkpoints(&mut self, end: &JobStatus) {
        if self.spec.settings.checkpointing.is_none() {
            return;
        }
        // Where none was completed, files of those that came to nothing may be left.
        if self.keeps_checkpoints(end) && self.checkpoints.latest().is_some() {
            self.checkpoints.keep_completed();
        } else if self.schedule.is_some() {
            // What never ran has left nothing.
            self.checkpoints.discard_all();
        }
    }

    /// Whether it failed because its sinks could not commit what its final checkpoint has, and nothing else has: a job that
    /// starts from that checkpoint does.
    #[must_use]
    pub fn is_unpublished(&self) -> bool {
        matches!(self.status, JobStatus::Failing(_) | JobStatus::Failed(_))
            && self.checkpoints.final_checkpoint.is_some()
    }

    /// What every sub-task left, when the job has finished its work: its sinks commit the transactions in it.
    #[must_use]
    pub fn final_checkpoint(&self) -> Option<RestoreFrom> {
        let checkpoint = self.checkpoints.final_checkpoint?;
        let states = self.checkpoints.completed.get(&checkpoint)?.states.clone();
        Some(RestoreFrom { checkpoint, states })
    }

    /// The newest completed checkpoint: what its sinks have prepared is to be visible, however the job ends.
    #[must_use]
    pub fn newest_checkpoint(&self) -> Option<RestoreFrom> {
        let (&checkpoint, completed) = self.checkpoints.completed.last_key_value()?;
        Some(RestoreFrom { checkpoint, states: completed.states.clone() })
    }

    /// What scheduled sub-tasks of one attempt number start from; none: from nothing. All of one number start from one
    /// checkpoint (`last-completed`): between the entry that voids an attempt and the one that replaces it, none can
    /// be completed.
    ///
    /// # Errors
    ///
    /// The checkpoint that they started from, when it is retained no longer. They took part in a later one since, so
    /// they must not be started from it again, and least of all from nothing.
    pub fn restore(&self, vertices: &[ExecutionVertexId]) -> Result<Option<RestoreFrom>, CheckpointId> {
        let Some(&checkpoint) = vertices.iter().find_map(|vertex| self.restore_from.get(vertex)) else {
            return Ok(None);
        };
        let completed = self.checkpoints.completed.get(&checkpoint).ok_or(checkpoint)?;
        let state = |&vertex: &ExecutionVertexId| Some((vertex, completed.states.get(&vertex)?.clone()));
        Ok(Some(RestoreFrom { checkpoint, states: vertices.iter().filter_map(state).collect() }))
    }
}
