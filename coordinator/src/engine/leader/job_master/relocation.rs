//! Carries out the move that `moves.rs` decides on: obtains its slots, and proposes its command.

use std::collections::BTreeSet;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::id::{ExecutionVertexId, TaskManagerId};
use tidemill_model::job::JobStatus;
use tidemill_model::slot::SlotId;
use tidemill_model::status::ReshapeKind;
use tidemill_model::time::Instant;

use super::exchange::{EveningProgress, ExchangeStep};
use super::moves::{Move, MoveReason, Situation, Way, next_move};
use super::slots::scheduled_slots;
use super::{JobMaster, JobMasterAction};
use crate::engine::leader::evening::SlotShift;
use crate::engine::leader::placement::slot_keys;
use crate::engine::replicated::{CommandBody, ReshapeCommand};

impl JobMaster {
    /// Updates which task managers and slots the job has given up, and then decides on its move.
    pub(super) fn consider_moving(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> Option<Move> {
        self.abandon_unfit_hosts(now);
        let has_failures = self.attempts.have_failures();
        if !has_failures {
            self.return_reclaimed(actions);
            self.suspicion.mark_left(now, &self.job.spec.settings.restart, &mut self.hosts);
        }
        next_move(&Situation {
            job: &self.job,
            hosts: &self.hosts,
            is_live: &|vertex| self.attempts.is_live(vertex),
            reclaimed: &self.slots.reclaimed,
            has_failures,
            is_changing: self.is_changing(),
            can_hand_over: self.can_hand_over(now),
            is_hung: self.is_hung(now),
            lacks_slots: self.shrinking.shortage > 0,
            fits_one_zone: self.fits_one_zone(now),
            has_shift: self.evening.as_ref().is_some_and(|evening| evening.is_current(now)),
        })
    }

    fn is_changing(&self) -> bool {
        self.reconciliation.is_some() || self.job.reshaping.pending.is_some()
    }

    fn can_hand_over(&self, now: Instant) -> bool {
        self.checkpoints.is_some() && self.job.stop.is_none() && !self.moving.is_paused(now)
    }

    fn fits_one_zone(&self, now: Instant) -> bool {
        self.packing.as_ref().is_some_and(|packing| now.since(packing.since) >= self.settings.spread_wait)
    }

    /// Pursues a move of a running job that is not urgent, and ends the preparations for all others.
    pub(super) fn drive_relocation(&mut self, now: Instant, next: Option<Move>, actions: &mut Vec<JobMasterAction>) {
        let kind = next.as_ref().map(|next| (next.reason, next.way));
        if kind != Some((MoveReason::Drain, Way::HandOver)) {
            self.moving.lacking_since = None;
        }
        if self.is_changing() || self.fits_one_zone(now) && kind != Some((MoveReason::Packing, Way::HandOver)) {
            self.packing = None;
        }
        if kind != Some((MoveReason::Evening, Way::HandOver)) {
            self.evening = None;
        }
        match next {
            Some(next) => self.carry_out(now, next, actions),
            None if self.is_changing() => {}
            None => self.stay(actions),
        }
    }

    /// Prepares a move, and proposes its command once nothing is missing.
    pub(super) fn carry_out(&mut self, now: Instant, next: Move, actions: &mut Vec<JobMasterAction>) {
        let Some(text) = self.prepare_move(now, &next, actions) else { return };
        let Move { reason, leaving, way } = next;
        match way {
            Way::FailOver => {
                let failure = Failure::new(FailureKind::TaskManagerLost, text);
                for vertex in leaving {
                    self.attempts.failing().note(vertex, failure.clone());
                }
                self.fail_over(actions);
            }
            Way::Restart => {
                self.moving.restart_reasons.insert(reason);
                self.decide(CommandBody::Relocate { job: self.job.spec.id, leaving, reason: text }, actions);
            }
            Way::HandOver => {
                let kind = if reason == MoveReason::Drain { ReshapeKind::Drain } else { ReshapeKind::Spread };
                self.decide_reshape(ReshapeCommand::Move { kind, description: text }, actions);
            }
        }
    }

    /// Obtains what a move needs. Returns its text for the job's history; `None` until the move can begin.
    fn prepare_move(&mut self, now: Instant, next: &Move, actions: &mut Vec<JobMasterAction>) -> Option<String> {
        let leaving = &next.leaving;
        match next.reason {
            MoveReason::Unfitness => {
                self.hosts_of(leaving).into_iter().find_map(|host| self.hosts.standing(host).unfitness.clone())
            }
            MoveReason::Preemption => Some(self.slots.reclaim_reason.clone()),
            MoveReason::Suspicion => {
                let names = self.names_of(leaving).join(", ");
                Some(format!("task manager {names} does not answer, and other task managers have current copies"))
            }
            MoveReason::Rescue => self.prepare_rescue(now, actions),
            MoveReason::Drain if next.way == Way::HandOver => self.prepare_drain(now, leaving, actions),
            MoveReason::Drain => self.prepare_drain_by_restart(leaving, actions),
            MoveReason::Spread => self.prepare_spread(now, actions),
            MoveReason::Packing => self.prepare_packing(now, actions),
            MoveReason::Evening => self.prepare_evening(now, actions),
        }
    }

    /// Waits for as many slots as the job has. After `coordinator.slot-wait`, one is enough.
    fn prepare_drain(
        &mut self,
        now: Instant,
        leaving: &BTreeSet<ExecutionVertexId>,
        actions: &mut Vec<JobMasterAction>,
    ) -> Option<String> {
        let lacking_since = *self.moving.lacking_since.get_or_insert(now);
        let shrinks = self.shrink_wait().is_some_and(|wait| now.since(lacking_since) >= wait);
        let enough = if shrinks { 1 } else { self.live_slots() };
        self.moving.spread = None;
        self.successor_slots(slot_keys(&self.job.spec.graph), enough, actions)?;
        self.moving.lacking_since = None;
        Some(format!("of {}", self.names_of(leaving).join(", ")))
    }

    /// Waits for all slots that the regions of the leaving subtasks need, and for their task managers' checks.
    fn prepare_drain_by_restart(
        &mut self,
        leaving: &BTreeSet<ExecutionVertexId>,
        actions: &mut Vec<JobMasterAction>,
    ) -> Option<String> {
        self.restore_slots(actions);
        let missing = self.missing_slots(&self.job.spec.graph.regions_of(leaving));
        let count = missing.len();
        self.request_missing(missing, count, false, actions);
        let is_unchecked = self.slots.held.values().any(|slot| self.hosts.standing(slot.task_manager).is_unchecked);
        (count == 0 && !is_unchecked).then(|| self.draining_names(leaving))
    }

    /// Waits until the job has more slots than it uses, and their number has stayed for `coordinator.spread-wait`.
    fn prepare_spread(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> Option<String> {
        let earlier = self.moving.spread.take();
        self.successor_slots(slot_keys(&self.job.spec.graph), self.live_slots() + 1, actions)?;
        let count = self.slots.held.len();
        let since = earlier.filter(|(before, _)| *before == count).map_or(now, |(_, since)| since);
        if now.since(since) < self.settings.spread_wait {
            self.moving.spread = Some((count, since));
            return None;
        }
        Some(format!("to {count} slots"))
    }

    fn prepare_packing(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> Option<String> {
        let packing = self.packing.as_mut()?;
        let is_in_zone = |slot: SlotId| {
            let host = slot.task_manager;
            self.hosts.is_usable(host) && self.hosts.zone(host).is_some_and(|zone| zone.name == packing.zone)
        };
        let step = packing.exchange.take_slots(now, slot_keys(&self.job.spec.graph), &mut self.slots, is_in_zone);
        let packing = self.packing.take_if(|_| step.is_last());
        self.follow_exchange(step, actions)?;
        Some(format!("into zone {}", packing?.zone))
    }

    fn prepare_evening(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> Option<String> {
        let evening = self.evening.as_mut()?;
        let scheduled = scheduled_slots(self.job.schedule.as_ref());
        let chosen = evening.exchange.hosts.clone();
        let is_wanted = |slot: SlotId| {
            let is_planned = scheduled.contains(&slot) || chosen.contains(&slot.task_manager);
            is_planned && !evening.leaving.contains(&slot) && self.hosts.is_usable(slot.task_manager)
        };
        let step = evening.exchange.take_slots(now, slot_keys(&self.job.spec.graph), &mut self.slots, is_wanted);
        self.evening.take_if(|_| step.is_last());
        self.follow_exchange(step, actions)?;
        Some("to even out the task managers".to_owned())
    }

    /// Returns `None` unless the move can begin.
    fn follow_exchange(&mut self, step: ExchangeStep, actions: &mut Vec<JobMasterAction>) -> Option<()> {
        match step {
            ExchangeStep::Begin => return Some(()),
            ExchangeStep::Request(missing) => {
                let count = missing.len();
                self.request_missing(missing, count, false, actions);
            }
            ExchangeStep::Wait => {}
            ExchangeStep::GiveUp => self.stay(actions),
        }
        None
    }

    /// Notes a shift, unless the job is just taking the slots of another.
    pub(super) fn shift_wanted(&mut self, now: Instant, shift: SlotShift) {
        if !self.evening.as_ref().is_some_and(|evening| evening.is_current(now)) {
            self.evening = Some(EveningProgress::new(now, shift));
        }
    }

    /// Gives up the slots and the request of a move that will not happen.
    fn stay(&mut self, actions: &mut Vec<JobMasterAction>) {
        self.restore_slots(actions);
        self.withdraw_request(actions);
    }

    /// Returns the reclaimed slots once no attempt is left in any of them.
    fn return_reclaimed(&mut self, actions: &mut Vec<JobMasterAction>) {
        self.slots.forget_returned_reclaims();
        let is_active = matches!(self.job.status, JobStatus::Created | JobStatus::Running | JobStatus::Restarting);
        if self.slots.reclaimed.is_empty() || !is_active {
            return;
        }
        // Tasks that still stop have the slots' memory.
        if self.slots.reclaimed.is_disjoint(&scheduled_slots(self.job.schedule.as_ref())) && !self.awaits_stops() {
            let reclaimed = std::mem::take(&mut self.slots.reclaimed);
            self.slots.held.retain(|_, slot| !reclaimed.contains(slot));
            self.return_surplus(actions);
        }
    }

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

    /// Returns the live subtasks on draining task managers. Finished subtasks need not move.
    pub(super) fn leaving(&self) -> BTreeSet<ExecutionVertexId> {
        let Some(schedule) = &self.job.schedule else { return BTreeSet::new() };
        let live = |vertex: &ExecutionVertexId| self.attempts.is_live(*vertex);
        let drains = schedule.attempts.iter().filter(|(_, at)| self.hosts.standing(at.slot.task_manager).is_draining);
        drains.map(|(&vertex, _)| vertex).filter(live).collect()
    }

    fn hosts_of(&self, subtasks: &BTreeSet<ExecutionVertexId>) -> BTreeSet<TaskManagerId> {
        let attempts = self.job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        attempts.filter(|(vertex, _)| subtasks.contains(vertex)).map(|(_, at)| at.slot.task_manager).collect()
    }

    fn names_of(&self, leaving: &BTreeSet<ExecutionVertexId>) -> Vec<String> {
        self.hosts_of(leaving).into_iter().filter_map(|id| self.name_of(id)).map(ToString::to_string).collect()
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
