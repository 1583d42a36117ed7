//! A generation: a job's local attempts with the same attempt number, and their executor.

mod finalization;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidemill_model::checkpoint::{CheckpointAction, SubtaskState};
use tidemill_model::execution::{
    AttemptReport, CollectedPart, ExecutionState, Failure, Finalization, JobDeployment, Schedule, TerminalState,
};
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionAttemptId, ExecutionVertexId, JobId, TaskManagerId};
use tidemill_model::job::JobSpec;
use tidemill_model::protocol::{
    CollectedRecords, ExecutorCommand, PreparationOutcome, PreparationReport, Progress, TaskManagerMessage,
};
use tidemill_model::time::Instant;

pub(crate) use self::finalization::FinalizationOutcome;
use self::finalization::FinalizationState;
use super::action::Action;
use super::executor_lifecycle::{ExecutorGenerationId, ExecutorId, ExecutorPhase};
use super::hosted_attempt::{AttemptState, HostedAttempt};
use super::memory_limit::MemoryLimit;
use super::outbox::Outbox;

/// The purpose of a generation that has no attempts yet.
#[derive(Debug)]
pub(crate) struct Standby {
    pub(crate) serial: u64,
    /// `None` if the executor only plans.
    pub(crate) schedule: Option<Schedule>,
    /// The time limit if the executor plans a new job; otherwise `None`.
    pub(crate) new_job_timeout: Option<Duration>,
    /// The memory that its state is expected to take.
    pub(crate) memory_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct ExecutorGeneration {
    pub(crate) spec: Arc<JobSpec>,
    pub(crate) attempt: AttemptNumber,
    pub(crate) phase: ExecutorPhase,
    pub(crate) progress: Progress,
    /// `None` once the generation is deployed.
    pub(crate) standby: Option<Standby>,
    /// The attempts that may be slowed or held for their successor.
    pub(crate) held: Vec<ExecutionAttemptId>,
    /// `None`: unlimited.
    pub(crate) memory_limit: Option<MemoryLimit>,
    /// When the last executor was started.
    started: Instant,
    /// Invariant: `phase` is not `Exited` while any attempt is live.
    attempts: BTreeMap<ExecutionVertexId, HostedAttempt>,
    /// Deployment to send once the executor is ready; `start` lists the unsent attempts.
    deployment: Option<JobDeployment>,
    finalization: Option<FinalizationState>,
    /// A mirror's newest order, until its executor is ready.
    copy_order: Option<ExecutorCommand>,
    /// Acknowledgements of checkpoints that no leader has completed or aborted yet.
    pub(super) acknowledged: BTreeMap<(ExecutionVertexId, CheckpointId), SubtaskState>,
    /// Each attempt's newest trigger, until it is answered or its checkpoint ends. An executor may give up older ones.
    pub(super) triggers: BTreeMap<ExecutionVertexId, (CheckpointId, CheckpointAction)>,
    /// The newest aborted checkpoint. The executor no longer builds on it, so no later leader may complete it.
    pub(super) aborted: Option<CheckpointId>,
}

impl ExecutorGeneration {
    pub(crate) fn new(spec: Arc<JobSpec>, attempt: AttemptNumber) -> Self {
        Self {
            spec,
            attempt,
            phase: ExecutorPhase::Exited,
            progress: Progress::default(),
            standby: None,
            held: Vec::new(),
            memory_limit: None,
            started: Instant::default(),
            attempts: BTreeMap::new(),
            deployment: None,
            finalization: None,
            copy_order: None,
            acknowledged: BTreeMap::new(),
            triggers: BTreeMap::new(),
            aborted: None,
        }
    }

    pub(crate) fn name(&self) -> ExecutorGenerationId {
        ExecutorGenerationId { job: self.job(), attempt: self.attempt }
    }

    pub(crate) fn job(&self) -> JobId {
        self.spec.id
    }

    pub(super) fn id(&self, vertex: ExecutionVertexId) -> ExecutionAttemptId {
        ExecutionAttemptId { job: self.job(), vertex, attempt: self.attempt }
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.attempt == AttemptNumber::MIRROR
    }

    /// Returns whether this is neither a mirror nor a standby.
    pub(crate) fn has_attempts(&self) -> bool {
        self.standby.is_none() && !self.is_mirror()
    }

    pub(crate) fn order_copies(&mut self, order: ExecutorCommand, outbox: &mut Outbox) {
        self.copy_order = Some(order);
        self.flush(outbox);
    }

