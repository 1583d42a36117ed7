//! Takes slots from jobs of a lower priority, for a request that the free slots cannot meet.
//!
//! Slots in which nothing runs yet go first. Then the lowest priority doubles up, and only then do its jobs lose their
//! last slots and wait. But the taker's mirrors, and one zone for all of it, count more than doubling up.
//! Among equals, jobs that resume from a checkpoint go first, and the youngest of them. A
//! reclaimed slot stays allocated until its job has stopped using it and returns it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::sharing::Priority;
use tidemill_model::slot::SlotId;

use super::SlotPool;
use super::order::PriorityClaim;

/// An order to a job to give up slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotReclaim {
    pub job: JobId,
    pub slots: BTreeSet<SlotId>,
    /// The text for the job's history.
    pub reason: String,
}

impl SlotPool {
    /// Returns the orders that the waiting jobs' claims call for, and that were not given yet.
    pub fn reclaim(&mut self) -> Vec<SlotReclaim> {
        if !std::mem::take(&mut self.is_plan_due) || !self.has_requests() {
            return Vec::new();
        }
        let mut orders: BTreeMap<JobId, SlotReclaim> = BTreeMap::new();
        let mut claimed = 0;
        for claim in &self.claims_above(Priority::Low) {
            claimed += claim.count;
            let lacking = claimed.saturating_sub(self.coming(claim.job)).min(claim.count);
            // A job that has not asked yet may be in a long restart delay.
            if lacking == 0 || !self.waiting.contains_key(&claim.job) {
                continue;
            }
            let reason = format!("{} has the priority {}, and needs slots", self.title(claim.job), claim.priority);
            for (slot, job) in self.choose_victims(claim, lacking) {
                self.reclaimed.insert(slot);
                let order = SlotReclaim { job, slots: BTreeSet::new(), reason: reason.clone() };
                orders.entry(job).or_insert(order).slots.insert(slot);
            }
        }
        orders.into_values().collect()
    }

    /// Counts the slots that a job could use, and that are free or about to be.
    pub(super) fn coming(&self, job: JobId) -> usize {
        self.vacant_for(job) + self.reclaimed.iter().filter(|slot| self.stays_usable(job, slot.task_manager)).count()
    }

    /// Tells whether any of these task managers has a slot that is free, or that the job holds or could take.
    pub fn has_slot_on(&self, job: JobId, hosts: &BTreeSet<TaskManagerId>) -> bool {
        let mut slots = self.allocated.of_job(job).chain(self.reclaimable(job).map(|(slot, _)| slot));
        hosts.iter().any(|host| self.free_of(*host) > 0) || slots.any(|slot| hosts.contains(&slot.task_manager))
    }

    /// Lists the slots that a job could take from others, each with its holder.
    pub(super) fn reclaimable(&self, job: JobId) -> impl Iterator<Item = (SlotId, JobId)> {
        let priority = self.priority(job);
        let lower = self.priorities.range(..priority).flat_map(|(_, jobs)| jobs).copied();
        let giving = lower.filter(move |holder| self.priority(*holder) < priority && self.standings[holder].gives_way);
        let held = giving.flat_map(|holder| self.allocated.of_job(holder).map(move |slot| (slot, holder)));
        held.filter(move |(slot, _)| self.stays_usable(job, slot.task_manager) && !self.reclaimed.contains(slot))
    }

    /// Chooses `lacking` slots. They are all in one zone if that harms no higher priority, and gives the taker its
    /// whole claim there.
    fn choose_victims(&self, claim: &PriorityClaim, lacking: usize) -> Vec<(SlotId, JobId)> {
        let mut anywhere = self.cheapest(claim.job, None);
        let ceiling = anywhere.iter().take(lacking).map(|(_, holder)| self.priority(*holder)).max();
        let zone_of = |slot: &SlotId| self.zones.get(&slot.task_manager);
        let own = self.hosts_of(claim.job);
        let holds_all = |zone: &&String| {
            let taken = anywhere
                .iter()
                .filter(|(slot, job)| zone_of(slot) == Some(zone) && Some(self.priority(*job)) <= ceiling);
            let vacant = self.vacancies.zones().find(|(name, _)| *name == Some(zone.as_str()));
            let reclaimed = self.reclaimed.iter().filter(|slot| zone_of(slot) == Some(zone));
            let coming = vacant.map_or(0, |(_, vacancies)| vacancies.slots) + reclaimed.count();
            let is_home = own.keys().all(|host| self.zones.get(host) == Some(zone));
            is_home && coming + taken.take(lacking).count() >= claim.count
        };
        let mut tried = BTreeSet::new();
        if let Some(zone) =
            anywhere.iter().filter_map(|(slot, _)| zone_of(slot)).filter(|it| tried.insert(*it)).find(holds_all)
        {
            anywhere = self.cheapest(claim.job, Some(zone));
        }
        anywhere.truncate(lacking);
        anywhere
    }

    /// Sorts the reclaimable slots by the harm that their loss does. Those outside a given `zone` come last.
    fn cheapest(&self, job: JobId, zone: Option<&String>) -> Vec<(SlotId, JobId)> {
        let is_spare = |slot: &SlotId, holder: JobId| self.spare.get(&holder).is_some_and(|spare| spare.contains(slot));
        let count_used = |holder: JobId| {
            self.allocated
                .of_job(holder)
                .filter(|slot| !is_spare(slot, holder) && !self.reclaimed.contains(slot))
                .count()
        };
        let mut in_use: BTreeMap<JobId, usize> = BTreeMap::new();
        let wished = self.waiting.get(&job).map_or(&[][..], |waiting| &waiting.wish.missing);
        let is_outside = |slot: &SlotId| zone.is_some() && self.zones.get(&slot.task_manager) != zone;
        let is_cold = |slot: &SlotId| !wished.contains(&Some(slot.task_manager));
        let mut candidates: Vec<(SlotId, JobId)> = self.reclaimable(job).collect();
        candidates.sort_by_cached_key(|(slot, _)| (is_outside(slot), is_cold(slot), *slot));
        let mut ranked = Vec::new();
        for (slot, holder) in candidates {
            let standing = &self.standings[&holder];
            let is_used = !is_spare(&slot, holder);
            let left = in_use.entry(holder).or_insert_with(|| count_used(holder));
            *left -= usize::from(is_used);
            let stops = is_used && (!self.shrinks_jobs || *left < standing.slots_min);
            let among_equals =
                (is_cold(&slot), stops, !standing.takes_checkpoints, Reverse((standing.submitted, holder)));
            let harm = (is_outside(&slot), is_used, standing.priority, among_equals);
            ranked.push((harm, slot, holder));
        }
        ranked.sort_by_key(|(harm, ..)| *harm);
        ranked.into_iter().map(|(_, slot, holder)| (slot, holder)).collect()
    }
}
