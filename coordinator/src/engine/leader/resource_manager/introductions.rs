//! Decides which task managers each job master hears of.
//!
//! Telling each master of each task manager would cost a new leader of a large cluster millions of events. So a job
//! *knows* only the task managers that concern it: those of its schedule, those that report something of it, and those
//! that it is offered for slots or mirrors. It hears of their reports, drains, silence and loss.
//!
//! A job also needs some task manager to plan its upgrade or to publish its output, even if its own are gone. So it is
//! introduced to further ones until it knows a few usable ones, or all.

use std::ops::Bound;

use tidemill_model::id::{JobId, TaskManagerId};

use super::{ResourceManager, ResourceManagerAction};
use crate::engine::leader::job_master::JobMasterEvent;
use crate::engine::leader::message::JobReport;

impl ResourceManager {
    /// Changes the number of usable task managers that each job should know. A small simulated cluster then behaves like
    /// a large one.
    #[must_use]
    pub fn with_known_min(mut self, count: usize) -> Self {
        self.known.count_min = count;
        self
    }

    /// Notes that a job is about to get a task manager's report.
    pub(super) fn note_known(&mut self, job: JobId, host: TaskManagerId, actions: &mut Vec<ResourceManagerAction>) {
        if self.known.add(job, host) && self.draining.contains(&host) {
            let event = JobMasterEvent::DrainingChanged { task_manager: host, draining: true };
            actions.push(ResourceManagerAction::Tell(job, event));
        }
    }

    /// Tells a job of a registered task manager, unless it knows that one.
    pub(super) fn introduce(&mut self, job: JobId, host: TaskManagerId, actions: &mut Vec<ResourceManagerAction>) {
        if self.jobs.contains_key(&job) && !self.known.of(job).contains(&host) {
            self.note_known(job, host, actions);
            actions.extend(self.empty_report(job, host));
        }
    }

    /// Returns the report of a task manager that runs nothing of the job; `None` unless it is registered.
    pub(super) fn empty_report(&self, job: JobId, host: TaskManagerId) -> Option<ResourceManagerAction> {
        self.session(host)?;
        let hello = &self.task_managers.get(&host)?.hello;
        let report = JobReport { zone: hello.zone.clone(), ..JobReport::default() };
        let location = hello.location.clone();
        Some(ResourceManagerAction::Tell(job, JobMasterEvent::TaskManagerRegistered { location, report }))
    }

    /// Introduces a job to further task managers if it knows too few. Unusable ones are better than none.
    pub(super) fn introduce_spares(&mut self, job: JobId, actions: &mut Vec<ResourceManagerAction>) {
        let known = self.known.of(job);
        let is_usable = |host: &TaskManagerId| self.pool.stays_usable(job, *host);
        let last = self.known.last_spare;
        let later = self.task_managers.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let earlier = self.task_managers.iter().take_while(|(host, _)| Some(**host) <= last);
        let unknown = later.chain(earlier).map(|(host, _)| *host).filter(|host| !known.contains(host));
        let missing = self.known.count_min.saturating_sub(known.iter().filter(|host| is_usable(host)).count());
        let mut spares: Vec<TaskManagerId> = unknown.clone().filter(is_usable).take(missing).collect();
        let lacks = spares.len() < missing;
        if lacks {
            let present = known.iter().filter(|host| self.session(**host).is_some()).count() + spares.len();
            let unusable = unknown.filter(|host| !is_usable(host) && self.session(*host).is_some());
            spares.extend(unusable.take(self.known.count_min.saturating_sub(present)));
            self.known.lacking.insert(job);
        } else {
            self.known.lacking.remove(&job);
        }
        for host in spares {
            self.known.last_spare = Some(host);
            self.introduce(job, host, actions);
        }
    }

    /// Offers a task manager that has become usable to the jobs that know too few.
    pub(super) fn introduce_to_lacking(&mut self, actions: &mut Vec<ResourceManagerAction>) {
        for job in self.known.lacking.clone() {
            self.introduce_spares(job, actions);
        }
    }

    /// Gives further task managers to the jobs for which some have just become unfit.
    pub(super) fn replace_unfit_spares(&mut self, actions: &mut Vec<ResourceManagerAction>) {
        for index in 0..actions.len() {
            if let ResourceManagerAction::Tell(job, JobMasterEvent::UnfitHosts(_)) = actions[index] {
                self.introduce_spares(job, actions);
            }
        }
    }

    /// Tells the jobs that know a task manager of its loss.
    pub(super) fn announce_loss(
        &mut self,
        task_manager: TaskManagerId,
        reason: &str,
        actions: &mut Vec<ResourceManagerAction>,
    ) {
        for job in self.known.remove_host(task_manager) {
            if self.jobs.contains_key(&job) {
                let event = JobMasterEvent::TaskManagerLost { task_manager, reason: reason.to_owned() };
                actions.push(ResourceManagerAction::Tell(job, event));
                self.introduce_spares(job, actions);
            }
        }
    }

    /// Tells a job where its mirrors could be.
    pub(super) fn offer_mirror_hosts(&mut self, job: JobId, actions: &mut Vec<ResourceManagerAction>) {
        let zone_of = |host| {
            let hello = &self.task_managers.get(&host)?.hello;
            (!hello.is_embedded).then_some(hello.zone.name.as_str())
        };
        let free = self.pool.mirror_room(job, self.known.of(job), zone_of);
        for host in free.keys() {
            self.introduce(job, *host, actions);
        }
        actions.push(ResourceManagerAction::Tell(job, JobMasterEvent::MirrorHosts { free }));
    }
}
