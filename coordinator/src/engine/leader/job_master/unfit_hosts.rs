//! Abandons unfit task managers that hold the job up (guarantee `progress`).
//!
//! A job stays on an unfit task manager as long as it waits for nothing there. Otherwise it treats the task manager as
//! lost, once its patience ends. Tasks on a hanging disk may never stop, so nothing waits for their end.

use tidemill_model::execution::ExecutionState;
use tidemill_model::id::TaskManagerId;
use tidemill_model::job::JobStatus;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::time::Instant;

use super::JobMaster;
use super::standing::Blame;

impl JobMaster {
    pub(super) fn abandon_unfit_hosts(&mut self, now: Instant) {
        let unfit = self.hosts.with_standing(|standing| standing.is_unfit() && !standing.is_abandoned);
        let hindering: Vec<TaskManagerId> = unfit.filter(|host| self.waits_for(*host)).collect();
        if hindering.is_empty() || mutant::active(Mutant::StaysOnUnfit) {
            self.patience.waiting_since = None;
            return;
        }
        let newest = self.job.checkpoints.completed.values().next_back();
        let usual = newest.map(|newest| newest.completed.since(newest.triggered)).unwrap_or_default();
        if !self.patience.ends(now, usual) {
            return;
        }
        for host in hindering {
            self.hosts.change(host, |standing| standing.is_abandoned = true);
            self.teardown.finalizing().lost(host);
            if matches!(self.job.status, JobStatus::Running | JobStatus::Restarting) {
                self.hosts.blame(host, Blame::Fault);
                self.mirrors.forget(host);
            }
        }
    }

    /// Tells whether the job waits for a task there to start, stop or take a checkpoint, or for a finalization.
    fn waits_for(&self, host: TaskManagerId) -> bool {
        let owes_checkpoint = self.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.is_unsettled());
        let is_awaited = |vertex| owes_checkpoint || self.attempts.state(vertex) != Some(&ExecutionState::Running);
        self.live_on(host).into_iter().any(is_awaited)
            || self.attempts.stopping_hosts().any(|stopping| stopping == host)
            || self.teardown.is_finalizing_on(host)
    }

    /// Tells whether a replaced attempt must still stop.
    pub(super) fn awaits_stops(&self) -> bool {
        let has_left = |host| self.hosts.standing(host).is_left && !mutant::active(Mutant::SuspectAwaited);
        let is_given_up = |host| self.hosts.standing(host).is_abandoned || has_left(host);
        !self.attempts.stopping_hosts().all(is_given_up)
    }

    /// Tells whether a scheduled attempt must still end.
    pub(super) fn awaits_ends(&self) -> bool {
        let mut scheduled = self.job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        scheduled.any(|(vertex, at)| {
            self.attempts.is_live(*vertex) && !self.hosts.standing(at.slot.task_manager).is_abandoned
        })
    }
}
