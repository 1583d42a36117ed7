//! Decides which task managers a job must avoid, from the verdicts of their checks.
//!
//! A task manager is unfit for a job if it fails the check of its disk or of the job's checkpoint folder, while another
//! passes both. Without that other task manager, the storage itself may be at fault, and moving would not help. A slow
//! machine must also be much slower than the others. It may still do the work, so the job avoids it only if a fit machine
//! has room. The same holds for a task manager that no other reaches, because a job within it needs no connection.
//!
//! A job without checkpoints may end before any check fails. So it gets no slots while a new task manager's verdict
//! about the default folder is missing.

use std::collections::BTreeMap;

use tidemill_model::health::{CheckSubject, MachineHealth, StorageComparison};
use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::mutant::{self, Mutant};

use super::{ResourceManager, ResourceManagerAction, SessionState, TaskManager};
use crate::engine::leader::{JobMasterEvent, SessionId};

impl ResourceManager {
    /// Names the cluster's default checkpoint folder, which jobs without checkpoints need too.
    #[must_use]
    pub fn with_default_folder(self, default_folder: Option<String>) -> Self {
        Self { default_folder, ..self }
    }

    pub(super) fn lacks_first_verdict(&self) -> bool {
        let Some(folder) = self.default_folder.clone().map(CheckSubject::Folder) else { return false };
        let is_pending = |known: &TaskManager| {
            matches!(known.link, SessionState::Registered { .. })
                && known.has_checks != Some(false)
                && !known.health.0.contains_key(&folder)
        };
        self.task_managers.values().any(is_pending) && !mutant::active(Mutant::StartsBeforeVerdict)
    }

    pub(super) fn note_health(
        &mut self,
        session: SessionId,
        health: MachineHealth,
        actions: &mut Vec<ResourceManagerAction>,
    ) {
        let lacked_verdict = self.lacks_first_verdict();
        let Some((id, known)) = self.of_session(session) else { return };
        known.has_checks = Some(true);
        let before = std::mem::replace(&mut known.health, health);
        if before.failures().any(|(subject, _)| subject.is_storage() && known.health.passes(subject)) {
            self.pool.note_recovery(id);
        }
        if lacked_verdict {
            self.judge_all(actions);
        }
    }

    /// Returns the reason why a job avoids this task manager; `None` if no job does.
    pub(super) fn avoided(&self, id: TaskManagerId) -> Option<String> {
        self.unfit.values().find_map(|unfit| unfit.get(&id).cloned()).or_else(|| self.pool.avoided(id))
    }

    pub(super) fn judge_all(&mut self, actions: &mut Vec<ResourceManagerAction>) {
        let in_cuts = self.task_managers.keys().copied().filter(|id| self.pool.is_in_cut(*id));
        self.unreached = in_cuts.filter(|id| self.is_unreached(*id)).collect();
        let has_doubt = self.task_managers.values().any(|known| known.health.doubtful_storage().next().is_some());
        if has_doubt || !self.unreached.is_empty() || !self.unfit.is_empty() {
            for job in self.jobs.keys().copied().collect::<Vec<_>>() {
                self.judge(job, actions);
            }
        }
    }

    /// Tells whether all other task managers fail to reach this one. It takes two to know which end of a link is broken.
    fn is_unreached(&self, id: TaskManagerId) -> bool {
        let peer = CheckSubject::Peer(self.task_managers[&id].hello.location.data_address.clone());
        let others = self.task_managers.iter().filter(|(other, _)| **other != id);
        let verdicts: Vec<bool> =
            others.filter_map(|(_, other)| other.health.0.get(&peer).map(Result::is_ok)).collect();
        verdicts.len() >= 2 && !verdicts.contains(&true)
    }

    /// Judges for a job master that has just started, and knows of no unfit task manager.
    pub(super) fn judge_anew(&mut self, job: JobId, actions: &mut Vec<ResourceManagerAction>) {
        if self.unfit.remove(&job).is_some() {
            self.pool.exclude(job, [].into());
        }
        self.judge(job, actions);
    }

