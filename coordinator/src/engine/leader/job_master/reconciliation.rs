//! Reconciles reports with the schedule: adopts matching attempts, repeats lost deployments and replaces the rest.

use tidemill_model::execution::{AttemptReport, ExecutionState, TaskManagerLocation, TerminalState};
use tidemill_model::id::{ExecutionAttemptId, TaskManagerId};
use tidemill_model::job::JobStatus;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::protocol::TaskManagerCommand;
use tidemill_model::time::Instant;

use super::{JobMaster, JobMasterAction};
use crate::engine::leader::message::JobReport;
use crate::engine::replicated::CommandBody;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReconciliationProgress {
    /// Task managers that have not reported by this time count as lost.
    deadline: Instant,
    /// Attempts found running as scheduled.
    adopted: u32,
    /// Attempts that a restart replaced.
    restarted: u32,
}

impl ReconciliationProgress {
    pub(super) fn new(deadline: Instant) -> Self {
        Self { deadline, adopted: 0, restarted: 0 }
    }

    /// Counts `attempts` that were restarted during the takeover, of which `adopted` had already been adopted.
    pub(super) fn replaced(&mut self, attempts: usize, adopted: usize) {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        self.adopted = self.adopted.saturating_sub(count(adopted));
        self.restarted = self.restarted.saturating_add(count(attempts));
    }
}

impl JobMaster {
    pub(super) fn registered(
        &mut self,
        now: Instant,
        location: TaskManagerLocation,
        mut report: JobReport,
        actions: &mut Vec<JobMasterAction>,
    ) {
        let id = location.id;
        let acknowledged = std::mem::take(&mut report.checkpoints);
        let triggers = std::mem::take(&mut report.triggers);
        self.lose_former_incarnation(&location);
        self.hosts.register(location, std::mem::take(&mut report.zone));
        self.reshape_reconnected(id);
        if let Some(finalized) = &report.finalized {
            self.finalized(now, id, finalized);
        }
        self.repeat_finalization(id, actions);
        match self.job.status {
            JobStatus::Running | JobStatus::Restarting => {
                self.reconcile(id, report, actions);
                for report in acknowledged {
                    self.checkpoint_reported(now, report, actions);
                }
                self.checkpoints_reconnected(now, id, &triggers, actions);
                self.drain_again(id);
            }
            JobStatus::Cancelling | JobStatus::Failing(_) => {
                self.settle(id, report, actions);
                self.cancel_live(Some(id), actions);
            }
            JobStatus::Committing => {}
            JobStatus::Created => {
                if !report.attempts.is_empty() {
                    self.send(id, TaskManagerCommand::Release { job: self.job.spec.id }, actions);
                }
            }
            JobStatus::Finished(_) | JobStatus::Canceled | JobStatus::Failed(_) => {
                if !report.attempts.is_empty() {
                    self.teardown.note_straggler();
                }
                self.send(id, TaskManagerCommand::Release { job: self.job.spec.id }, actions);
            }
        }
    }

    /// Marks scheduled task managers with the same name but another incarnation as lost.
    fn lose_former_incarnation(&mut self, location: &TaskManagerLocation) {
        if mutant::active(Mutant::ComparedByName) {
            return;
        }
        let scheduled = self.job.schedule.iter().flat_map(|schedule| schedule.task_managers.values());
        let former: Vec<TaskManagerId> = scheduled
            .filter(|other| other.name == location.name && other.id != location.id)
            .map(|other| other.id)
            .collect();
        for id in former {
            self.lost(id, &format!("task manager {} was restarted", location.name));
        }
    }