    pub(crate) fn needs_executor(&self) -> bool {
        let unfinished = matches!(self.finalization, Some(FinalizationState::Wanted(_) | FinalizationState::Sent(_)));
        unfinished || self.is_mirror() || self.standby.is_some() || self.attempts.values().any(HostedAttempt::is_live)
    }

    /// Returns whether this generation can be removed once a newer generation exists to finalize the job.
    pub(crate) fn is_settled(&self) -> bool {
        let settled = |attempt: &HostedAttempt| attempt.state == AttemptState::Acknowledged;
        self.has_attempts() && self.finalization.is_none() && self.attempts.values().all(settled)
    }

    /// Returns whether `id` is a live attempt of this generation.
    pub(super) fn runs(&self, id: &ExecutionAttemptId) -> bool {
        *id == self.id(id.vertex) && self.attempts.get(&id.vertex).is_some_and(HostedAttempt::is_live)
    }

    /// Returns the slots with live attempts.
    pub(crate) fn slots(&self) -> BTreeSet<u32> {
        self.attempts.values().filter(|attempt| attempt.is_live()).map(|attempt| attempt.slot).collect()
    }

    /// Counts the slots whose memory the executor gets.
    pub(crate) fn slot_count(&self, here: TaskManagerId) -> usize {
        let expected = self.standby.iter().flat_map(|standby| &standby.schedule).flat_map(|it| it.attempts.values());
        let mut slots = self.slots();
        slots.extend(expected.filter(|at| at.slot.task_manager == here).map(|at| at.slot.index));
        slots.len()
    }

    pub(crate) fn plans(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| standby.schedule.is_none())
    }

    pub(crate) fn new_job_timeout(&self) -> Option<Duration> {
        self.standby.as_ref()?.new_job_timeout
    }

    /// Does nothing unless the generation is a standby.
    pub(crate) fn report_preparation(&self, outcome: PreparationOutcome, outbox: &mut Outbox) {
        if let Some(Standby { serial, .. }) = self.standby {
            outbox.tell(TaskManagerMessage::Prepared(PreparationReport { job: self.job(), serial, outcome }));
        }
    }

    /// Returns the attempts whose collected records are being stored.
    pub(crate) fn storing(&self) -> Vec<ExecutionAttemptId> {
        let storing = |(&vertex, attempt): (&ExecutionVertexId, &HostedAttempt)| match attempt.state {
            AttemptState::Storing { .. } => Some(self.id(vertex)),
            AttemptState::Live(_)
            | AttemptState::Canceling { .. }
            | AttemptState::Ended(_)
            | AttemptState::Acknowledged => None,
        };
        self.attempts.iter().filter_map(storing).collect()
    }