    fn judge(&mut self, job: JobId, actions: &mut Vec<ResourceManagerAction>) {
        let unfit = self.unfit_for(job);
        if self.unfit.remove(&job).unwrap_or_default() != unfit {
            self.pool.exclude(job, unfit.keys().copied().collect());
            actions.push(ResourceManagerAction::Tell(job, JobMasterEvent::UnfitHosts(unfit.clone())));
        }
        if !unfit.is_empty() {
            self.unfit.insert(job, unfit);
        }
    }

    fn unfit_for(&self, job: JobId) -> BTreeMap<TaskManagerId, String> {
        let mut needs = vec![CheckSubject::Disk];
        needs.extend(self.folders.get(&job).or(self.default_folder.as_ref()).cloned().map(CheckSubject::Folder));
        let all = self.task_managers.values().map(|known| &known.health);
        let needs: Vec<_> = needs.into_iter().map(|subject| StorageComparison::new(subject, all.clone())).collect();
        let fit = self.task_managers.iter().filter(|(id, known)| {
            !self.draining.contains(id)
                && !self.unreached.contains(id)
                && needs.iter().all(|need| known.health.passes(need.subject()) && need.fault(&known.health).is_none())
        });
        let has_room = |id: TaskManagerId| self.pool.free_of(id) > 0 || self.pool.jobs_on(id).contains(&job);
        let mut unfit = BTreeMap::new();
        for (&id, known) in &self.task_managers {
            let machine = || format!("task manager {}", known.hello.location.name);
            if self.unreached.contains(&id) && fit.clone().any(|(other, _)| has_room(*other)) {
                unfit.insert(id, format!("no other task manager reaches {}; open its data port", machine()));
            }
            let fault = |need: &StorageComparison| {
                if mutant::active(Mutant::AllUnfitExcluded) {
                    known.health.failure(need.subject()).cloned()
                } else {
                    need.fault(&known.health)
                }
            };
            let failed = needs.iter().find_map(|need| Some((need.subject(), fault(need)?)));
            let Some((subject, failure)) = failed.filter(|_| !mutant::active(Mutant::UnfitGetsSlots)) else { continue };
            let has_alternative = fit.clone().any(|(other, _)| !failure.is_slow || has_room(*other));
            if has_alternative || mutant::active(Mutant::AllUnfitExcluded) {
                unfit.insert(id, subject.alarm(&machine(), &failure));
            }
        }
        unfit
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidemill_model::health::{CheckDelays, CheckFailure};
    use tidemill_model::id::LeaderEpoch;
    use tidemill_model::protocol::{Report, TaskManagerHello, TaskManagerMessage};
    use tidemill_model::slot::SlotOffer;
    use tidemill_model::time::Instant;
    use tidemill_model::zone::Zone;

    use super::*;
    use crate::engine::fixture::{job_id, task_manager};
    use crate::engine::leader::{FailureDetectorSettings, ResourceManagerEvent};

    fn hello(number: u64) -> TaskManagerHello {
        TaskManagerHello {
            location: task_manager(number.into()),
            slots: SlotOffer { count: 2, memory_bytes: 1024 },
            process_id: 7,
            fence: LeaderEpoch(0),
            reports_jobs: true,
            hands_over: false,
            mirrors: false,
            zone: Zone::default(),
        }
    }

    #[test]
    fn slow_task_manager_is_unfit_only_beside_a_much_faster_one() {
        for (others_wait, is_unfit) in [(0, true), (7, false)] {
            let mut manager = ResourceManager::new(FailureDetectorSettings::default(), []);
            let late = Err(CheckFailure { reason: "no answer".to_owned(), is_slow: true });
            for (number, verdict, wait) in [(1, late, 9), (2, Ok(()), others_wait)] {
                let session = SessionId(number);
                let mut health = MachineHealth::new([(CheckSubject::Disk, verdict)].into());
                health.set_delays(&CheckSubject::Disk, CheckDelays::new(Duration::from_secs(wait), 0));
                for event in [
                    ResourceManagerEvent::Hello { session, hello: hello(number) },
                    ResourceManagerEvent::Message { session, message: TaskManagerMessage::Report(Report::default()) },
                    ResourceManagerEvent::HealthReported { session, health },
                ] {
                    drop(manager.step(Instant::from_origin(Duration::ZERO), event));
                }
            }
            assert_eq!(manager.unfit_for(job_id(5)).contains_key(&task_manager(1).id), is_unfit);
        }
    }
}
