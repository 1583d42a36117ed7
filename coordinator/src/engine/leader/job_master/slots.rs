//! The slots that a job owns, holds and awaits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidemill_model::execution::{Schedule, TaskManagerLocation};
use tidemill_model::id::TaskManagerId;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::slot::SlotId;
use tidemill_model::time::Instant;

use crate::engine::leader::placement::{HeldSlots, SlotKey};
use crate::engine::leader::slot_pool::SlotRequestId;
use crate::engine::replicated::JobState;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct JobSlots {
    pub(super) held: HeldSlots,
    /// All slots that the resource manager assigns to the job, with the request that obtained each. Invariant: each
    /// slot is held, scheduled, lost or being returned.
    owned: BTreeMap<SlotId, SlotRequestId>,
    /// Slots of lost task managers. Finished attempts remain scheduled there but hold no slot. If the task manager
    /// returns, any job may get these slots.
    pub(super) lost: BTreeSet<SlotId>,
    pub(super) locations: BTreeMap<TaskManagerId, TaskManagerLocation>,
    /// Requested slots, in grant order; `None`: no pending request.
    pub(super) requested: Option<Vec<SlotKey>>,
    /// The held keys whose slots a grant may replace, in grant order after the requested ones.
    pub(super) movable: Vec<SlotKey>,
    /// The smallest grant that the pending request accepts.
    pub(super) requested_min: usize,
    /// Whether `held` is meant for a successor, and may differ from the schedule.
    pub(super) is_rearranged: bool,
    pub(super) last_request: SlotRequestId,
    /// Last task manager of each slot's subtasks. It may still have their state.
    pub(super) former: BTreeMap<SlotKey, TaskManagerId>,
    /// Start of the current wait for slots; `None`: not waiting.
    pub(super) waiting_since: Option<Instant>,
    /// End of the restart delay; `None`: this master has seen no failover.
    pub(super) start_at: Option<Instant>,
    /// The last restart after the loss of a task manager; `None` if a checkpoint has followed it.
    pub(super) skipped_delay: Option<Instant>,
    /// Whether a new leader still waits for the task managers.
    pub(super) awaits_roll_call: bool,
    /// Pairs of task managers that could not reach each other, until the resource manager is told.
    cuts: BTreeSet<[TaskManagerId; 2]>,
    /// The entitlement that the resource manager knows; `None` until this master has told it.
    pub(super) entitlement: Option<usize>,
    /// The slots to give up for jobs of a higher priority.
    pub(super) reclaimed: BTreeSet<SlotId>,
    /// The text for the job's history.
    pub(super) reclaim_reason: String,
    /// The slots without attempts, as the resource manager knows them.
    pub(super) spare: BTreeSet<SlotId>,
}

impl JobSlots {
    /// Derives the job's slots from the replicated schedule.
    pub(super) fn inherit(job: &JobState) -> Self {
        let mut slots = Self::default();
        let Some(schedule) = &job.schedule else { return slots };
        slots.locations.clone_from(&schedule.task_managers);
        slots.owned = schedule.attempts.values().map(|at| (at.slot, SlotRequestId::default())).collect();
        slots.hold_scheduled(job);
        slots
    }

    /// Starts the restart delay. A failure during a delay does not extend the delay.
    pub(super) fn pause(&mut self, now: Instant, delay: Duration) {
        self.start_at = self.start_at.filter(|&start_at| now < start_at).or(Some(now + delay));
    }

    pub(super) fn reclaim(&mut self, slots: BTreeSet<SlotId>, reason: String) {
        self.reclaimed.extend(slots);
        self.reclaim_reason = reason;
    }

    pub(super) fn forget_returned_reclaims(&mut self) {
        self.reclaimed = self.reclaimed.iter().copied().filter(|slot| self.owns(*slot)).collect();
    }

    pub(super) fn note_cut(&mut self, pair: [TaskManagerId; 2]) {
        self.cuts.insert(pair);
    }

    pub(super) fn take_cuts(&mut self) -> BTreeSet<[TaskManagerId; 2]> {
        std::mem::take(&mut self.cuts)
    }

    /// Holds every scheduled slot that the job still owns.
    pub(super) fn hold_scheduled(&mut self, job: &JobState) {
        let Some(schedule) = &job.schedule else { return };
        for vertex in &job.spec.graph.vertices {
            for (id, scheduled) in &schedule.attempts {
                if id.vertex == vertex.id && self.owns(scheduled.slot) {
                    let key = (vertex.slot_sharing_group.clone(), id.subtask.0);
                    self.former.insert(key.clone(), scheduled.slot.task_manager);
                    self.held.insert(key, scheduled.slot);
                }
            }
        }
    }

    /// Holds exactly the scheduled slots.
    pub(super) fn follow_schedule(&mut self, job: &JobState) {
        self.is_rearranged = false;
        self.held.clear();
        self.hold_scheduled(job);
    }

