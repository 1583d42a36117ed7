//! Requests slots, builds the schedule and deploys attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidemill_model::execution::{ExecutionState, Failure, FailureKind, JobDeployment, Schedule, TaskManagerLocation};
use tidemill_model::id::{AttemptNumber, ExecutionAttemptId, ExecutionVertexId, TaskManagerId};
use tidemill_model::job_graph::SlotRequirements;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::protocol::TaskManagerCommand;
use tidemill_model::slot::SlotId;
use tidemill_model::time::Instant;

use super::{JobMaster, JobMasterAction};
use crate::engine::leader::placement::{HeldSlots, SlotKey, place};
use crate::engine::leader::resource_manager::ResourceManagerEvent;
use crate::engine::leader::slot_pool::SlotRequestId;
use crate::engine::replicated::{CommandBody, JobState};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct JobSlots {
    held: HeldSlots,
    /// All slots that the resource manager assigns to the job, with the request that obtained each. Invariant: each
    /// slot is held, scheduled, lost or being returned.
    owned: BTreeMap<SlotId, SlotRequestId>,
    /// Slots of lost task managers. Finished attempts remain scheduled there but hold no slot. If the task manager
    /// returns, any job may get these slots.
    lost: BTreeSet<SlotId>,
    locations: BTreeMap<TaskManagerId, TaskManagerLocation>,
    /// Requested slots, in grant order; `None`: no pending request.
    requested: Option<Vec<SlotKey>>,
    last_request: SlotRequestId,
    /// Last task manager of each slot's subtasks. It may still have their state.
    former: BTreeMap<SlotKey, TaskManagerId>,
    /// Start of the current wait for slots; `None`: not waiting.
    waiting_since: Option<Instant>,
    /// End of the restart delay; `None`: this master has seen no failover.
    start_at: Option<Instant>,
    /// Task managers whose own faults failed an attempt. Replacements prefer other task managers.
    unfit: BTreeSet<TaskManagerId>,
    /// Pairs of task managers that could not reach each other, until the resource manager is told.
    cuts: BTreeSet<[TaskManagerId; 2]>,
}

