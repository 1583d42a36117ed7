//! Moves a job to its mirrors when one of its task managers stops answering.
//!
//! A suspicion may be wrong, so the move is cheap and safe. It needs current copies on task managers that answer. It is
//! an ordinary restart from the newest checkpoint, which the restart strategy does not count. The suspect keeps its
//! session, and finds the cancellation of its tasks there when it wakes. Nothing waits for that.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::id::{ExecutionVertexId, TaskManagerId};
use tidemill_model::job::JobStatus;
use tidemill_model::restart::RestartStrategy;
use tidemill_model::time::Instant;

use super::standing::HostStanding;
use super::suspicion_progress::SuspicionProgress;
use super::{JobMaster, JobMasterAction};
use crate::engine::leader::message::CopyHosts;
use crate::engine::leader::resource_manager::ResourceManagerEvent;
use crate::engine::replicated::CommandBody;

/// Time after a move in which no other follows, unless the suspect is found to be lost.
const MOVE_PAUSE: Duration = Duration::from_secs(60);

/// Time after a move in which further suspects count as part of the same loss.
const SAME_LOSS: Duration = Duration::from_secs(1);

impl JobMaster {
    /// Has the resource manager ping the task managers with current copies, and those whose state they hold.
    pub(super) fn watch_hosts(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) {
        self.mirrors.age(now);
        let copies = match &self.job.status {
            JobStatus::Restarting => return,
            JobStatus::Running => self.current_copies(),
            JobStatus::Created
            | JobStatus::Cancelling
            | JobStatus::Failing(_)
            | JobStatus::Committing
            | JobStatus::Finished(_)
            | JobStatus::Canceled
            | JobStatus::Failed(_) => CopyHosts::new(),
        };
        if self.suspicion.copies != copies {
            self.suspicion.copies.clone_from(&copies);
            actions.push(JobMasterAction::Ask(ResourceManagerEvent::CopiesChanged { job: self.job.spec.id, copies }));
        }
    }

    /// Returns whether the job has decided to move.
    pub(super) fn leave_suspects(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> bool {
        if self.job.spec.settings.restart == RestartStrategy::None {
            return false;
        }
        let SuspicionProgress { copies, last_move } = &mut self.suspicion;
        let since = last_move.map(|(at, _)| now.since(at));
        if since.is_none_or(|since| since <= SAME_LOSS || since >= MOVE_PAUSE) {
            let answers = |mirror: &TaskManagerId| {
                self.hosts.is_usable(*mirror) && self.hosts.standing(*mirror).silence.is_none()
            };
            let suspects = self.hosts.with_standing(HostStanding::is_suspected);
            let covered: Vec<TaskManagerId> = suspects
                .filter(|host| !self.hosts.standing(*host).is_left)
                .filter(|host| copies.get(host).is_some_and(|mirrors| mirrors.iter().all(answers)))
                .collect();
            for host in covered {
                self.hosts.change(host, |standing| standing.is_left = true);
                if since.is_none_or(|since| since >= MOVE_PAUSE) {
                    *last_move = Some((now, host));
                }
            }
        }
        let left = self.hosts.with_standing(|standing| standing.is_left);
        let leaving: BTreeSet<ExecutionVertexId> = left.flat_map(|host| self.live_on(host)).collect();
        if leaving.is_empty() || self.job.status != JobStatus::Running {
            return false;
        }
        let names = self.names_of(&leaving).join(", ");
        let reason = format!("task manager {names} does not answer, and other task managers have current copies");
        self.slots.is_after_loss = true;
        self.decide(CommandBody::Relocate { job: self.job.spec.id, leaving, reason }, actions);
        true
    }
}
