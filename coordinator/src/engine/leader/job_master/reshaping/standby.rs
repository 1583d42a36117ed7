//! Obtains a successor's slots, and starts its executors while the job runs.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::execution::Schedule;
use tidemill_model::id::TaskManagerId;
use tidemill_model::job::JobSpec;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::protocol::{Preparation, PreparationOutcome, PreparationReport, TaskManagerCommand};
use tidemill_model::status::ReshapeKind;
use tidemill_model::time::Instant;

use super::Standby;
use crate::engine::leader::checkpoint_coordinator::Hold;
use crate::engine::leader::job_master::slots::scheduled_slots;
use crate::engine::leader::job_master::{JobMaster, JobMasterAction};
use crate::engine::leader::placement::{HeldSlots, SlotKey, double_up, place, slot_keys};
use crate::engine::replicated::ReshapeCommand;

/// Time for which a reshape without slots may hold up a drain.
const DRAIN_DELAY_MAX: Duration = Duration::from_secs(5);

impl JobMaster {
    /// Returns whether all executors of the successor are ready, and their task managers can use the job's folder.
    pub(super) fn prepare(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> bool {
        if let Some(standby) = &self.reshape.standby {
            let is_unchecked = |host: &TaskManagerId| self.hosts.standing(*host).is_unchecked;
            return standby.ready == standby.hosts && !standby.hosts.iter().any(is_unchecked);
        }
        let Some(successor) = &self.reshape.current.successor else { return false };
        let keys = slot_keys(&successor.spec.graph);
        let grows = successor.spec.graph.slots_needed() > self.job.spec.graph.slots_needed();
        // A drain has waited for slots before it began.
        let shrinks = self.is_moving() && self.shrink_wait().is_some() && !self.leaving().is_empty();
        let enough = if grows {
            keys.len()
        } else if shrinks {
            1
        } else {
            self.live_slots()
        };
        let Some(held) = self.successor_slots(keys, enough, actions) else {
            let since = *self.reshape.current.lacks_slots_since.get_or_insert(now);
            let leaving = self.leaving();
            if !leaving.is_empty() && now.since(since) >= DRAIN_DELAY_MAX {
                self.reshape.current.obstacle =
                    Some(format!("slots are missing, and {}", self.draining_names(&leaving)));
            }
            return false;
        };
        self.reshape.current.lacks_slots_since = None;
        self.withdraw_request(actions);
        let Some(spec) = self.reshape.current.successor.as_ref().map(|it| it.spec.clone()) else { return false };
        let subtasks = spec.graph.execution_vertices().collect();
        let schedule = place(&spec.graph, self.job.next_attempt(), &subtasks, &held, &self.slots.locations);
        let is_spread = self.job.reshaping.history.back().is_some_and(|newest| newest.kind == ReshapeKind::Spread);
        if is_spread && scheduled_slots(Some(&schedule)) == scheduled_slots(self.job.schedule.as_ref()) {
            // Only the earlier master knew the chosen slots. A hand-over in place would pause the job for nothing.
            let reason = "the slots for the move are gone, because the leader or a task manager has changed".to_owned();
            self.decide_reshape(ReshapeCommand::Abandon { number: self.reshape.current.number, reason }, actions);
            return false;
        }
        self.start_standby(&spec, schedule.task_managers.keys().copied().collect(), Some(schedule), actions);
        false
    }

    /// Reuses the job's slots for `keys`, and requests the rest. Returns `None` until there are `enough`, or all.
    pub(in crate::engine::leader::job_master) fn successor_slots(
        &mut self,
        keys: Vec<SlotKey>,
        enough: usize,
        actions: &mut Vec<JobMasterAction>,
    ) -> Option<HeldSlots> {
        self.slots.is_rearranged = true;
        let missing = self.slots.assign(keys, |slot| self.hosts.is_usable(slot.task_manager));
        self.return_surplus(actions);
        let lacking = enough.saturating_sub(self.slots.held.len()).min(missing.len());
        let held = double_up(self.slots.held.clone(), &missing, &BTreeSet::new()).ok().filter(|_| lacking == 0);
        self.request_missing(missing, lacking.max(1), true, actions);
        held
    }

    /// Gives up the slots that were meant for a successor.
    pub(in crate::engine::leader::job_master) fn restore_slots(&mut self, actions: &mut Vec<JobMasterAction>) {
        if self.slots.is_rearranged {
            self.slots.follow_schedule(&self.job);
            self.withdraw_request(actions);
            self.return_surplus(actions);
        }
    }

    /// Counts the slots whose attempts have not ended.
    pub(in crate::engine::leader::job_master) fn live_slots(&self) -> usize {
        let attempts = self.job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        attempts
            .filter(|(vertex, _)| self.attempts.is_live(**vertex))
            .map(|(_, at)| at.slot)
            .collect::<BTreeSet<_>>()
            .len()
    }

    pub(super) fn start_standby(
        &mut self,
        spec: &JobSpec,
        hosts: BTreeSet<TaskManagerId>,
        schedule: Option<Schedule>,
        actions: &mut Vec<JobMasterAction>,
    ) {
        self.reshape.last_serial += 1;
        for &host in &hosts {
            let preparation = Preparation {
                serial: self.reshape.last_serial,
                spec: spec.clone(),
                attempt: self.job.next_attempt(),
                schedule: schedule.clone(),
                new_job_timeout: None,
            };
            self.send(host, TaskManagerCommand::Prepare(Box::new(preparation)), actions);
        }
        self.reshape.standby =
            Some(Standby { schedule, hosts, ready: BTreeSet::new(), loading: None, is_outdated: false });
    }

    pub(in crate::engine::leader::job_master) fn prepared(&mut self, host: TaskManagerId, report: PreparationReport) {
        let is_current = report.serial == self.reshape.last_serial;
        let Some(standby) = self.reshape.standby.as_mut().filter(|_| is_current) else { return };
        match report.outcome {
            PreparationOutcome::Cold(reason) => {
                // Beginning again ends the rounds, and frees what the other standbys have loaded.
                standby.is_outdated = true;
                let name = self.name_of(host).map(ToString::to_string).unwrap_or_default();
                if let Some(successor) = &mut self.reshape.current.successor {
                    successor.cold_reason = Some(format!("on task manager {name}: {reason}"));
                }
            }
            PreparationOutcome::Ready | PreparationOutcome::Loaded => {
                standby.ready.insert(host);
            }
            PreparationOutcome::Planned(plan) => {
                self.reshape.standby = None;
                self.planned(*plan);
            }
            PreparationOutcome::Failed(failure) => {
                standby.is_outdated = true;
                let sample = self.reshape.current.sample.filter(|_| standby.schedule.is_none());
                // A newer savepoint has replaced the sample, whose files may be gone.
                if sample.is_some_and(|id| !self.job.checkpoints.completed.contains_key(&id)) {
                    return;
                }
                if failure.kind.recoverable() {
                    let name = self.name_of(host).map(ToString::to_string).unwrap_or_default();
                    self.reshape.current.note_failure(format!("on task manager {name}: {}", failure.message));
                } else {
                    self.reshape.current.obstacle = Some(failure.message);
                }
            }
        }
    }

    /// Ends a preparation that has lost an executor, a slot or its hold.
    pub(super) fn check_preparation(&mut self, actions: &mut Vec<JobMasterAction>) {
        let Some(standby) = &self.reshape.standby else { return };
        let mut attempts = standby.schedule.iter().flat_map(|schedule| schedule.attempts.values());
        let has_slots = attempts.all(|at| self.slots.owns(at.slot) && self.usable(at.slot));
        // A planning executor has no slot, and may never answer on an unfit task manager.
        let is_fit = |host: &TaskManagerId| self.hosts.is_registered(*host) && !self.hosts.standing(*host).is_unfit();
        if standby.is_outdated || !has_slots || !standby.hosts.iter().all(is_fit) {
            self.end_preparation(actions);
        } else if let Some(Hold::Failed(reason)) = self.checkpoints.as_ref().and_then(|it| it.hold.as_ref()) {
            self.reshape.current.note_failure(format!("cannot take the last checkpoint: {reason}"));
            self.end_preparation(actions);
        }
    }

    pub(in crate::engine::leader::job_master) fn end_preparation(&mut self, actions: &mut Vec<JobMasterAction>) {
        let standby = self.reshape.standby.take().filter(|_| !mutant::active(Mutant::StandbyForgotten));
        for host in standby.into_iter().flat_map(|standby| standby.hosts) {
            self.send(host, TaskManagerCommand::Dismiss { job: self.job.spec.id }, actions);
        }
        self.reshape.must_resume |= self.checkpoints.as_mut().is_some_and(|checkpoints| checkpoints.end_hold())
            && !mutant::active(Mutant::HoldNeverResumed);
        self.reshape.current.lacks_slots_since = None;
        self.reshape.current.held = None;
        self.reshape.current.saved = None;
    }
}
