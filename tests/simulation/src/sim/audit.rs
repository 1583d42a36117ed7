//! Periodic checks while the faults last: the jobs' deadlines, zones and priorities, and the files of their checkpoints.

use tidemill_model::id::JobId;
use tidemill_model::job::JobStatus;

use super::clock::{MILLISECOND, Time};
use super::event::Event;
use super::network::Process;
use super::sickness::{Defect, StorageFault};
use super::world::World;
use crate::invariants::restores;

const AUDIT_INTERVAL: Time = 250 * MILLISECOND;

impl World {
    pub(super) fn audit(&mut self) {
        if !self.nemesis.active {
            return;
        }
        self.after(AUDIT_INTERVAL, Event::Audit);
        if let Err(violation) = self.checkpoints_are_whole() {
            self.watch.wrong(violation);
        }
        if let Err(violation) = self.audit_zones() {
            self.watch.wrong(violation);
        }
        if let Err(violation) = self.audit_priorities() {
            self.watch.wrong(violation);
        }
        if let Err(violation) = self.audit_epochs() {
            self.watch.wrong(violation);
        }
        if self.plan.has_deadlines() {
            let jobs: Vec<JobId> =
                self.watch.truth().jobs.keys().copied().filter(|job| self.has_storage(*job)).collect();
            let is_slow_worker =
                |defect: &Defect| matches!(defect, Defect::Mount(Process::TaskManager(_), StorageFault::Slow));
            self.watch.check_progress(&jobs, self.nemesis.defects().any(is_slow_worker));
        }
    }

    /// Tells whether any coordinator can use the job's folder. The plans leave a majority and enough task managers.
    fn has_storage(&self, job: JobId) -> bool {
        (0..self.coordinators.len()).any(|node| self.storage_fault(Process::Coordinator(node), job).is_none())
    }

    fn checkpoints_are_whole(&self) -> Result<(), restores::Violation> {
        for (&job, state) in self.watch.truth().jobs.iter().filter(|(_, state)| state.status == JobStatus::Running) {
            for (&checkpoint, completed) in &state.checkpoints.completed {
                if let Some(path) = completed.paths().find(|path| !self.storage.has(job, path)) {
                    return Err(restores::Violation::Incomplete { job, checkpoint, path: path.to_owned() });
                }
            }
        }
        Ok(())
    }
}
