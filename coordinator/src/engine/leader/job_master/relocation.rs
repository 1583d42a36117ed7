//! Moves a job off draining task managers, or into slots that it has lacked, as soon as those slots are free.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::id::{ExecutionVertexId, TaskManagerId};
use tidemill_model::job::JobStatus;
use tidemill_model::slot::SlotId;
use tidemill_model::status::ReshapeKind;
use tidemill_model::time::Instant;

use super::{JobMaster, JobMasterAction};
use crate::engine::leader::placement::slot_keys;
use crate::engine::replicated::{CommandBody, ReshapeCommand};

/// Time after a failed move in which drains restart the job instead.
const MOVE_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct MoveProgress {
    /// `None` if no move has failed.
    paused_until: Option<Instant>,
    /// The number of slots that a spread would use, and the time since which the job has had them.
    spread: Option<(usize, Instant)>,
    /// The time since which a drain lacks slots; `None` if it does not.
    lacking_since: Option<Instant>,
}

impl MoveProgress {
    pub(super) fn pause(&mut self, now: Instant) {
        self.paused_until = Some(now + MOVE_PAUSE);
    }
}

impl JobMaster {
    pub(super) fn draining_changed(
        &mut self,
        task_manager: TaskManagerId,
        draining: bool,
        actions: &mut Vec<JobMasterAction>,
    ) {
        let was_draining = self.hosts.standing(task_manager).is_draining;
        self.hosts.change(task_manager, |standing| standing.is_draining = draining);
        if was_draining && !draining && !self.slots.is_rearranged {
            // Return the slots obtained for the cancelled relocation.
            self.slots.hold_scheduled(&self.job);
            self.return_surplus(actions);
        }
    }

    /// Tells whether the slot's task manager is registered, fit and not draining.
    pub(super) fn usable(&self, slot: SlotId) -> bool {
        self.hosts.is_usable(slot.task_manager)
    }

    /// Begins a hand-over once the slots are there. A job that cannot hand over restarts its regions on draining task
    /// managers instead.
    pub(super) fn drive_relocation(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) {
        let lacking_since = self.moving.lacking_since.take().unwrap_or(now);
        // Wait for the takeover to end. It would count adopted attempts that move immediately as restarted.
        if self.reconciliation.is_some() || self.job.reshaping.pending.is_some() {
            self.packing = None;
            return;
        }
        if self.drive_packing(now, actions) {
            return;
        }
        let idle = !self.hosts.any_draining()
            && !self.slots.are_awaited()
            && !self.slots.is_rearranged
            && self.shrinking.shortage == 0;
        if idle {
            return;
        }
        let leaving = self.leaving();
        if (!leaving.is_empty() || self.shrinking.shortage > 0) && self.can_move(now) {
            return self.drive_move(now, lacking_since, &leaving, actions);
        }
        self.restore_slots(actions);
        if leaving.is_empty() {
            return self.withdraw_request(actions);
        }
        let missing = self.missing_slots(&self.job.spec.graph.regions_of(&leaving));
        if missing.is_empty() {
            self.withdraw_request(actions);
            let job = self.job.spec.id;
            let reason = self.draining_names(&leaving);
            return self.decide(CommandBody::Relocate { job, leaving, reason }, actions);
        }
        let all = missing.len();
        self.request_missing(missing, all, false, actions);
    }

    pub(super) fn move_withheld(&mut self, now: Instant) {
        self.moving.pause(now);
        // A cancellation has ended the wait for the move, and another decision may be pending by now.
        self.deciding &= self.job.status != JobStatus::Running;
    }

    pub(super) fn can_move(&self, now: Instant) -> bool {
        let is_paused = self.moving.paused_until.is_some_and(|until| now < until);
        let has_old_host = self.job.schedule.as_ref().and_then(|schedule| self.old_host(schedule)).is_some();
        self.checkpoints.is_some() && self.job.stop.is_none() && !is_paused && !has_old_host
    }

    fn drive_move(
        &mut self,
        now: Instant,
        lacking_since: Instant,
        leaving: &BTreeSet<ExecutionVertexId>,
        actions: &mut Vec<JobMasterAction>,
    ) {
        let shrinks = !leaving.is_empty() && self.shrink_wait().is_some_and(|wait| now.since(lacking_since) >= wait);
        let enough = if shrinks { 1 } else { self.live_slots() + usize::from(leaving.is_empty()) };
        let earlier = self.moving.spread.take();
        if self.successor_slots(slot_keys(&self.job.spec.graph), enough, actions).is_none() {
            self.moving.lacking_since = (!leaving.is_empty()).then_some(lacking_since);
            return;
        }
        let (kind, description) = if leaving.is_empty() {
            let count = self.slots.held.len();
            let since = earlier.filter(|(before, _)| *before == count).map_or(now, |(_, since)| since);
            if now.since(since) < self.settings.spread_wait {
                self.moving.spread = Some((count, since));
                return;
            }
            (ReshapeKind::Spread, format!("to {count} slots"))
        } else {
            (ReshapeKind::Drain, format!("of {}", self.names_of(leaving).join(", ")))
        };
        self.decide_reshape(ReshapeCommand::Move { kind, description }, actions);
    }

    /// Returns the live subtasks on draining task managers. Finished subtasks need not move.
    pub(super) fn leaving(&self) -> BTreeSet<ExecutionVertexId> {
        let Some(schedule) = &self.job.schedule else { return BTreeSet::new() };
        let live = |vertex: &ExecutionVertexId| self.attempts.is_live(*vertex);
        let drains = schedule.attempts.iter().filter(|(_, at)| self.hosts.standing(at.slot.task_manager).is_draining);
        drains.map(|(&vertex, _)| vertex).filter(live).collect()
    }

    pub(super) fn names_of(&self, leaving: &BTreeSet<ExecutionVertexId>) -> Vec<String> {
        let attempts = self.job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        let hosts: BTreeSet<TaskManagerId> =
            attempts.filter(|(vertex, _)| leaving.contains(vertex)).map(|(_, at)| at.slot.task_manager).collect();
        hosts.into_iter().filter_map(|id| self.name_of(id)).map(ToString::to_string).collect()
    }

    /// Returns a message that names the task managers of the `leaving` subtasks.
    pub(super) fn draining_names(&self, leaving: &BTreeSet<ExecutionVertexId>) -> String {
        let names = self.names_of(leaving);
        match &names[..] {
            [name] => format!("task manager {name} is draining"),
            _ => format!("task managers {} are draining", names.join(", ")),
        }
    }
}
