//! Drains a job: tells running attempts to finish as if their sources had no more input.

use std::collections::BTreeSet;

use tidemill_model::checkpoint::CheckpointAction;
use tidemill_model::execution::ExecutionState;
use tidemill_model::id::{CheckpointId, ExecutionVertexId, TaskManagerId};
use tidemill_model::job::StopMode;

use super::{JobMaster, JobMasterAction};

impl JobMaster {
    /// Sends the drain command once to each running attempt. A replacement attempt also receives it, and drains from
    /// its restored checkpoint.
    pub(super) fn drive_drain(&mut self, actions: &mut Vec<JobMasterAction>) {
        if self.job.stop != Some(StopMode::Drain) {
            return;
        }
        let Some(schedule) = &self.job.schedule else { return };
        let runs = |vertex: &ExecutionVertexId| self.attempts.state(*vertex) == Some(&ExecutionState::Running);
        let untold: BTreeSet<_> = schedule
            .attempt_ids(self.job.spec.id)
            .filter(|(attempt, slot)| {
                runs(&attempt.vertex)
                    && self.hosts.is_registered(slot.task_manager)
                    && !self.attempts.is_drained(attempt)
            })
            .map(|(attempt, _)| attempt)
            .collect();
        if untold.is_empty() {
            return;
        }
        self.tell_attempts(CheckpointAction::Drain, CheckpointId(0), |attempt| untold.contains(attempt), actions);
        self.attempts.mark_drained(untold);
    }

    /// Schedules a repeat of the drain command, which may have been lost with a task manager's previous session.
    pub(super) fn drain_again(&mut self, task_manager: TaskManagerId) {
        let Some(schedule) = &self.job.schedule else { return };
        let there = schedule.attempt_ids(self.job.spec.id).filter(|(_, slot)| slot.task_manager == task_manager);
        for (attempt, _) in there {
            self.attempts.unmark_drained(&attempt);
        }
    }
}
