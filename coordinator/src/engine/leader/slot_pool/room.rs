//! Finds room that a job does not need yet: for its mirrors, and for all of it in one zone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::id::{JobId, TaskManagerId};

use super::SlotPool;

/// A zone that could hold a whole job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackingRoom {
    pub zone: String,
    /// A task manager with a free slot, for each of the job's slots outside the zone.
    pub hosts: Vec<TaskManagerId>,
}

impl SlotPool {
    /// Prefers the zone that has most of the job. Returns `None` while any job waits for slots.
    pub fn packing_room(&self, job: JobId) -> Option<PackingRoom> {
        let own = self.hosts_of(job);
        let mut free: BTreeMap<&String, Vec<TaskManagerId>> = BTreeMap::new();
        for (host, vacancy) in self.vacancies.hosts() {
            let has_failed = self.unfit.contains_key(&(job, host)) || self.departures.contains_key(&(job, host));
            let is_sound = self.stays_usable(job, host) && !has_failed && self.cut_from(job, host).next().is_none();
            if let Some(zone) = self.zones.get(&host).filter(|_| is_sound && self.waiting.is_empty()) {
                free.entry(zone).or_default().extend(std::iter::repeat_n(host, vacancy.slots));
            }
        }
        let rooms = free.into_iter().filter_map(|(zone, hosts)| {
            let outside =
                own.iter().filter(|(host, _)| self.zones.get(host) != Some(zone)).map(|(_, count)| count).sum();
            Some(PackingRoom { zone: zone.clone(), hosts: hosts.get(..outside)?.to_vec() })
        });
        rooms.min_by_key(|room| room.hosts.len())
    }

    /// Returns the slots of each task manager on which a job's mirrors may count. `zones` has all task managers.
    ///
    /// Jobs of one zone lose it together, so the job avoids the free slots that those ahead of it count on. If the
    /// other zones then lack room, it also counts on the slots of lower jobs, and at last on the disputed ones.
    pub fn mirror_room(&self, job: JobId, zones: &BTreeMap<TaskManagerId, &str>) -> BTreeMap<TaskManagerId, u32> {
        let own = self.hosts_of(job);
        let home: BTreeSet<&str> = own.keys().filter_map(|host| zones.get(host).copied()).collect();
        let is_at_home = |host: &TaskManagerId| zones.get(host).is_some_and(|zone| home.contains(zone));
        let rank = |job: JobId| (Reverse(self.priority(job)), self.standings.get(&job).map(|it| it.submitted), job);
        let mut disputed: Vec<TaskManagerId> = Vec::new();
        for (other, copies) in self.copies.iter().filter(|(other, _)| rank(**other) < rank(job)) {
            for (host, mirrors) in copies.iter().filter(|(host, _)| is_at_home(host)) {
                let held = self.allocated.on(*host).filter(|(_, holder)| holder == other).count();
                disputed.extend(mirrors.iter().cycle().take(held));
            }
        }
        let lower: Vec<TaskManagerId> = self.reclaimable(job).map(|(slot, _)| slot.task_manager).collect();
        let room = |added: &[TaskManagerId], removed: &[TaskManagerId]| {
            let mut room: BTreeMap<TaskManagerId, u32> = zones.keys().map(|id| (*id, self.free_of(*id))).collect();
            for host in added {
                room.entry(*host).and_modify(|count| *count += 1);
            }
            for host in removed {
                room.entry(*host).and_modify(|count| *count = count.saturating_sub(1));
            }
            room
        };
        let suffices = |room: &BTreeMap<TaskManagerId, u32>| {
            let elsewhere: u32 = room.iter().filter(|(host, _)| !is_at_home(host)).map(|(_, count)| count).sum();
            elsewhere as usize >= own.values().sum()
        };
        let undisputed = [&[][..], &lower].into_iter().map(|added| room(added, &disputed)).find(suffices);
        undisputed.unwrap_or_else(|| room(&lower, &[]))
    }
}