    /// Reports all attempts except acknowledged ones.
    pub(crate) fn attempt_reports(&self) -> impl Iterator<Item = AttemptReport> + '_ {
        self.attempts.iter().filter_map(|(&vertex, attempt)| {
            attempt.reported().map(|state| AttemptReport { attempt: self.id(vertex), state })
        })
    }

    /// Adds new attempts. Known attempts are only reported again.
    pub(crate) fn deploy(&mut self, deployment: JobDeployment, outbox: &mut Outbox) {
        let mut fresh = Vec::new();
        for &id in &deployment.start {
            let Some(scheduled) = deployment.schedule.attempts.get(&id.vertex) else { continue };
            match self.attempts.get(&id.vertex) {
                Some(known) => {
                    if let Some(state) = known.reported() {
                        outbox.report(id, state);
                    }
                }
                None => {
                    let state = AttemptState::Live(ExecutionState::Deploying);
                    self.attempts.insert(id.vertex, HostedAttempt { slot: scheduled.slot.index, state });
                    outbox.report(id, ExecutionState::Deploying);
                    fresh.push(id);
                }
            }
        }
        if fresh.is_empty() {
            return;
        }
        let waiting = self.deployment.take().map(|waiting| waiting.start).unwrap_or_default();
        let start = waiting.into_iter().chain(fresh).collect();
        self.deployment = Some(JobDeployment { start, ..deployment });
        self.flush(outbox);
    }

    /// Sends the pending deployment, finalization and order if the executor is ready.
    fn flush(&mut self, outbox: &mut Outbox) {
        let Some(executor) = self.phase.ready() else { return };
        if let Some(command) = self.copy_order.take() {
            outbox.push(Action::SendToExecutor { executor, command });
        }
        if let Some(mut deployment) = self.deployment.take() {
            deployment.start.retain(|id| self.attempts.get(&id.vertex).is_some_and(HostedAttempt::is_live));
            if !deployment.start.is_empty() {
                outbox.push(Action::SendToExecutor { executor, command: ExecutorCommand::Deploy(deployment) });
            }
        }
        if let Some(FinalizationState::Wanted(finalization)) = &self.finalization {
            let finalization = finalization.clone();
            let command = ExecutorCommand::Finalize(finalization.clone());
            outbox.push(Action::SendToExecutor { executor, command });
            self.finalization = Some(FinalizationState::Sent(finalization));
        }
    }

    /// Marks the executor as ready after its fingerprint matched.
    pub(crate) fn ready(&mut self, executor: ExecutorId, process_id: u32, outbox: &mut Outbox) {
        self.phase = ExecutorPhase::Ready { executor, process_id };
        self.report_preparation(PreparationOutcome::Ready, outbox);
        self.flush(outbox);
    }

    /// Cancels attempts: through the executor if it is ready, otherwise immediately.
    pub(crate) fn cancel(&mut self, attempts: &[ExecutionAttemptId], deadline: Instant, outbox: &mut Outbox) {
        let ready = self.phase.ready();
        let mut told = Vec::new();
        for &id in attempts {
            let Some(attempt) = self.attempts.get_mut(&id.vertex) else {
                outbox.report(id, ExecutionState::Terminal(TerminalState::Canceled));
                continue;
            };
            match &attempt.state {
                AttemptState::Live(_) if ready.is_some() => {
                    attempt.state = AttemptState::Canceling { deadline };
                    told.push(id);
                }
                AttemptState::Live(_) => attempt.state = AttemptState::Ended(TerminalState::Canceled),
                AttemptState::Storing { .. } => {
                    outbox.push(Action::AbandonCollected { attempt: id });
                    attempt.state = AttemptState::Ended(TerminalState::Canceled);
                }
                // Keep the first deadline, or repeated cancellations could postpone it forever.
                AttemptState::Canceling { .. } => told.push(id),
                AttemptState::Ended(_) | AttemptState::Acknowledged => {}
            }
            if let Some(state) = attempt.reported() {
                outbox.report(id, state);
            }
        }
        if let Some(executor) = ready.filter(|_| !told.is_empty()) {
            outbox.push(Action::SendToExecutor { executor, command: ExecutorCommand::Cancel(told) });
        }
    }

    pub(crate) fn cancellation_overdue(&self, now: Instant) -> bool {
        self.attempts.values().any(|attempt| match attempt.state {
            AttemptState::Canceling { deadline } => deadline <= now,
            AttemptState::Live(_)
            | AttemptState::Storing { .. }
            | AttemptState::Ended(_)
            | AttemptState::Acknowledged => false,
        })
    }

    pub(crate) fn starting(&mut self, executor: ExecutorId, now: Instant) {
        self.phase = ExecutorPhase::Starting { executor };
        self.started = now;
    }

    /// Returns whether the executor has not become ready within `limit`.
    pub(crate) fn start_overdue(&self, now: Instant, limit: Duration) -> bool {
        self.phase.executor().is_some() && self.phase.ready().is_none() && self.started + limit <= now
    }

    /// Returns whether an abort waits for its executor, and so holds up the job's end.
    pub(crate) fn removal_waits(&self) -> bool {
        matches!(self.finalization, Some(FinalizationState::Wanted(Finalization::Abort { .. })))
    }

    /// Discards a terminal state that the leader has replicated.
    pub(crate) fn acknowledge(&mut self, id: &ExecutionAttemptId) {
        if let Some(attempt) = self.attempts.get_mut(&id.vertex)
            && matches!(attempt.state, AttemptState::Ended(_))
        {
            attempt.state = AttemptState::Acknowledged;
        }
    }

    /// Discards unacknowledged terminal states. Only a mutant calls this.
    pub(crate) fn forget_ended(&mut self) {
        for attempt in self.attempts.values_mut().filter(|attempt| matches!(attempt.state, AttemptState::Ended(_))) {
            attempt.state = AttemptState::Acknowledged;
        }
    }

    /// Applies a state change that the executor reported.
    pub(crate) fn attempt_changed(
        &mut self,
        report: AttemptReport,
        collected: Vec<CollectedRecords>,
        outbox: &mut Outbox,
    ) {
        let AttemptReport { attempt: id, state } = report;
        if id != self.id(id.vertex) {
            return;
        }
        let Some(attempt) = self.attempts.get_mut(&id.vertex).filter(|attempt| attempt.is_live()) else { return };
        match state {
            ExecutionState::Terminal(TerminalState::Finished { accumulators, collected: stored, state }) => {
                if collected.is_empty() {
                    let terminal = TerminalState::Finished { accumulators, collected: stored, state };
                    attempt.state = AttemptState::Ended(terminal);
                } else {
                    attempt.state = AttemptState::Storing { accumulators, state };
                    Self::store(id, collected, outbox);
                    return;
                }
            }
            ExecutionState::Terminal(terminal) => attempt.state = AttemptState::Ended(terminal),
            ExecutionState::Initializing | ExecutionState::Running => {
                let new = AttemptState::Live(state);
                if matches!(attempt.state, AttemptState::Canceling { .. }) || attempt.state == new {
                    return;
                }
                attempt.state = new;
            }
            // Only the agent and the leader set these states.
            ExecutionState::Created
            | ExecutionState::Scheduled
            | ExecutionState::Deploying
            | ExecutionState::Canceling
            | ExecutionState::Reconciling => return,
        }
        if let Some(state) = attempt.reported() {
            outbox.report(id, state);
        }
    }

    fn store(attempt: ExecutionAttemptId, collected: Vec<CollectedRecords>, outbox: &mut Outbox) {
        outbox.push(Action::StoreCollected { attempt, collected });
    }

    /// Reports an attempt as finished once its collected records are stored.
    pub(crate) fn collected_stored(&mut self, id: ExecutionAttemptId, parts: Vec<CollectedPart>, outbox: &mut Outbox) {
        let Some(attempt) = self.attempts.get_mut(&id.vertex) else { return };
        if let AttemptState::Storing { accumulators, state } = &mut attempt.state {
            let accumulators = std::mem::take(accumulators);
            let state = std::mem::take(state);
            let terminal = TerminalState::Finished { accumulators, collected: parts, state };
            attempt.state = AttemptState::Ended(terminal.clone());
            outbox.report(id, ExecutionState::Terminal(terminal));
        }
    }

    /// Fails an attempt whose collected records were refused.
    pub(crate) fn collected_refused(&mut self, id: ExecutionAttemptId, failure: Failure, outbox: &mut Outbox) {
        let Some(attempt) = self.attempts.get_mut(&id.vertex) else { return };
        if matches!(attempt.state, AttemptState::Storing { .. }) {
            let terminal = TerminalState::Failed(Failure { vertex: Some(id.vertex), ..failure });
            attempt.state = AttemptState::Ended(terminal.clone());
            outbox.report(id, ExecutionState::Terminal(terminal));
        }
    }

    /// Handles the loss of the executor. Cancelling attempts become cancelled; other live attempts and a pending
    /// finalization fail.
    pub(crate) fn executor_gone(&mut self, failure: &Failure, outbox: &mut Outbox) {
        self.phase = ExecutorPhase::Exited;
        self.deployment = None;
        self.report_preparation(PreparationOutcome::Failed(failure.clone()), outbox);
        let job = self.job();
        let number = self.attempt;
        for (&vertex, attempt) in self.attempts.iter_mut().filter(|(_, attempt)| attempt.is_live()) {
            let terminal = match attempt.state {
                AttemptState::Canceling { .. } => TerminalState::Canceled,
                AttemptState::Live(_)
                | AttemptState::Storing { .. }
                | AttemptState::Ended(_)
                | AttemptState::Acknowledged => TerminalState::Failed(failure.clone()),
            };
            attempt.state = AttemptState::Ended(terminal.clone());
            let id = ExecutionAttemptId { job, vertex, attempt: number };
            outbox.report(id, ExecutionState::Terminal(terminal));
        }
        if let Some(FinalizationState::Wanted(finalization) | FinalizationState::Sent(finalization)) =
            &self.finalization
        {
            self.settle(finalization.clone(), Some(failure.clone()), outbox);
        }
    }

    /// Panics when an invariant is broken.
    pub(crate) fn check_invariants(&self) {
        let live = self.attempts.values().any(HostedAttempt::is_live);
        assert!(!live || self.phase != ExecutorPhase::Exited, "{}: live attempts without an executor", self.name());
        let sent = matches!(self.finalization, Some(FinalizationState::Sent(_)));
        assert!(!sent || self.phase.ready().is_some(), "{}: finalization sent to no executor", self.name());
    }
}
