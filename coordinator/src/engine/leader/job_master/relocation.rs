//! Moves attempts off draining task managers as soon as other task managers have free slots.

use std::collections::BTreeSet;

use tidemill_model::id::{ExecutionVertexId, TaskManagerId};
use tidemill_model::slot::SlotId;

use super::{JobMaster, JobMasterAction};
use crate::engine::replicated::CommandBody;

impl JobMaster {
    pub(super) fn draining_changed(
        &mut self,
        task_manager: TaskManagerId,
        draining: bool,
        actions: &mut Vec<JobMasterAction>,
    ) {
        if draining {
            self.hosts.start_draining(task_manager);
        } else if self.hosts.stop_draining(task_manager) {
            // Return the slots obtained for the cancelled relocation.
            self.slots.hold_scheduled(&self.job);
            self.return_surplus(actions);
        }
    }

    /// Tells whether the slot's task manager is registered and not draining.
    pub(super) fn usable(&self, slot: SlotId) -> bool {
        self.hosts.is_registered(slot.task_manager) && !self.hosts.is_draining(slot.task_manager)
    }

    /// Replaces the regions on draining task managers once slots are available for all of them. They keep running until
    /// then.
    pub(super) fn drive_relocation(&mut self, actions: &mut Vec<JobMasterAction>) {
        // Wait for the takeover to end. It would count adopted attempts that move immediately as restarted.
        let idle = !self.hosts.any_draining() && !self.slots.are_awaited();
        if idle || self.reconciliation.is_some() {
            return;
        }
        let leaving = self.leaving();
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
        self.request_missing(missing, actions);
    }

    /// Returns the live subtasks on draining task managers. Finished subtasks need not move.
    fn leaving(&self) -> BTreeSet<ExecutionVertexId> {
        let Some(schedule) = &self.job.schedule else { return BTreeSet::new() };
        let live = |vertex: &ExecutionVertexId| self.attempts.is_live(*vertex);
        let drains = schedule.attempts.iter().filter(|(_, at)| self.hosts.is_draining(at.slot.task_manager));
        drains.map(|(&vertex, _)| vertex).filter(live).collect()
    }

    /// Returns a message that names the task managers of the `leaving` subtasks.
    fn draining_names(&self, leaving: &BTreeSet<ExecutionVertexId>) -> String {
        let attempts = self.job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        let hosts: BTreeSet<TaskManagerId> =
            attempts.filter(|(vertex, _)| leaving.contains(vertex)).map(|(_, at)| at.slot.task_manager).collect();
        let names: Vec<String> = hosts.into_iter().filter_map(|id| self.name_of(id)).map(ToString::to_string).collect();
        match &names[..] {
            [name] => format!("task manager {name} is draining"),
            _ => format!("task managers {} are draining", names.join(", ")),
        }
    }
}
