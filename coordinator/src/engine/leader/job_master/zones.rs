//! Describes where a job runs, and whether it would outlive its zone without a download.

use std::collections::BTreeSet;

use tidemill_model::job::JobStatus;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::restart::RestartStrategy;
use tidemill_model::status::JobZones;
use tidemill_model::zone::Zone;

use super::slots::scheduled_slots;
use super::{JobMaster, JobMasterAction};
use crate::engine::leader::resource_manager::ResourceManagerEvent;

const NO_COPY: &str = "a mirror has no current copy yet; if that lasts, see its progress in `tidemill logs`";
const NO_HOST: &str = "no other host has a mirror yet; the next checkpoint starts one where slots are free; if none are, \
                       add a host, or set taskmanager.zone";
const NO_ZONE: &str = "no other zone has a mirror yet; the next checkpoint starts one where slots are free; if none are, \
                       add a task manager in another zone";

impl JobMaster {
    /// Asks for a zone with room for the whole job, if the job spans zones.
    pub(super) fn look_for_one_zone(&mut self, actions: &mut Vec<JobMasterAction>) {
        let slots = scheduled_slots(self.job.schedule.as_ref());
        let zones: BTreeSet<&str> =
            slots.iter().filter_map(|slot| self.hosts.zone(slot.task_manager)?.given_name()).collect();
        if zones.len() > 1 {
            actions.push(JobMasterAction::Ask(ResourceManagerEvent::PackingWanted { job: self.job.spec.id }));
        } else {
            self.packing = None;
        }
    }

    /// Returns `None` unless the job runs on task managers that have all reported.
    pub fn observe_zones(&self) -> Option<JobZones> {
        let slots =
            Some(self.subtasks_by_slot()).filter(|slots| !slots.is_empty() && self.job.status == JobStatus::Running)?;
        let mut running: BTreeSet<&Zone> = BTreeSet::new();
        let mut copies: BTreeSet<&Zone> = BTreeSet::new();
        let mut gap = None;
        for ((host, key), subtasks) in &slots {
            let zone = self.hosts.zone(*host)?;
            running.insert(zone);
            let mirror = self.mirrors.hosts.get(key).and_then(|mirror| self.hosts.zone(mirror.task_manager));
            let copy = self.mirrors.current(key, subtasks).filter(|id| id != host).and_then(|id| self.hosts.zone(id));
            copies.extend(copy);
            let is_apart = mirror.is_some_and(|other| other.name != zone.name || mutant::active(Mutant::ZonesIgnored));
            if self.job.spec.settings.restart == RestartStrategy::None {
                gap = Some("restarts are disabled");
            } else if self.job.checkpoints.latest().is_none() {
                gap = Some("the job has no checkpoint");
            } else if !is_apart && !zone.is_named {
                gap = Some(NO_HOST);
            } else if !is_apart {
                gap = Some(NO_ZONE);
            } else if copy.is_none() {
                gap = gap.or(Some(NO_COPY));
            }
        }
        let mut notes = Vec::new();
        if running.iter().filter(|zone| zone.is_named).count() > 1 {
            notes.push(
                "the job spans zones, because none had slots for all of it; each zone's loss restarts it".to_owned(),
            );
        }
        notes.extend(gap.filter(|_| self.mirrors.is_wanted).map(|gap| format!("not protected: {gap}")));
        let names = |zones: BTreeSet<&Zone>| zones.into_iter().map(|zone| zone.name.clone()).collect();
        Some(JobZones { running: names(running), copies: names(copies), is_protected: gap.is_none(), notes })
    }
}
