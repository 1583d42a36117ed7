//! Tells the jobs and the slot pool which task managers each job must avoid, whenever the [`Findings`] change.
//!
//! A job without checkpoints may end before any check fails. So it gets no slots while a new task manager's verdict
//! about the default folder is missing.

use std::collections::BTreeMap;

use tidemill_model::health::{CheckSubject, MachineHealth, NetworkMounts};
use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::mutant::{self, Mutant};

use super::findings::Findings;
use super::{ResourceManager, ResourceManagerAction, SessionState, TaskManager};
use crate::engine::leader::{JobMasterEvent, SessionId};

#[derive(Debug, Default)]
pub(super) struct FitnessState {
    /// The mounts by which folders are grouped into stores.
    mounts: NetworkMounts,
    /// The findings by which all jobs were last judged.
    findings: Findings,
    /// For each task manager, a reason for which a job has avoided it since then.
    avoided: BTreeMap<TaskManagerId, String>,
}

impl ResourceManager {
    pub fn note_mounts(&mut self, mounts: NetworkMounts) {
        self.fitness.mounts = mounts;
    }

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
        self.fitness.avoided.get(&id).cloned().or_else(|| self.pool.avoided(id))
    }

    pub(super) fn judge_all(&mut self, actions: &mut Vec<ResourceManagerAction>) {
        let findings = self.findings(&self.fitness.mounts);
        if findings != self.fitness.findings {
            self.fitness.findings = findings;
            self.fitness.avoided.clear();
            for job in self.jobs.keys().copied().collect::<Vec<_>>() {
                self.judge(job, actions);
            }
        }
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
        for (id, reason) in &unfit {
            self.fitness.avoided.entry(*id).or_insert_with(|| reason.clone());
        }
        if self.unfit.remove(&job).unwrap_or_default() != unfit {
            self.pool.exclude(job, unfit.keys().copied().collect());
            actions.push(ResourceManagerAction::Tell(job, JobMasterEvent::UnfitHosts(unfit.clone())));
        }
        if !unfit.is_empty() {
            self.unfit.insert(job, unfit);
        }
    }

    fn unfit_for(&self, job: JobId) -> BTreeMap<TaskManagerId, String> {
        let folder = self.folders.get(&job).or(self.default_folder.as_ref());
        self.fitness.findings.unfit_for(job, folder.map(String::as_str), &self.fitness.mounts)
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
            is_embedded: false,
            zone: Zone::default(),
        }
    }

    /// Registers a task manager for each report, and ticks.
    fn manager(reports: impl IntoIterator<Item = MachineHealth>) -> ResourceManager {
        let mut manager = ResourceManager::new(FailureDetectorSettings::default(), []);
        let mut mounts = NetworkMounts::default();
        mounts.add([("/mnt/a".to_owned(), String::new())]);
        manager.note_mounts(mounts);
        for (number, health) in (1..).zip(reports) {
            let session = SessionId(number);
            for event in [
                ResourceManagerEvent::Hello { session, hello: hello(number) },
                ResourceManagerEvent::Message { session, message: TaskManagerMessage::Report(Report::default()) },
                ResourceManagerEvent::HealthReported { session, health },
            ] {
                drop(manager.step(Instant::default(), event));
            }
        }
        drop(manager.step(Instant::default(), ResourceManagerEvent::Tick));
        manager
    }

    /// Returns the numbers of the task managers that a job with this folder avoids. Each report lists folders, the
    /// failing ones after an exclamation mark.
    fn avoided(reports: &[&str], folder: &str) -> Vec<u128> {
        let verdict = |word: &str| {
            let failure = word.starts_with('!').then(|| CheckFailure { reason: "refused".to_owned(), is_slow: false });
            let subject = match word.trim_start_matches('!') {
                "disk" => CheckSubject::Disk,
                url => CheckSubject::Folder(url.to_owned()),
            };
            (subject, failure.map_or(Ok(()), Err))
        };
        let health = |report: &&str| ["disk"].into_iter().chain(report.split_whitespace()).map(verdict).collect();
        let mut manager = manager(reports.iter().map(health).map(MachineHealth::new));
        drop(manager.step(
            Instant::default(),
            ResourceManagerEvent::FolderNamed { job: job_id(5), directory: folder.to_owned() },
        ));
        drop(manager.step(Instant::default(), ResourceManagerEvent::JobStarted { job: job_id(5) }));
        let unfit = manager.unfit.get(&job_id(5)).into_iter().flat_map(BTreeMap::keys);
        unfit.inspect(|id| assert!(manager.avoided(**id).is_some())).map(|id| id.0.as_u128()).collect()
    }

    #[test]
    fn job_avoids_a_machine_that_fails_all_samples_of_its_store() {
        let reports = ["!/mnt/a/1 !/mnt/a/2 /mnt/b/1", "/mnt/a/1 /mnt/a/2 /mnt/b/1"];
        assert_eq!(avoided(&reports, "/mnt/a/9"), [1]);
        assert_eq!(avoided(&reports, "/mnt/b/9"), [0; 0]);
        assert_eq!(avoided(&["!s3://b/1", "s3://b/1", ""], "s3://b/9"), [1]);
    }

    #[test]
    fn machine_that_fails_some_folders_is_unfit_only_for_those() {
        let reports = ["!/mnt/a/1 /mnt/a/2", "/mnt/a/1 /mnt/a/2"];
        assert_eq!(avoided(&reports, "/mnt/a/1"), [1]);
        assert_eq!(avoided(&reports, "/mnt/a/9"), [0; 0]);
    }

    #[test]
    fn no_machine_is_blamed_for_a_folder_that_none_passes() {
        for folder in ["s3://b/1", "s3://b/9"] {
            assert_eq!(avoided(&["!s3://b/1", "s3://b/2", ""], folder), [0; 0]);
            assert_eq!(avoided(&["!s3://b/1", "s3://b/1 !disk"], folder), [0; 0]);
        }
        assert_eq!(avoided(&["!s3://b/1", "s3://b/2", "!disk"], "s3://b/9"), [3]);
    }

    #[test]
    fn findings_ignore_which_healthy_folders_are_checked() {
        let findings = |passed: &str| {
            let failure = Err(CheckFailure { reason: "refused".to_owned(), is_slow: false });
            let folder = |url: &str| CheckSubject::Folder(url.to_owned());
            let sick = [(CheckSubject::Disk, Ok(())), (folder("/mnt/1"), failure)];
            let healthy = [CheckSubject::Disk, folder("/mnt/1"), folder(passed)].map(|subject| (subject, Ok(())));
            manager([MachineHealth::new(sick.into()), MachineHealth::new(healthy.into())]).fitness.findings
        };
        assert_eq!(findings("/mnt/2"), findings("/mnt/3"));
        assert_ne!(findings("/mnt/2"), Findings::default());
    }

    #[test]
    fn slow_task_manager_is_unfit_only_beside_a_much_faster_one() {
        for (others_wait, is_unfit) in [(0, true), (7, false)] {
            let late = Err(CheckFailure { reason: "no answer".to_owned(), is_slow: true });
            let manager = manager([(late, 9), (Ok(()), others_wait)].map(|(verdict, wait)| {
                let mut health = MachineHealth::new([(CheckSubject::Disk, verdict)].into());
                health.set_delays(&CheckSubject::Disk, CheckDelays::new(Duration::from_secs(wait), 0));
                health
            }));
            assert_eq!(manager.unfit_for(job_id(5)).contains_key(&task_manager(1).id), is_unfit);
        }
    }
}
