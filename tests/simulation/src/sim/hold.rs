//! Tasks that wait behind a barrier for their successor.

use tidemill_model::checkpoint::{CheckpointAction, CheckpointCommand};
use tidemill_model::job::JobStatus;

use super::clock::{SECOND, Time};
use super::task::Task;
use super::world::World;
use crate::invariants::reshape_ends;

/// Time without a leader after which a task manager may release held tasks.
const LEADERLESS_MAX: Time = 5 * SECOND;

impl World {
    /// Begins or ends a task's hold.
    pub(super) fn follow_hold(&mut self, task: &mut Task, command: &CheckpointCommand) {
        let checkpoint = command.checkpoint;
        match command.action {
            CheckpointAction::Trigger(_) if !command.suspends => task.hold.at = None,
            CheckpointAction::Trigger(_) | CheckpointAction::Hold(_) => {
                task.hold.at = Some(checkpoint);
                task.hold.unpassed = Some(checkpoint);
                task.hold.vain_since = None;
            }
            CheckpointAction::Round { .. } | CheckpointAction::Aligned => task.hold.at = None,
            CheckpointAction::Abort => task.hold.at = task.hold.at.filter(|held| *held != checkpoint),
            CheckpointAction::Resume => {
                if task.hold.at.take().is_some() {
                    self.watch.totals.reach("task resumed");
                }
            }
            CheckpointAction::NotifyComplete | CheckpointAction::Drain => {}
        }
    }

    /// Allows records past the holds on a task manager that has long been without a leader.
    pub(super) fn excuse_leaderless_holds(&mut self, place: usize) {
        let machine = &mut self.places[place];
        if machine.leaderless_since.is_none_or(|since| self.now - since < LEADERLESS_MAX) {
            return;
        }
        for task in machine.executors.values_mut().flat_map(|executor| executor.tasks.values_mut()) {
            if task.hold.unpassed.take().is_some() && task.is_held() {
                self.watch.totals.reach("task held without a leader");
            }
        }
    }

    /// Checks that a held task has a reason to wait.
    pub(super) fn check_hold(&mut self, task: &mut Task) {
        let job = &self.watch.truth().jobs[&task.attempt.job];
        let is_useless =
            job.status == JobStatus::Restarting || job.status == JobStatus::Running && job.reshaping.pending.is_none();
        let is_wanted = job.stop.is_none() && job.schedule.iter().any(|schedule| schedule.wants(&task.attempt));
        let is_calm = !self.nemesis.active || self.plan.scenario.is_some();
        if !(is_useless && is_wanted && is_calm) {
            task.hold.vain_since = None;
        } else if self.now - *task.hold.vain_since.get_or_insert(self.now)
            > reshape_ends::VAIN_HOLD_MAX.as_secs() * SECOND
        {
            self.watch.wrong(reshape_ends::Violation::Held { attempt: task.attempt });
        }
    }
}
