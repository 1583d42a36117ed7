//! Collects failures and replaces the affected failover regions.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::execution::{ExecutionState, Failure, Schedule, TerminalState};
use tidemill_model::id::{ExecutionAttemptId, ExecutionVertexId, TaskManagerId};
use tidemill_model::job::JobStatus;
use tidemill_model::protocol::TaskManagerCommand;
use tidemill_model::time::Instant;

use super::standing::Blame;
use super::{JobMaster, JobMasterAction};
use crate::engine::leader::resource_manager::ResourceManagerEvent;
use crate::engine::replicated::CommandBody;

/// Unhandled failures of scheduled attempts, in observation order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct UnhandledFailures(Vec<(ExecutionVertexId, Failure)>);

impl UnhandledFailures {
    pub(super) fn note(&mut self, vertex: ExecutionVertexId, failure: Failure) {
        self.0.push((vertex, failure));
    }

    /// Takes the failed subtasks and the cause: the first unrecoverable failure, or else the first failure. An
    /// unrecoverable failure outranks the lost connections that it caused elsewhere.
    pub(super) fn take(&mut self) -> Option<(BTreeSet<ExecutionVertexId>, Failure)> {
        let failures = std::mem::take(&mut self.0);
        let lasting = failures.iter().find(|(_, failure)| !failure.kind.recoverable());
        let cause = lasting.or(failures.first())?.1.clone();
        Some((failures.into_iter().map(|(vertex, _)| vertex).collect(), cause))
    }

    pub(super) fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    /// Discards failures of replaced attempts, which need no second failover (`no-zombie`).
    fn forget(&mut self, replaced: &BTreeSet<ExecutionVertexId>) {
        self.0.retain(|(vertex, _)| !replaced.contains(vertex));
    }
}

impl JobMaster {
    pub(super) fn attempt_lost(&mut self, vertex: ExecutionVertexId, failure: Failure) {
        self.attempts.set_state(vertex, ExecutionState::Terminal(TerminalState::Canceled));
        if matches!(self.job.status, JobStatus::Running | JobStatus::Restarting) {
            self.attempts.failing().note(vertex, failure);
        }
    }

    /// Proposes one failover for all unhandled failures.
    pub(super) fn fail_over(&mut self, actions: &mut Vec<JobMasterAction>) {
        let Some((failed, cause)) = self.attempts.failing().take() else { return };
        let job = self.job.spec.id;
        // A rollback would only reach a program that is as old.
        let body = if cause.is_of_old_program() {
            CommandBody::FailJob { job, cause }
        } else {
            CommandBody::FailOver { job, failed, cause }
        };
        self.decide(body, actions);
    }

    pub(super) fn failed_over(&mut self, now: Instant, before: &Schedule, actions: &mut Vec<JobMasterAction>) {
        let replaced = self.stop_replaced(before, actions);
        self.slots.pause(now, self.job.pause);
        let found = |pair| JobMasterAction::Ask(ResourceManagerEvent::CutFound { job: self.job.spec.id, pair });
        actions.extend(self.slots.take_cuts().into_iter().map(found));
        let blamed = self.hosts.take_blamed();
        for (&task_manager, _) in blamed.iter().filter(|(_, blame)| **blame == Blame::RepeatedFailures) {
            actions.push(JobMasterAction::Ask(ResourceManagerEvent::HostLeft { job: self.job.spec.id, task_manager }));
        }
        self.slots.leave(&blamed.into_keys().collect(), self.job.schedule.as_ref());
        if self.shrinking.shortage > 0 {
            self.slots.separate(&self.job);
        }
        self.return_surplus(actions);
        self.checkpoints_superseded(now, &replaced, actions);
    }

    /// Cancels the attempts of an earlier schedule that were replaced and still run, and acknowledges the ended ones.
    pub(super) fn stop_replaced(
        &mut self,
        schedule: &Schedule,
        actions: &mut Vec<JobMasterAction>,
    ) -> BTreeSet<ExecutionAttemptId> {
        let replaced: Vec<(ExecutionAttemptId, TaskManagerId)> = schedule
            .attempt_ids(self.job.spec.id)
            .filter(|(attempt, _)| !self.job.schedule.iter().any(|current| current.wants(attempt)))
            .map(|(attempt, slot)| (attempt, slot.task_manager))
            .collect();
        self.attempts.failing().forget(&self.job.awaiting);
        self.attempts.failing().forget(&replaced.iter().map(|(attempt, _)| attempt.vertex).collect());
        if let Some(reconciliation) = &mut self.reconciliation {
            let adopted = replaced.iter().filter(|(attempt, _)| {
                self.attempts.state(attempt.vertex).is_some_and(|state| *state != ExecutionState::Reconciling)
            });
            reconciliation.replaced(replaced.len(), adopted.count());
        }
        let mut stop: BTreeMap<TaskManagerId, Vec<ExecutionAttemptId>> = BTreeMap::new();
        let mut forget: BTreeMap<TaskManagerId, Vec<ExecutionAttemptId>> = BTreeMap::new();
        for &(attempt, task_manager) in &replaced {
            let ended = self.attempts.remove(attempt.vertex).is_none_or(|state| state.is_terminal());
            if !self.hosts.is_registered(task_manager) {
                continue;
            }
            if ended {
                forget.entry(task_manager).or_default().push(attempt);
            } else {
                self.attempts.await_stop(task_manager, &[attempt]);
                stop.entry(task_manager).or_default().push(attempt);
            }
        }
        for (task_manager, attempts) in stop {
            self.send(task_manager, TaskManagerCommand::Cancel { attempts }, actions);
        }
        for (task_manager, attempts) in forget {
            self.send(task_manager, TaskManagerCommand::Acknowledge { attempts }, actions);
        }
        replaced.into_iter().map(|(attempt, _)| attempt).collect()
    }

    /// Acknowledges a replaced attempt that has ended or never started.
    pub(super) fn superseded_ended(
        &mut self,
        task_manager: TaskManagerId,
        attempt: ExecutionAttemptId,
        actions: &mut Vec<JobMasterAction>,
    ) {
        self.attempts.note_stopped(&attempt);
        self.send(task_manager, TaskManagerCommand::Acknowledge { attempts: vec![attempt] }, actions);
    }
}
