//! Has the standby executors load the job's state round by round, while the job runs.

use tidemill_model::id::TaskManagerId;
use tidemill_model::protocol::{Preload, TaskManagerCommand};
use tidemill_model::time::Instant;

use crate::engine::leader::job_master::slots::scheduled_slots;
use crate::engine::leader::job_master::standing::HostStanding;
use crate::engine::leader::job_master::{JobMaster, JobMasterAction};

/// Loads after which a job on an unfit task manager is held. Slowing its sources would not shorten the rounds.
const UNFIT_LOADS_MAX: u32 = 2;

/// State that a successor loads in about the time that the last round of a warm hand-over may take.
const SMALL_STATE_BYTES: u64 = 4 * 1024 * 1024;

impl JobMaster {
    /// Takes the next step after all standbys have answered. Returns whether to hold the job.
    pub(super) fn warm_up(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> bool {
        let has_rounds = self.checkpoints.as_ref().is_some_and(|it| it.rounds.is_some() || it.hold.is_some());
        let rounds_are_futile = self.is_small_with_slow_barriers();
        if !has_rounds
            && rounds_are_futile
            && self.is_back_pressured(now)
            && let Some(successor) = &mut self.reshape.current.successor
        {
            successor
                .cold_reason
                .get_or_insert_with(|| "the state is small, and barriers wait behind a backlog".to_owned());
        }
        let is_cold = self.reshape.current.successor.as_ref().is_some_and(|it| it.cold_reason.is_some());
        let is_on_unfit = self.hosts.with_standing(HostStanding::is_unfit).any(|host| !self.live_on(host).is_empty());
        let (Some(checkpoints), Some(standby)) = (&mut self.checkpoints, &mut self.reshape.standby) else {
            return false;
        };
        if is_cold || checkpoints.hold.is_some() {
            return true;
        }
        if checkpoints.rounds.is_none() {
            checkpoints.make_due();
        }
        let rounds = checkpoints.rounds.get_or_insert_default();
        if let Some(began) = standby.loading.take() {
            if rounds.loaded(now.since(began)) || rounds_are_futile || is_on_unfit && rounds.loads >= UNFIT_LOADS_MAX {
                return true;
            }
            // A round that completed during the load would only add its age to the next lag.
            rounds.unloaded = None;
            checkpoints.make_due();
        } else if let Some(checkpoint) = rounds.unloaded.take() {
            standby.loading = Some(now);
            let is_base = rounds.loads == 0;
            for host in std::mem::take(&mut standby.ready) {
                let memory_bytes = if is_base { self.expected_memory_bytes(now, host) } else { 0 };
                let preload = Preload { job: self.job.spec.id, checkpoint, memory_bytes };
                self.send(host, TaskManagerCommand::Preload(preload), actions);
            }
        }
        false
    }

    /// Tells whether each round would wait far longer for its barrier than the successor needs for all state.
    fn is_small_with_slow_barriers(&self) -> bool {
        let Some(newest) = self.job.checkpoints.completed.values().next_back() else { return false };
        newest.size_bytes() <= SMALL_STATE_BYTES && newest.completed >= newest.triggered + self.settings.slow_barrier
    }

    fn is_back_pressured(&self, now: Instant) -> bool {
        let executors = self.figures(now);
        let mut subtasks = executors.iter().flat_map(|(.., figures)| &figures.subtasks);
        subtasks.any(|(_, figures)| figures.recent.back_pressured_ms > figures.recent.period_ms() / 2)
    }

    /// Divides the memory of the running executors among the successor's slots.
    fn expected_memory_bytes(&self, now: Instant, host: TaskManagerId) -> u64 {
        let used: u64 = self.figures(now).iter().map(|(.., figures)| figures.process.memory_bytes).sum();
        let slots = scheduled_slots(self.reshape.standby.as_ref().and_then(|standby| standby.schedule.as_ref()));
        used / slots.len().max(1) as u64 * slots.iter().filter(|slot| slot.task_manager == host).count() as u64
    }
}
