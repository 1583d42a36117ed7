//! A job's replicated state and status transitions.

mod checkpointing;
mod hand_over;
mod panics;
mod resuming;
mod rollback;
mod scaling;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill_model::checkpoint::ExternalizedRetention;
use tidemill_model::execution::{Failure, FailureKind, Schedule, TerminalState};
use tidemill_model::id::{AttemptNumber, BlobId, CheckpointId, ExecutionAttemptId, ExecutionVertexId};
use tidemill_model::job::{HistoryEntry, JobResult, JobSpec, JobStatus, StopMode};
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::restart::{FailureHistory, RestartDecision};
use tidemill_model::status::ReshapePhase;
use tidemill_model::time::Timestamp;

use super::checkpoints::JobCheckpointState;
use super::command::{CommandBody, Response, TerminalJobStatus};
use super::reshaping::{Reshaping, UpgradeTerms};

pub use self::hand_over::CANCELLED;

/// Maximum history length. The first entry (the submission) stays, and the oldest other entries are dropped.
const HISTORY_ENTRIES: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobState {
    pub spec: JobSpec,
    pub submitted: Timestamp,
    pub status: JobStatus,
    /// Status transitions, oldest first.
    pub history: Vec<HistoryEntry>,
    /// Current or last placement of the attempts; `None`: never scheduled.
    pub schedule: Option<Schedule>,
    /// Subtasks without an attempt: not yet scheduled, or about to be restarted. Invariant: each subtask is either
    /// awaiting or scheduled.
    pub awaiting: BTreeSet<ExecutionVertexId>,
    /// Highest attempt number ever used; `None`: no number yet. Invariant: never decreases (`no-zombie`).
    pub last_attempt: Option<AttemptNumber>,
    /// Checkpoint that each subtask's current or next attempt restores. Unlisted subtasks restore no checkpoint.
    pub restore_from: BTreeMap<ExecutionVertexId, CheckpointId>,
    /// Invariant: holds only attempts in `schedule`, and a recorded state never changes.
    pub terminal: BTreeMap<ExecutionVertexId, TerminalState>,
    /// Number of restarts, including partial restarts and relocations.
    pub restarts: u32,
    /// Failures that the restart strategy counts.
    pub failures: FailureHistory,
    /// Delay before awaiting subtasks restart.
    pub pause: Duration,
    /// `None`: never scheduled.
    pub first_scheduled: Option<Timestamp>,
    pub checkpoints: JobCheckpointState,
    /// Stop requested by a client, if any. The job keeps running until the stop is possible.
    pub stop: Option<StopMode>,
    /// Checkpoint at which the job was suspended, if it was. Invariant: the checkpoint is retained.
    pub suspended_at: Option<CheckpointId>,
    /// The codec stores it after the cluster's other state, as format version 6, unless it is empty.
    #[serde(skip)]
    pub reshaping: Reshaping,
    /// The codec stores it last, once format version 11 is recorded. Until then it is empty.
    #[serde(skip)]
    pub panics: PanicStreak,
}

/// A job's latest panics.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PanicStreak {
    /// The restarts that they have caused or joined.
    count: u32,
    last: Timestamp,
    /// The job's counts of restarts and of completed checkpoints after the last panic.
    restarts: u32,
    checkpoints: u64,
}

/// The fields that format version 11 adds to a job, which the codec stores last.
#[derive(Debug, Serialize, Deserialize)]
pub struct NamesAdditions {
    panics: PanicStreak,
    terms: Option<UpgradeTerms>,
    awaits_checkpoint: bool,
}

impl NamesAdditions {
    pub fn of(job: &JobState) -> Self {
        Self {
            panics: job.panics.clone(),
            terms: job.reshaping.pending.as_ref().and_then(|pending| pending.terms.clone()),
            awaits_checkpoint: job.reshaping.last_upgrade.as_ref().is_some_and(|upgrade| upgrade.awaits_checkpoint),
        }
    }

    pub fn restore(self, job: &mut JobState) {
        job.panics = self.panics;
        if let Some(pending) = &mut job.reshaping.pending {
            pending.terms = self.terms;
        }
        if let Some(upgrade) = &mut job.reshaping.last_upgrade {
            upgrade.awaits_checkpoint = self.awaits_checkpoint;
        }
    }
}