    /// Gives each key a usable slot of its own, preferably the one that it has. Returns the keys that are left over.
    pub(super) fn assign(&mut self, keys: Vec<SlotKey>, is_usable: impl Fn(SlotId) -> bool) -> Vec<SlotKey> {
        let mut spare: BTreeSet<SlotId> =
            self.owned.keys().copied().filter(|slot| self.owns(*slot) && is_usable(*slot)).collect();
        self.held.retain(|key, slot| keys.binary_search(key).is_ok() && spare.remove(slot));
        let mut missing: Vec<SlotKey> = keys.into_iter().filter(|key| !self.held.contains_key(key)).collect();
        self.held.extend(missing.drain(..spare.len().min(missing.len())).zip(spare));
        missing
    }

    /// Ends the doubling up of keys without attempts, so that their next attempts ask for slots of their own.
    pub(super) fn separate(&mut self, job: &JobState) {
        let before = std::mem::take(&mut self.held);
        self.hold_scheduled(job);
        let mut taken: BTreeSet<SlotId> = self.held.values().copied().collect();
        self.held.extend(before.into_iter().filter(|(_, slot)| taken.insert(*slot)));
    }

    pub(super) fn owns(&self, slot: SlotId) -> bool {
        self.owned.contains_key(&slot) && !self.lost.contains(&slot)
    }

    /// Records a grant. Slots granted for an outdated request become surplus.
    pub(super) fn granted(
        &mut self,
        request: SlotRequestId,
        slots: &[SlotId],
        locations: BTreeMap<TaskManagerId, TaskManagerLocation>,
    ) {
        if request != self.last_request && mutant::active(Mutant::LateGrantDropped) {
            return;
        }
        self.owned.extend(slots.iter().map(|&slot| (slot, request)));
        self.lost.retain(|slot| !slots.contains(slot));
        self.locations.extend(locations);
        let Some(requested) = self.requested.take_if(|_| request == self.last_request) else { return };
        for (key, &slot) in requested.into_iter().chain(std::mem::take(&mut self.movable)).zip(slots) {
            self.former.insert(key.clone(), slot.task_manager);
            self.held.insert(key, slot);
        }
    }

    /// Restores a restarted master's slots: the scheduled slots that the job still owns. A pending request is repeated
    /// later, with a higher id than the previous master used.
    pub(super) fn hold_again(&mut self, slots: BTreeMap<SlotId, SlotRequestId>, last_request: SlotRequestId) {
        self.held.retain(|_, slot| slots.contains_key(slot));
        if !mutant::active(Mutant::FormerSlotsForgotten) {
            self.owned = slots;
        }
        self.last_request = self.last_request.max(last_request);
        self.requested = None;
    }

    /// Tells whether any held slot has no scheduled attempt.
    pub(super) fn hold_in_vain(&self, schedule: Option<&Schedule>) -> bool {
        let scheduled = scheduled_slots(schedule);
        self.held.values().any(|slot| !scheduled.contains(slot))
    }

    /// Stops holding slots that have no scheduled attempt.
    pub(super) fn let_go(&mut self, schedule: Option<&Schedule>) {
        let scheduled = scheduled_slots(schedule);
        self.held.retain(|_, slot| scheduled.contains(slot));
    }

    /// Stops holding slots on the given task managers that have no scheduled attempt.
    pub(super) fn leave(&mut self, task_managers: &BTreeSet<TaskManagerId>, schedule: Option<&Schedule>) {
        let scheduled = scheduled_slots(schedule);
        self.held.retain(|_, slot| scheduled.contains(slot) || !task_managers.contains(&slot.task_manager));
    }

    /// Removes and returns the slots that are lost, or neither held nor scheduled.
    pub(super) fn surplus(&mut self, schedule: Option<&Schedule>) -> BTreeMap<SlotId, SlotRequestId> {
        let used: BTreeSet<SlotId> = self.held.values().copied().chain(scheduled_slots(schedule)).collect();
        let lost = std::mem::take(&mut self.lost);
        let keeps = |slot: &SlotId| used.contains(slot) && !lost.contains(slot);
        let (owned, surplus) = std::mem::take(&mut self.owned).into_iter().partition(|(slot, _)| keeps(slot));
        self.owned = owned;
        self.locations.retain(|id, _| self.owned.keys().any(|slot| slot.task_manager == *id));
        surplus
    }

    /// Counts the slots that the job holds or has requested.
    pub(super) fn demand(&self) -> usize {
        self.owned.len().saturating_sub(self.lost.len()) + self.requested.as_ref().map_or(0, Vec::len)
    }

    pub(super) fn are_awaited(&self) -> bool {
        self.requested.is_some()
    }

    /// Marks a task manager's slots as lost. They must still be returned, because only the job master sees a
    /// reconciliation timeout. A task manager that comes back offers them to all jobs.
    pub(super) fn lose(&mut self, task_manager: TaskManagerId) {
        self.held.retain(|_, slot| slot.task_manager != task_manager);
        self.lost.extend(self.owned.keys().filter(|slot| slot.task_manager == task_manager));
    }
}

pub(super) fn scheduled_slots(schedule: Option<&Schedule>) -> BTreeSet<SlotId> {
    schedule.iter().flat_map(|schedule| schedule.attempts.values().map(|at| at.slot)).collect()
}