/// Time for which a job keeps unused slots while it waits for more. Without a limit, two jobs could deadlock on each
/// other's slots. A job gets its returned slots back if no other job requested them.
const HOLDS_IN_VAIN: Duration = Duration::from_secs(5);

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

    pub(super) fn mark_unfit(&mut self, task_manager: TaskManagerId) {
        self.unfit.insert(task_manager);
    }

    pub(super) fn note_cut(&mut self, pair: [TaskManagerId; 2]) {
        self.unfit.extend(pair);
        self.cuts.insert(pair);
    }

    pub(super) fn take_cuts(&mut self) -> BTreeSet<[TaskManagerId; 2]> {
        std::mem::take(&mut self.cuts)
    }

    pub(super) fn leave_unfit(&mut self, schedule: Option<&Schedule>) {
        let unfit = std::mem::take(&mut self.unfit);
        self.leave(&unfit, schedule);
    }

    /// Holds every scheduled slot that the job still owns.
    pub(super) fn hold_scheduled(&mut self, job: &JobState) {
        let Some(schedule) = &job.schedule else { return };
        for vertex in &job.spec.graph.vertices {
            for (id, scheduled) in &schedule.attempts {
                let owned = self.owned.contains_key(&scheduled.slot) && !self.lost.contains(&scheduled.slot);
                if id.vertex == vertex.id && owned {
                    let key = (vertex.slot_sharing_group.clone(), id.subtask.0);
                    self.former.insert(key.clone(), scheduled.slot.task_manager);
                    self.held.insert(key, scheduled.slot);
                }
            }
        }
    }

    /// Records a grant. Slots granted for an outdated request become surplus.
    fn granted(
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
        for (key, &slot) in requested.into_iter().zip(slots) {
            self.former.insert(key.clone(), slot.task_manager);
            self.held.insert(key, slot);
        }
    }

    /// Restores a restarted master's slots: the scheduled slots that the job still owns. A pending request is repeated
    /// later, with a higher id than the previous master used.
    fn hold_again(&mut self, slots: BTreeMap<SlotId, SlotRequestId>, last_request: SlotRequestId) {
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
    fn let_go(&mut self, schedule: Option<&Schedule>) {
        let scheduled = scheduled_slots(schedule);
        self.held.retain(|_, slot| scheduled.contains(slot));
    }

    /// Stops holding slots on the given task managers that have no scheduled attempt.
    fn leave(&mut self, task_managers: &BTreeSet<TaskManagerId>, schedule: Option<&Schedule>) {
        let scheduled = scheduled_slots(schedule);
        self.held.retain(|_, slot| scheduled.contains(slot) || !task_managers.contains(&slot.task_manager));
    }

    /// Removes and returns the slots that are lost, or neither held nor scheduled.
    fn surplus(&mut self, schedule: Option<&Schedule>) -> BTreeMap<SlotId, SlotRequestId> {
        let used: BTreeSet<SlotId> = self.held.values().copied().chain(scheduled_slots(schedule)).collect();
        let lost = std::mem::take(&mut self.lost);
        let keeps = |slot: &SlotId| used.contains(slot) && !lost.contains(slot);
        let (owned, surplus) = std::mem::take(&mut self.owned).into_iter().partition(|(slot, _)| keeps(slot));
        self.owned = owned;
        self.locations.retain(|id, _| self.owned.keys().any(|slot| slot.task_manager == *id));
        surplus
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

fn scheduled_slots(schedule: Option<&Schedule>) -> BTreeSet<SlotId> {
    schedule.iter().flat_map(|schedule| schedule.attempts.values().map(|at| at.slot)).collect()
}

impl JobMaster {
    pub(super) fn slots_granted(
        &mut self,
        request: SlotRequestId,
        slots: &[SlotId],
        locations: BTreeMap<TaskManagerId, TaskManagerLocation>,
        actions: &mut Vec<JobMasterAction>,
    ) {
        self.slots.granted(request, slots, locations);
        self.return_surplus(actions);
    }

    pub(super) fn slots_held(
        &mut self,
        slots: BTreeMap<SlotId, SlotRequestId>,
        last_request: SlotRequestId,
        actions: &mut Vec<JobMasterAction>,
    ) {
        self.slots.hold_again(slots, last_request);
        self.return_surplus(actions);
    }

    /// Returns unneeded slots to the resource manager, so that other jobs can use them immediately.
    pub(super) fn return_surplus(&mut self, actions: &mut Vec<JobMasterAction>) {
        let slots = self.slots.surplus(self.job.schedule.as_ref());
        if !slots.is_empty() {
            let job = self.job.spec.id;
            actions.push(JobMasterAction::Ask(ResourceManagerEvent::SlotsReturned { job, slots }));
        }
    }

    /// Requests slots for the awaiting subtasks, then proposes a schedule. First waits for the restart delay and for
    /// replaced attempts to stop.
    pub(super) fn drive_scheduling(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) {
        if self.slots.start_at.is_some_and(|start_at| now < start_at) || self.attempts.are_stopping() {
            return;
        }
        let mut missing = self.missing_slots(&self.job.awaiting);
        if missing.is_empty() {
            self.slots.waiting_since = None;
            self.withdraw_request(actions);
            let next = self.job.next_attempt();
            let awaiting = &self.job.awaiting;
            let schedule = place(&self.job.spec.graph, next, awaiting, &self.slots.held, &self.slots.locations);
            tracing::debug!(job_id = %self.job.spec.id, plan = %schedule, "schedule");
            return self.decide(CommandBody::RecordSchedule { job: self.job.spec.id, schedule }, actions);
        }
        let since = *self.slots.waiting_since.get_or_insert(now);
        if now.since(since) >= HOLDS_IN_VAIN && self.slots.hold_in_vain(self.job.schedule.as_ref()) {
            self.slots.let_go(self.job.schedule.as_ref());
            self.return_surplus(actions);
            missing = self.missing_slots(&self.job.awaiting);
        }
        self.request_missing(missing, actions);
    }

    /// Requests the slots, unless the same request is pending.
    pub(super) fn request_missing(&mut self, missing: Vec<SlotKey>, actions: &mut Vec<JobMasterAction>) {
        if self.slots.requested.as_ref() == Some(&missing) {
            return;
        }
        let mut requirements = SlotRequirements::default();
        for (group, _) in &missing {
            *requirements.0.entry(group.clone()).or_default() += 1;
        }
        let former = missing.iter().map(|key| self.slots.former.get(key).copied()).collect();
        self.slots.requested = Some(missing);
        self.request_slots(requirements, former, actions);
    }

    /// Withdraws the pending request, for example after a task manager with held slots returns or stops draining.
    pub(super) fn withdraw_request(&mut self, actions: &mut Vec<JobMasterAction>) {
        if self.slots.requested.take().is_some() {
            self.request_slots(SlotRequirements::default(), Vec::new(), actions);
        }
    }

    fn request_slots(
        &mut self,
        requirements: SlotRequirements,
        former: Vec<Option<TaskManagerId>>,
        actions: &mut Vec<JobMasterAction>,
    ) {
        let request = SlotRequestId(self.slots.last_request.0 + 1);
        self.slots.last_request = request;
        let job = self.job.spec.id;
        actions.push(JobMasterAction::Ask(ResourceManagerEvent::SlotsRequested { job, request, requirements, former }));
    }

    /// Returns the slots that the subtasks' next attempts need and the job lacks, ordered by slot sharing group.
    pub(super) fn missing_slots(&self, vertices: &BTreeSet<ExecutionVertexId>) -> Vec<SlotKey> {
        let group = |id: &ExecutionVertexId| Some(self.job.spec.graph.vertex(id.vertex)?.slot_sharing_group.clone());
        let needed = vertices.iter().filter_map(|id| Some((group(id)?, id.subtask.0)));
        let usable = |key: &SlotKey| self.slots.held.get(key).is_some_and(|slot| self.usable(*slot));
        needed.collect::<BTreeSet<SlotKey>>().into_iter().filter(|key| !usable(key)).collect()
    }

    /// Deploys a schedule's attempts. The schedule must already be applied.
    pub(super) fn deploy_all(&mut self, schedule: &Schedule, actions: &mut Vec<JobMasterAction>) {
        for &vertex in schedule.attempts.keys() {
            self.attempts.set_state(vertex, ExecutionState::Scheduled);
        }
        for (&task_manager, location) in &schedule.task_managers {
            self.hosts.mark_used(task_manager);
            let reason = || format!("task manager {} left before the deployment", location.name);
            if !self.hosts.is_registered(task_manager) {
                self.lost(task_manager, &reason());
            } else if self.slots.lost.iter().any(|slot| slot.task_manager == task_manager) {
                // The task manager was lost and has returned, so other jobs may hold its slots.
                self.lose_attempts(task_manager, &reason());
            } else {
                self.deploy_on(task_manager, |attempt| schedule.wants(attempt), actions);
            }
        }
        self.release_unused_hosts(actions);
        self.return_surplus(actions);
    }

    /// Releases the job on task managers that no longer have scheduled attempts.
    fn release_unused_hosts(&mut self, actions: &mut Vec<JobMasterAction>) {
        let Some(schedule) = &self.job.schedule else { return };
        for task_manager in self.hosts.take_unused(schedule) {
            self.send(task_manager, TaskManagerCommand::Release { job: self.job.spec.id }, actions);
        }
    }

    /// Deploys a task manager's scheduled attempts that pass the filter, with one deployment per attempt number. A
    /// region's attempts share a number, so each deployment names all peers of its tasks.
    pub(super) fn deploy_on(
        &mut self,
        task_manager: TaskManagerId,
        wanted: impl Fn(&ExecutionAttemptId) -> bool,
        actions: &mut Vec<JobMasterAction>,
    ) {
        let Some(schedule) = &self.job.schedule else { return };
        let job = self.job.spec.id;
        let mut by_number: BTreeMap<AttemptNumber, Vec<ExecutionAttemptId>> = BTreeMap::new();
        for (attempt, slot) in schedule.attempt_ids(job) {
            if slot.task_manager == task_manager && wanted(&attempt) {
                by_number.entry(attempt.attempt).or_default().push(attempt);
            }
        }
        let mut irretrievable = Vec::new();
        for (number, start) in by_number {
            let here = |scheduled: &&ExecutionVertexId| schedule.attempts[*scheduled].slot.task_manager == task_manager;
            let own = schedule.attempts.iter().filter(|(_, scheduled)| scheduled.attempt == number);
            let schedule = Schedule {
                attempts: own.clone().map(|(vertex, scheduled)| (*vertex, *scheduled)).collect(),
                task_managers: schedule.task_managers.clone(),
            };
            let vertices: Vec<ExecutionVertexId> = own.map(|(vertex, _)| vertex).filter(here).copied().collect();
            match self.job.restore(&vertices) {
                Ok(restore) => {
                    let deployment = JobDeployment { job, schedule, start, restore };
                    let command = TaskManagerCommand::Deploy { spec: Box::new(self.job.spec.clone()), deployment };
                    self.send(task_manager, command, actions);
                }
                Err(_) => irretrievable.extend(start),
            }
        }
        for attempt in irretrievable {
            let message =
                "the attempt is gone, although it took part in checkpoints after the one that it started from";
            let cause = Failure {
                kind: FailureKind::ExecutorLost,
                vertex: Some(attempt.vertex),
                operator: None,
                message: message.to_owned(),
            };
            self.attempt_lost(attempt.vertex, cause);
        }
    }
}