impl JobState {
    /// Returns the blobs that hold the job's collected records.
    pub fn results(&self) -> impl Iterator<Item = BlobId> + '_ {
        let parts = self.terminal.values().flat_map(|state| {
            if let TerminalState::Finished { collected, .. } = state { collected.as_slice() } else { &[] }
        });
        parts.map(|part| part.blob)
    }

    /// Returns the programs that the job runs, may return to, or is about to run.
    pub fn artifacts(&self) -> impl Iterator<Item = BlobId> + '_ {
        self.spec.artifact().into_iter().chain(self.reshaping.artifacts())
    }

    pub fn new(spec: JobSpec, now: Timestamp) -> Self {
        let awaiting = spec.graph.execution_vertices().collect();
        let mut state = Self {
            spec,
            submitted: now,
            status: JobStatus::Created,
            history: Vec::new(),
            schedule: None,
            awaiting,
            last_attempt: None,
            restore_from: BTreeMap::new(),
            terminal: BTreeMap::new(),
            restarts: 0,
            failures: FailureHistory::default(),
            pause: Duration::ZERO,
            first_scheduled: None,
            checkpoints: JobCheckpointState::default(),
            stop: None,
            suspended_at: None,
            reshaping: Reshaping::default(),
            panics: PanicStreak::default(),
        };
        state.enter(JobStatus::Created, None, now);
        state
    }

    pub fn next_attempt(&self) -> AttemptNumber {
        self.last_attempt.map_or_else(AttemptNumber::default, AttemptNumber::next)
    }

    pub fn all_finished(&self) -> bool {
        // Comparing counts avoids the scan until the last subtask has ended.
        self.terminal.len() == self.spec.graph.subtask_count()
            && self.terminal.values().all(|state| matches!(state, TerminalState::Finished { .. }))
    }

    /// Returns the job's failure if its program is too old to run; otherwise `None`.
    pub fn old_program_failure(&self) -> Option<&Failure> {
        let (JobStatus::Failing(cause) | JobStatus::Failed(cause)) = &self.status else { return None };
        cause.is_of_old_program().then_some(cause)
    }

    /// Returns true until the job has ended and its garbage is deleted.
    pub fn needs_master(&self) -> bool {
        !self.status.is_terminal() || self.checkpoints.has_garbage()
    }

    /// Applies a command to this job. Deterministic; never fails.
    pub fn apply(&mut self, body: &CommandBody, now: Timestamp) -> Response {
        match body {
            CommandBody::CancelJob { .. } => self.cancel(now),
            CommandBody::StopJob { how, .. } => self.want_stop(*how, now),
            CommandBody::WithdrawStop { cause, .. } => self.withdraw_stop(cause, now),
            CommandBody::Reshape { command, .. } => self.reshape(command, now),
            CommandBody::RecordSchedule { schedule, .. } => self.record_schedule(schedule, now),
            CommandBody::RecordTerminal { ended, .. } => self.record_terminal(ended),
            CommandBody::FailOver { failed, cause, .. } => self.fail_over(failed, cause, now),
            CommandBody::Relocate { leaving, reason, .. } => self.relocate(leaving, reason, now),
            CommandBody::FailJob { cause, .. } => self.fail(cause, now),
            CommandBody::StartCommitting { checkpoint, .. } => self.start_committing(*checkpoint, now),
            CommandBody::EndJob { ending, .. } => self.end(*ending, now),
            CommandBody::EndUnpublished { cause, .. } => self.end_unpublished(cause, now),
            CommandBody::ReserveCheckpoints { upto, .. } => self.reserve_checkpoints(*upto),
            CommandBody::CompleteCheckpoint { id, kind, attempts, states, duration, .. } => {
                self.complete_checkpoint((*id, *kind), attempts, states, *duration, now)
            }
            CommandBody::RecordNotified { checkpoint, .. } => self.record_notified(*checkpoint),
            CommandBody::RecordGarbageDeleted { garbage, .. } => self.record_garbage_deleted(garbage),
            CommandBody::RecordStraggler { .. } => self.record_straggler(),
            CommandBody::RecordTakeover { .. } => Response::Done,
            CommandBody::LeaderStarted { .. }
            | CommandBody::RegisterBlob { .. }
            | CommandBody::SubmitJob { .. }
            | CommandBody::SubmitKeyedJob { .. }
            | CommandBody::SetDraining { .. }
            | CommandBody::Security(_)
            | CommandBody::Operation(_)
            | CommandBody::Upkeep(_)
            | CommandBody::Sharing(_)
            | CommandBody::Called { .. }
            | CommandBody::WithFacts { .. }
            | CommandBody::Declared { .. }
            | CommandBody::Record { .. }
            | CommandBody::PackedCheckpoint(_)
            | CommandBody::Chaos(_) => self.refused(),
        }
    }

    fn cancel(&mut self, now: Timestamp) -> Response {
        match self.status {
            JobStatus::Created | JobStatus::Running | JobStatus::Restarting => {
                self.enter(JobStatus::Cancelling, None, now);
                Response::Done
            }
            JobStatus::Cancelling | JobStatus::Canceled => Response::Done,
            JobStatus::Failing(_) | JobStatus::Committing | JobStatus::Finished(_) | JobStatus::Failed(_) => {
                self.refused()
            }
        }
    }

    /// Records a stop request, which survives leader changes and failovers. The leader performs it once the job runs.
    fn want_stop(&mut self, how: StopMode, now: Timestamp) -> Response {
        match self.status {
            JobStatus::Created | JobStatus::Running | JobStatus::Restarting
                if how == StopMode::Drain || self.spec.settings.checkpointing.is_some() =>
            {
                self.stop = Some(how);
                if self.reshaping.switch().is_none() {
                    self.abandon_reshape("the job is stopping".to_owned(), None, now);
                }
                Response::Done
            }
            // The request was repeated after the job was suspended.
            JobStatus::Cancelling | JobStatus::Canceled if self.suspended_at.is_some() && self.stop == Some(how) => {
                Response::Done
            }
            JobStatus::Created
            | JobStatus::Running
            | JobStatus::Restarting
            | JobStatus::Cancelling
            | JobStatus::Canceled
            | JobStatus::Failing(_)
            | JobStatus::Committing
            | JobStatus::Finished(_)
            | JobStatus::Failed(_) => self.refused(),
        }
    }

    /// Forgets a stop at a savepoint. The history tells waiting clients why. The checkpoints are now the only way to
    /// keep the job's state, so they outlive even a cancellation.
    fn withdraw_stop(&mut self, cause: &Failure, now: Timestamp) -> Response {
        if self.status != JobStatus::Running {
            return self.refused();
        }
        if self.stop.take_if(|how| *how == StopMode::Suspend).is_some() {
            if let Some(settings) = &mut self.spec.settings.checkpointing {
                settings.externalized = ExternalizedRetention::RetainOnEnd;
            }
            self.enter(JobStatus::Running, Some(cause.clone()), now);
        }
        Response::Done
    }

    /// Records a schedule. It must cover exactly the awaiting subtasks and use the next, unused attempt number.
    fn record_schedule(&mut self, schedule: &Schedule, now: Timestamp) -> Response {
        let next = self.next_attempt();
        let fresh = schedule.attempts.values().all(|scheduled| scheduled.attempt == next);
        let complete = schedule.attempts.keys().eq(self.awaiting.iter());
        match self.status {
            JobStatus::Created | JobStatus::Restarting if fresh && complete => {
                let whole = self.schedule.get_or_insert_default();
                whole.attempts.extend(schedule.attempts.iter().map(|(vertex, scheduled)| (*vertex, *scheduled)));
                whole.task_managers.extend(schedule.task_managers.iter().map(|(id, at)| (*id, at.clone())));
                self.last_attempt = Some(next);
                self.awaiting.clear();
                self.first_scheduled.get_or_insert(now);
                self.enter(JobStatus::Running, None, now);
                Response::Done
            }
            JobStatus::Created
            | JobStatus::Restarting
            | JobStatus::Running
            | JobStatus::Cancelling
            | JobStatus::Failing(_)
            | JobStatus::Committing
            | JobStatus::Finished(_)
            | JobStatus::Canceled
            | JobStatus::Failed(_) => self.refused(),
        }
    }

    /// Records terminal states, ignoring attempts that are no longer scheduled (`no-zombie`).
    fn record_terminal(&mut self, ended: &[(ExecutionAttemptId, TerminalState)]) -> Response {
        let Some(schedule) = &self.schedule else { return self.refused() };
        for (attempt, state) in ended {
            if schedule.wants(attempt) {
                self.terminal.entry(attempt.vertex).or_insert_with(|| state.clone());
            }
        }
        Response::Done
    }

    /// Replaces the regions of the failed subtasks, or fails the job.
    fn fail_over(&mut self, failed: &BTreeSet<ExecutionVertexId>, cause: &Failure, now: Timestamp) -> Response {
        if !matches!(self.status, JobStatus::Running | JobStatus::Restarting) {
            return self.refused();
        }
        let gives_up =
            !self.recovers() && matches!(self.decide_restart(&self.failures, now), RestartDecision::GiveUp(_));
        if self.rolls_back(cause, gives_up || !cause.kind.recoverable(), now) {
            return Response::Done;
        }
        if let Some(fatal) = self.fatal_failure(cause, now) {
            return self.fail(&fatal, now);
        }
        // A failure during a pending restart joins that restart. One crash can end several regions in turn, before any
        // has been retried.
        if !self.recovers() {
            match self.decide_restart(&self.failures, now) {
                // If the job never restarted, the strategy's reason tells the user nothing new.
                RestartDecision::GiveUp(_) if self.restarts == 0 => return self.fail(cause, now),
                RestartDecision::GiveUp(reason) => {
                    let message = format!("{}; no further restart: {reason}", cause.message);
                    return self.fail(&Failure { message, ..cause.clone() }, now);
                }
                RestartDecision::After(pause) => self.pause = pause,
            }
            self.failures.record(&self.spec.settings.restart, now);
            self.restarts += 1;
        }
        self.replace(&self.spec.graph.regions_of(failed));
        self.enter(JobStatus::Restarting, Some(cause.clone()), now);
        Response::Done
    }

    /// Asks the restart strategy about a failure at `now`, given the earlier `failures`.
    pub(crate) fn decide_restart(&self, failures: &FailureHistory, now: Timestamp) -> RestartDecision {
        let seed = u64::try_from(self.spec.id.0.as_u128() >> 64).unwrap_or_default();
        self.spec.settings.restart.decide(failures, now, seed)
    }

    /// Tells whether a restart after a failure is pending. Relocations do not count, because they skip the restart
    /// strategy.
    fn recovers(&self) -> bool {
        let cause = self.history.last().and_then(|entry| entry.cause.as_ref());
        self.status == JobStatus::Restarting && cause.is_some_and(|cause| cause.kind != FailureKind::Drained)
    }

    /// Replaces the regions of the `leaving` subtasks without consulting the restart strategy.
    fn relocate(&mut self, leaving: &BTreeSet<ExecutionVertexId>, reason: &str, now: Timestamp) -> Response {
        if !matches!(self.status, JobStatus::Running | JobStatus::Restarting) {
            return self.refused();
        }
        self.pause = Duration::ZERO;
        self.restarts += 1;
        self.replace(&self.spec.graph.regions_of(leaving));
        // Replicas of earlier releases must make the same entry.
        let cause = Failure::new(FailureKind::Drained, reason.to_owned()).without_facts();
        self.enter(JobStatus::Restarting, Some(cause), now);
        Response::Done
    }

    /// Unschedules a region. One log entry both selects the checkpoint to restore and voids the replaced attempts'
    /// acknowledgements (guarantee `last-completed`).
    fn replace(&mut self, region: &BTreeSet<ExecutionVertexId>) {
        let mut latest = self.checkpoints.latest();
        if mutant::active(Mutant::RestoresSecondNewest) {
            latest = self.checkpoints.completed.keys().rev().nth(1).copied().or(latest);
        }
        for &vertex in region {
            self.terminal.remove(&vertex);
            match latest {
                Some(latest) => self.restore_from.insert(vertex, latest),
                None => self.restore_from.remove(&vertex),
            };
        }
        if let Some(schedule) = &mut self.schedule {
            schedule.attempts.retain(|vertex, _| !region.contains(vertex));
            let used: BTreeSet<_> = schedule.attempts.values().map(|scheduled| scheduled.slot.task_manager).collect();
            schedule.task_managers.retain(|id, _| used.contains(id));
        }
        self.awaiting.extend(region);
        self.checkpoints.void_pending();
    }

    fn fail(&mut self, cause: &Failure, now: Timestamp) -> Response {
        match self.status {
            JobStatus::Created | JobStatus::Running | JobStatus::Restarting | JobStatus::Committing => {
                self.enter(JobStatus::Failing(cause.clone()), Some(cause.clone()), now);
                Response::Done
            }
            JobStatus::Cancelling
            | JobStatus::Failing(_)
            | JobStatus::Finished(_)
            | JobStatus::Canceled
            | JobStatus::Failed(_) => self.refused(),
        }
    }

    fn start_committing(&mut self, checkpoint: Option<CheckpointId>, now: Timestamp) -> Response {
        if self.status != JobStatus::Running || !self.all_finished() {
            return self.refused();
        }
        let complete = match checkpoint {
            Some(id) => self.complete_final_checkpoint(id, now),
            None => self.spec.settings.checkpointing.is_none(),
        };
        if !complete {
            return Response::Superseded;
        }
        self.enter(JobStatus::Committing, None, now);
        Response::Done
    }

    /// Enters a terminal status, which never changes. `Finished` follows only `Committing`, so it implies committed
    /// output.
    fn end(&mut self, ending: TerminalJobStatus, now: Timestamp) -> Response {
        let status = match (&self.status, ending) {
            (JobStatus::Committing, TerminalJobStatus::Finished) => JobStatus::Finished(self.result(now)),
            (JobStatus::Cancelling, TerminalJobStatus::Canceled) => JobStatus::Canceled,
            (JobStatus::Failing(cause), TerminalJobStatus::Failed) => JobStatus::Failed(cause.clone()),
            (
                JobStatus::Created
                | JobStatus::Running
                | JobStatus::Restarting
                | JobStatus::Cancelling
                | JobStatus::Failing(_)
                | JobStatus::Committing
                | JobStatus::Finished(_)
                | JobStatus::Canceled
                | JobStatus::Failed(_),
                TerminalJobStatus::Finished | TerminalJobStatus::Canceled | TerminalJobStatus::Failed,
            ) => return self.refused(),
        };
        self.drop_checkpoints(&status);
        self.enter(status, None, now);
        Response::Done
    }

    fn end_unpublished(&mut self, cause: &Failure, now: Timestamp) -> Response {
        if !matches!(self.status, JobStatus::Cancelling | JobStatus::Failing(_)) {
            return self.refused();
        }
        self.checkpoints.keep_completed();
        self.enter(JobStatus::Failed(cause.clone()), Some(cause.clone()), now);
        Response::Done
    }

    fn result(&self, now: Timestamp) -> JobResult {
        let mut result = JobResult {
            job: self.spec.id,
            net_runtime: now.since(self.first_scheduled.unwrap_or(now)),
            accumulators: BTreeMap::new(),
            collected: Vec::new(),
        };
        for state in self.terminal.values() {
            let TerminalState::Finished { accumulators, collected, state: _ } = state else { continue };
            for (name, value) in accumulators {
                let total: &mut i64 = result.accumulators.entry(name.clone()).or_default();
                *total = total.wrapping_add(*value);
            }
            result.collected.extend(collected.iter().cloned());
        }
        result.collected.sort_by_key(|part| (part.collect_index, part.subtask));
        result
    }

    fn enter(&mut self, status: JobStatus, cause: Option<Failure>, now: Timestamp) {
        self.history.push(HistoryEntry { at: now, status: status.name().to_owned(), cause });
        if self.history.len() > HISTORY_ENTRIES {
            self.history.remove(1);
        }
        if !matches!(status, JobStatus::Running | JobStatus::Restarting) {
            self.reshaping.end(ReshapePhase::Abandoned, Some(format!("the job is {status}")), now);
        }
        self.status = status;
    }

    fn refused(&self) -> Response {
        Response::Refused { status: self.status.name().to_owned() }
    }

    /// Checks the invariants documented on the fields.
    pub(super) fn check_invariants(&self) -> Result<(), String> {
        let empty = BTreeMap::new();
        let scheduled = self.schedule.as_ref().map_or(&empty, |schedule| &schedule.attempts);
        if let Some(vertex) = self.terminal.keys().find(|vertex| !scheduled.contains_key(vertex)) {
            return Err(format!("{vertex} has a terminal state but is not scheduled"));
        }
        let once = |vertex: &ExecutionVertexId| scheduled.contains_key(vertex) != self.awaiting.contains(vertex);
        if let Some(vertex) = self.spec.graph.execution_vertices().find(|vertex| !once(vertex)) {
            return Err(format!("{vertex} must be either scheduled or awaiting an attempt, and not both"));
        }
        if scheduled.values().any(|attempt| Some(attempt.attempt) > self.last_attempt) {
            return Err("a scheduled attempt's number exceeds the job's last attempt number".to_owned());
        }
        if self.status == JobStatus::Running && !self.awaiting.is_empty() {
            return Err("the job is running although subtasks await their attempts".to_owned());
        }
        if self.suspended_at.is_some_and(|id| !self.checkpoints.completed.contains_key(&id)) {
            return Err("the checkpoint at which the job was suspended is not retained".to_owned());
        }
        self.checkpoints.check_invariants()
    }
}