    /// Compares a task manager's report with the schedule, by attempt id.
    fn reconcile(&mut self, id: TaskManagerId, report: JobReport, actions: &mut Vec<JobMasterAction>) {
        let reported: Vec<ExecutionAttemptId> = report.attempts.iter().map(|report| report.attempt).collect();
        let (wanted, unwanted): (Vec<_>, Vec<_>) =
            report.attempts.into_iter().partition(|report| self.wants(&report.attempt));
        self.attempts.retain_stopping(id, &reported);
        if self.job.schedule.iter().any(|schedule| schedule.task_managers.contains_key(&id)) {
            self.hosts.mark_used(id);
            self.stop_superseded(id, unwanted, actions);
        } else if !unwanted.is_empty() {
            // The task manager holds only superseded attempts. Otherwise `Release` would also end scheduled attempts.
            self.attempts.retain_stopping(id, &[]);
            self.send(id, TaskManagerCommand::Release { job: self.job.spec.id }, actions);
        }
        for report in wanted {
            let inherited = self.attempts.state(report.attempt.vertex) == Some(&ExecutionState::Reconciling);
            if let Some(reconciliation) =
                self.reconciliation.as_mut().filter(|_| inherited && !report.state.is_terminal())
            {
                reconciliation.adopted += 1;
            }
            self.attempt_changed(id, report, actions);
        }
        // A deployment may have been lost with the previous leader. Repeat it under the same, still scheduled id.
        let live = self.live_on(id);
        let missing = |attempt: &ExecutionAttemptId| !reported.contains(attempt) && live.contains(&attempt.vertex);
        self.deploy_on(id, missing, actions);
        for vertex in live {
            self.attempts.expect_deployment(vertex);
        }
    }

    /// Cancels superseded attempts that still run, and acknowledges the ended ones (`no-zombie`).
    fn stop_superseded(
        &mut self,
        id: TaskManagerId,
        superseded: Vec<AttemptReport>,
        actions: &mut Vec<JobMasterAction>,
    ) {
        let (ended, live): (Vec<_>, Vec<_>) = superseded.into_iter().partition(|report| report.state.is_terminal());
        for report in ended {
            self.superseded_ended(id, report.attempt, actions);
        }
        let live: Vec<ExecutionAttemptId> = live.into_iter().map(|report| report.attempt).collect();
        if !live.is_empty() {
            self.attempts.await_stop(id, &live);
            self.send(id, TaskManagerCommand::Cancel { attempts: live }, actions);
        }
    }

    /// Applies a report to a stopping job. Unreported attempts count as cancelled.
    fn settle(&mut self, id: TaskManagerId, report: JobReport, actions: &mut Vec<JobMasterAction>) {
        let all: Vec<ExecutionAttemptId> = report.attempts.iter().map(|report| report.attempt).collect();
        let (wanted, unwanted): (Vec<_>, Vec<_>) =
            report.attempts.into_iter().partition(|report| self.wants(&report.attempt));
        // The job's end also waits for attempts replaced just before the stop. Their `Cancel` may have been lost.
        self.attempts.retain_stopping(id, &all);
        self.stop_superseded(id, unwanted, actions);
        if wanted.iter().any(|report| !report.state.is_terminal()) {
            self.teardown.finalizing().overtake();
        }
        let reported: Vec<_> = wanted.iter().map(|report| report.attempt.vertex).collect();
        for report in wanted {
            self.attempt_changed(id, report, actions);
        }
        for vertex in self.live_on(id) {
            if !reported.contains(&vertex) {
                self.attempts.set_state(vertex, ExecutionState::Terminal(TerminalState::Canceled));
            }
        }
    }

    /// Marks task managers that have not reported within `coordinator.reconcile-timeout` as lost.
    pub(super) fn give_up_silent(&mut self, now: Instant) {
        let Some(reconciliation) = &self.reconciliation else { return };
        if now < reconciliation.deadline {
            return;
        }
        let scheduled = self.job.schedule.iter().flat_map(|schedule| schedule.task_managers.keys());
        let silent: Vec<TaskManagerId> = scheduled.copied().filter(|id| !self.hosts.is_registered(*id)).collect();
        for id in silent {
            let name = self.name_of(id).map_or_else(|| id.to_string(), ToString::to_string);
            self.lost(id, &format!("task manager {name} did not report to the new leader"));
        }
    }

    /// Replicates the takeover statistics once reconciliation is complete.
    pub(super) fn report_takeover(&mut self, actions: &mut Vec<JobMasterAction>) {
        let Some(reconciliation) = self.reconciliation else { return };
        let open = self.attempts.are_reconciling();
        if open || self.attempts.have_failures() || self.deciding {
            return;
        }
        self.reconciliation = None;
        if !matches!(self.job.status, JobStatus::Running | JobStatus::Restarting) {
            return;
        }
        let adopted = reconciliation.adopted;
        let restarted = reconciliation.restarted;
        let job = self.job.spec.id;
        tracing::info!(
            job_id = %job, tasks_adopted = adopted, tasks_restarted = restarted, "new leader took over the job"
        );
        actions.push(JobMasterAction::Propose(CommandBody::RecordTakeover { job, adopted, restarted }));
    }
}
