//! The order in which jobs get slots: by priority, then recovering jobs before others, then by submission.
//!
//! Within one priority, a small request may overtake a request that cannot be met yet. But the slots that a recovering
//! job lacks are owed to it, even before it asks: it may still be stopping its tasks, or waiting for its restart delay.
//! A job of a higher priority claims all that it lacks, unless the cluster could not hold it anyway.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::id::JobId;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::sharing::Priority;
use tidemill_model::slot::SlotId;

use super::{SlotGrant, SlotPool, SlotRequester};

/// The free and reclaimable slots that a job keeps from jobs of a lower priority.
#[derive(Debug, Clone, Copy)]
pub(super) struct PriorityClaim {
    pub(super) job: JobId,
    pub(super) priority: Priority,
    pub(super) count: usize,
}

/// Who comes first, given the free slots.
#[derive(Debug, Default)]
pub(super) struct Precedence {
    pub(super) free: Vec<SlotId>,
    /// The free slots that each recovering job lacks and could use.
    pub(super) owed: BTreeMap<JobId, usize>,
    /// In the order of the jobs' ranks.
    pub(super) claims: Vec<PriorityClaim>,
}

impl SlotPool {
    pub(super) fn priority(&self, job: JobId) -> Priority {
        let standing = self.standings.get(&job).filter(|_| !mutant::active(Mutant::ServedByArrival));
        standing.map(|standing| standing.priority).unwrap_or_default()
    }

    fn sort_by_rank(&self, jobs: &mut [JobId], is_recovering: impl Fn(JobId) -> bool) {
        jobs.sort_by_cached_key(|job| {
            let submitted = self.standings.get(job).map(|standing| standing.submitted);
            (Reverse(self.priority(*job)), !is_recovering(*job), submitted, self.waiting.get(job).map(|it| it.arrival))
        });
    }

    /// Grants the requests that can be met. Skips jobs that await task manager reports, because their masters would
    /// return slots of unknown task managers.
    pub fn grant(&mut self, awaits_reports: impl Fn(JobId) -> bool) -> Vec<SlotGrant> {
        let mut grants = Vec::new();
        let mut jobs: Vec<JobId> = self.take_untried();
        if jobs.is_empty() {
            return grants;
        }
        self.is_plan_due = true;
        let mut precedence = self.precedence();
        self.sort_by_rank(&mut jobs, |job| precedence.owed.contains_key(&job));
        for job in jobs {
            if awaits_reports(job) {
                self.untried.insert(job);
                continue;
            }
            let waiting = &self.waiting[&job];
            let available = self.available(job, &precedence);
            if available < waiting.at_least.unwrap_or(waiting.count()) {
                continue;
            }
            let request = waiting.request;
            let slots = self.choose(job, waiting.count().min(available), available, &waiting.wish);
            self.waiting.remove(&job);
            self.allocated.extend(slots.iter().map(|&slot| (slot, SlotRequester { job, request })));
            precedence = self.precedence();
            grants.push(SlotGrant { job, request, slots });
        }
        grants
    }

    /// Returns the waiting jobs whose requests have not been tried since anything changed in their favour.
    fn take_untried(&mut self) -> Vec<JobId> {
        let untried = std::mem::take(&mut self.untried);
        if std::mem::take(&mut self.retries_all) {
            return self.waiting.keys().copied().collect();
        }
        untried.into_iter().filter(|job| self.waiting.contains_key(job)).collect()
    }

    pub(super) fn precedence(&self) -> Precedence {
        let free: Vec<SlotId> = self.grantable().collect();
        let is_mixed = self.has_mixed_priorities();
        let lacking = if free.is_empty() && !is_mixed { BTreeMap::new() } else { self.lacking() };
        let claims = if is_mixed { self.claims(&free, &lacking) } else { Vec::new() };
        let mut owed = lacking;
        owed.retain(|job, count| {
            *count = free.iter().filter(|slot| self.admits(*job, slot)).take(*count).count();
            *count > 0
        });
        Precedence { free, owed, claims }
    }

    /// Counts the usable slots that each job lacks of those to which it is entitled.
    fn lacking(&self) -> BTreeMap<JobId, usize> {
        if mutant::active(Mutant::NewJobTakesOwedSlots) {
            return BTreeMap::new();
        }
        let mut lacking = self.entitlements.clone();
        for (slot, holder) in &self.allocated {
            let is_usable = self.offers.contains_key(&slot.task_manager) && self.admits(holder.job, slot);
            if let Some(count) = lacking.get_mut(&holder.job).filter(|_| is_usable) {
                *count = count.saturating_sub(1);
            }
        }
        lacking.retain(|_, count| *count > 0);
        lacking
    }

    /// Deals the free slots, and those that lower jobs could give up, to the jobs above the lowest priority.
    fn claims(&self, free: &[SlotId], lacking: &BTreeMap<JobId, usize>) -> Vec<PriorityClaim> {
        let lowest = self.priorities.keys().next().copied().unwrap_or_default();
        let wanting: BTreeSet<JobId> = self.waiting.keys().chain(lacking.keys()).copied().collect();
        let mut jobs: Vec<JobId> = wanting.into_iter().filter(|job| self.priority(*job) > lowest).collect();
        self.sort_by_rank(&mut jobs, |job| lacking.contains_key(&job));
        let mut claims: Vec<PriorityClaim> = Vec::new();
        let mut claimed = 0;
        // Slots that are owed to jobs which cannot start. New jobs of their priority would reclaim in vain.
        let mut blocked: BTreeMap<Priority, usize> = BTreeMap::new();
        for job in jobs {
            let priority = self.priority(job);
            let lack = lacking.get(&job).copied().unwrap_or_default();
            let waiting = self.waiting.get(&job);
            let wanted = waiting.map_or(lack, |waiting| waiting.count());
            let at_least = waiting.map_or(1, |waiting| waiting.at_least.unwrap_or(wanted));
            let ahead = claimed + blocked.get(&priority).copied().filter(|_| lack == 0).unwrap_or_default();
            let supply = self.coming(job, free) + self.reclaimable(job).count();
            let count = wanted.min(supply.saturating_sub(ahead));
            if count >= at_least {
                claimed += count;
                claims.push(PriorityClaim { job, priority, count });
            } else {
                *blocked.entry(priority).or_default() += lack;
            }
        }
        claims
    }

    /// Counts the free slots that a job may take.
    fn available(&self, job: JobId, precedence: &Precedence) -> usize {
        let usable = precedence.free.iter().filter(|slot| self.admits(job, slot)).count();
        usable.saturating_sub(self.ahead_of(job, precedence).map(|(_, count)| count).sum())
    }

    /// Lists the jobs for which a job must leave slots free, each with its number of slots.
    pub(super) fn ahead_of(&self, job: JobId, precedence: &Precedence) -> impl Iterator<Item = (JobId, usize)> {
        let priority = self.priority(job);
        let is_owed = precedence.owed.contains_key(&job);
        let higher = precedence.claims.iter().filter(move |claim| claim.priority > priority);
        let recovering =
            precedence.owed.iter().filter(move |(other, _)| !is_owed && self.priority(**other) == priority);
        higher.map(|claim| (claim.job, claim.count)).chain(recovering.map(|(other, count)| (*other, *count)))
    }
}
