//! Gives up the slots that a job of a higher priority has reclaimed, and observes the owner's quota.

use std::collections::BTreeSet;

use tidemill_model::id::ExecutionVertexId;
use tidemill_model::job::JobStatus;

use super::slots::scheduled_slots;
use super::{JobMaster, JobMasterAction};
use crate::engine::leader::resource_manager::ResourceManagerEvent;
use crate::engine::replicated::CommandBody;

impl JobMaster {
    /// Restarts the subtasks in reclaimed slots, and then returns the slots. Returns whether it has made a decision.
    pub(super) fn give_way(&mut self, actions: &mut Vec<JobMasterAction>) -> bool {
        let reclaimed = &mut self.sharing.reclaimed;
        reclaimed.retain(|slot| self.slots.owns(*slot));
        if reclaimed.is_empty()
            || !matches!(self.job.status, JobStatus::Created | JobStatus::Running | JobStatus::Restarting)
        {
            return false;
        }
        let attempts = self.job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        let leaving: BTreeSet<ExecutionVertexId> =
            attempts.filter(|(_, at)| reclaimed.contains(&at.slot)).map(|(vertex, _)| *vertex).collect();
        if leaving.is_empty() {
            // Tasks that still stop have the slots' memory.
            if !self.awaits_stops() {
                let reclaimed = std::mem::take(&mut self.sharing.reclaimed);
                self.slots.held.retain(|_, slot| !reclaimed.contains(slot));
                self.return_surplus(actions);
            }
            return false;
        }
        self.shrinking.skips_wait = true;
        let reason = self.sharing.reason.clone();
        self.decide(CommandBody::Relocate { job: self.job.spec.id, leaving, reason }, actions);
        true
    }

    /// Tells the resource manager which slots are only meant for a successor. Other jobs take those first.
    pub(super) fn report_spare_slots(&mut self, actions: &mut Vec<JobMasterAction>) {
        let mut slots = BTreeSet::new();
        if self.slots.is_rearranged {
            let scheduled = scheduled_slots(self.job.schedule.as_ref());
            slots.extend(self.slots.held.values().filter(|slot| !scheduled.contains(slot)));
        }
        if self.sharing.spare != slots {
            self.sharing.spare.clone_from(&slots);
            actions
                .push(JobMasterAction::Ask(ResourceManagerEvent::SpareSlotsChanged { job: self.job.spec.id, slots }));
        }
    }

    /// Explains why the job cannot grow to this number of slots; `None` if it can, or would not grow.
    pub(super) fn quota_refusal(&self, slots: u32) -> Option<String> {
        self.sharing.allowance.as_ref().filter(|_| slots > self.job.spec.graph.slots_needed())?.refusal(slots)
    }
}
