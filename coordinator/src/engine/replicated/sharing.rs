//! Quotas and priorities, and what follows from them for each active job.
//!
//! A quota counts the slots that its user's active jobs need, whether they run or wait. So a restart never changes the
//! sum, and is never refused. Submissions, hand-overs to a larger graph and gifts are checked when they are applied.
//!
//! A rollback is never refused either, so a job that has shrunk *reserves* its earlier slots while it can be rolled back.
//! The leader checks the reserves before it proposes. Applying must ignore them, as the replicas of 0.4.0 do.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tidemill_model::config::JOB_PRIORITY;
use tidemill_model::facts::Fact;
use tidemill_model::id::JobId;
use tidemill_model::job::{JobSpec, JobStatus};
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::reshape::{ReshapeRequest, ReshapeTarget};
use tidemill_model::restart::RestartStrategy;
use tidemill_model::security::Role;
use tidemill_model::sharing::{Priority, Quota, QuotaDetails, QuotaUsage};
use tidemill_model::time::Timestamp;

use super::cluster_state::ClusterState;
use super::command::{Command, CommandBody, Response};
use super::formats::{FACTS_FORMAT, SHARING_FORMAT};
use super::job_state::JobState;
use super::reshaping::ReshapeCommand;

/// Part of the log's format: append new variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharingCommand {
    /// Changes the limits that `quota` sets, or with `None` removes them all. A `user` of `None` names the default.
    SetQuota {
        user: Option<String>,
        quota: Option<Quota>,
    },
    SetPriority {
        job: JobId,
        priority: Priority,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SharingState {
    /// Applies to all users but administrators.
    pub default_quota: Quota,
    pub quotas: BTreeMap<String, Quota>,
    /// The priorities that replace those of the jobs' programs.
    pub priorities: BTreeMap<JobId, GivenPriority>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenPriority {
    pub priority: Priority,
    /// Whether an administrator has set it. Then no quota lowers it, and the owner cannot change it.
    pub is_by_admin: bool,
}

/// What the replicated state says about an active job's claim to slots.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobStanding {
    pub name: String,
    pub priority: Priority,
    pub submitted: Timestamp,
    /// Whether a job with a higher priority may take this job's slots.
    pub gives_way: bool,
    pub takes_checkpoints: bool,
    /// The fewest slots in which the job can double up: one for each slot sharing group.
    pub slots_min: usize,
    /// `None` if no quota limits the job's slots.
    pub allowance: Option<SlotAllowance>,
}

/// The share of its owner's quota that is left to a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotAllowance {
    pub owner: String,
    pub limit: u32,
    /// The slots of the owner's other active jobs, with their reserves.
    pub taken: u32,
}

impl SlotAllowance {
    /// Explains why the job cannot have this number of slots; `None` if it can.
    pub fn refusal(&self, slots: u32) -> Option<String> {
        let Self { owner, limit, taken } = self;
        let total = taken.saturating_add(slots);
        (total > *limit).then(|| {
            format!(
                "the jobs of user {owner} would need {total} slots, and the quota is {limit}; choose a lower \
                 parallelism, end another job, or ask an administrator for `tidemill quota set`"
            )
        })
    }
}

/// The active jobs of one user.
#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    jobs: u32,
    slots: u32,
    /// The slots together with the reserves.
    reserved: u32,
}

/// Whether the leader may propose a command while others that change a user's slots are under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaTurn {
    /// No reserve is involved, so the check at applying suffices.
    Shared,
    Exclusive,
}

/// A command's change to the slots of a user with a quota.
struct SlotChange<'a> {
    owner: &'a str,
    limit: u32,
    /// What the job counts for that user so far.
    before: u32,
    after: u32,
}

impl ClusterState {
    /// `caller` is `None` in an unsecured cluster.
    pub(super) fn apply_sharing(&mut self, command: &SharingCommand, caller: Option<&str>) -> Response {
        let outcome = match command {
            SharingCommand::SetQuota { user, quota } => self.set_quota(user.as_deref(), *quota),
            SharingCommand::SetPriority { job, .. } if !self.jobs.contains_key(job) => return Response::UnknownJob,
            SharingCommand::SetPriority { job, priority } => self.set_priority(*job, *priority, caller),
        };
        outcome.map_or_else(Response::Rejected, |()| Response::Done)
    }

    fn set_quota(&mut self, user: Option<&str>, change: Option<Quota>) -> Result<(), String> {
        let security = self.security.as_ref();
        let security =
            security.ok_or("only the jobs of a secured cluster have owners; run `tidemill cluster secure`")?;
        let quota = match user {
            None => &mut self.sharing.default_quota,
            Some(user) if security.users.contains_key(user) => self.sharing.quotas.entry(user.to_owned()).or_default(),
            Some(user) => return Err(format!("user {user:?} does not exist; see `tidemill user list`")),
        };
        *quota = change.map(|change| change.or(*quota)).unwrap_or_default();
        self.sharing.quotas.retain(|_, quota| *quota != Quota::default());
        if change.is_none() {
            self.facts.quotas.remove(&user.map(str::to_owned));
        }
        Ok(())
    }

    fn set_priority(&mut self, job: JobId, priority: Priority, caller: Option<&str>) -> Result<(), String> {
        let status = &self.jobs[&job].status;
        if status.is_terminal() {
            return Err(format!("the job is {status}"));
        }
        self.priority_change_refusal(job, priority, caller).map_or(Ok(()), Err)?;
        let is_by_admin = caller.is_some_and(|caller| !self.is_limited(caller));
        self.sharing.priorities.insert(job, GivenPriority { priority, is_by_admin });
        Ok(())
    }

    /// Explains why a caller cannot give a job this priority; `None` if it can.
    pub fn priority_change_refusal(&self, job: JobId, priority: Priority, caller: Option<&str>) -> Option<String> {
        let user = caller.filter(|caller| self.is_limited(caller))?;
        if self.sharing.priorities.get(&job).is_some_and(|given| given.is_by_admin) {
            return Some("an administrator has set the job's priority; ask an administrator".to_owned());
        }
        self.priority_refusal(priority, Some(user))
    }

    /// Tells whether the default quota applies to a user.
    pub(super) fn is_limited(&self, user: &str) -> bool {
        let known = self.security.as_ref().and_then(|security| security.users.get(user));
        known.is_some_and(|known| known.role != Role::Admin)
    }

    pub fn owner_of(&self, job: JobId) -> Option<&str> {
        self.security.as_ref()?.owners.get(&job).map(String::as_str)
    }

    fn default_quota(&self) -> Quota {
        self.sharing.default_quota.or(Quota { priority: Some(Priority::Normal), ..Quota::default() })
    }

    /// Returns the limits in force for a user.
    fn quota_of(&self, user: &str) -> Quota {
        let own = self.sharing.quotas.get(user).copied().unwrap_or_default();
        lifted(if self.is_limited(user) { own.or(self.default_quota()) } else { own })
    }

    /// Tells whether a user's jobs without restarts keep their slots; `None` names the default quota. A user who is
    /// limited to the lowest priority lacks that right unless it is granted, since it would undo the limit.
    fn keeps_slots(&self, user: Option<&str>) -> bool {
        let stated = |user: Option<&str>| self.facts.quotas.get(&user.map(str::to_owned))?.flag(Fact::KeepsSlots);
        let default = stated(None).filter(|_| user.is_none_or(|user| self.is_limited(user)));
        let highest = user.map_or_else(|| self.default_quota(), |user| self.quota_of(user)).priority;
        stated(user).or(default).unwrap_or(self.upkeep.format < FACTS_FORMAT || highest != Some(Priority::Low))
    }

    /// Tells whether a job with a higher priority must leave this job its slots.
    fn holds_on(&self, job: &JobState) -> bool {
        job.spec.settings.restart == RestartStrategy::None
            && self.owner_of(job.spec.id).is_none_or(|owner| self.keeps_slots(Some(owner)))
    }

    /// Warns of the restart that an active job may get against its restart strategy.
    pub(super) fn slot_warning(&self, job: &JobState) -> Option<String> {
        let is_exposed =
            job.spec.settings.restart == RestartStrategy::None && !job.status.is_terminal() && !self.holds_on(job);
        let owner = self.owner_of(job.spec.id).filter(|_| is_exposed)?;
        Some(format!(
            "a job with a higher priority may restart this job despite restart-strategy.type=none; an administrator can \
             prevent that with `tidemill quota set {owner} --keep-slots yes`"
        ))
    }

    fn active_jobs(&self) -> impl Iterator<Item = &JobState> {
        self.jobs.values().filter(|job| !job.status.is_terminal())
    }

    fn usages(&self, now: Timestamp) -> BTreeMap<&str, Usage> {
        let mut usages: BTreeMap<&str, Usage> = BTreeMap::new();
        for job in self.active_jobs() {
            let Some(owner) = self.owner_of(job.spec.id) else { continue };
            let usage = usages.entry(owner).or_default();
            usage.jobs += 1;
            usage.slots = usage.slots.saturating_add(job.spec.graph.slots_needed());
            usage.reserved = usage.reserved.saturating_add(job.slots_reserved(now));
        }
        usages
    }

    /// Lists the default quota, and then each user's.
    pub fn quota_usages(&self) -> Vec<QuotaUsage> {
        let Some(security) = &self.security else { return Vec::new() };
        let usages = self.usages(self.now);
        let mut all = vec![QuotaUsage { user: None, quota: lifted(self.default_quota()), slots: 0, jobs: 0 }];
        for user in security.users.keys() {
            let Usage { jobs, reserved: slots, .. } = usages.get(user.as_str()).copied().unwrap_or_default();
            all.push(QuotaUsage { user: Some(user.clone()), quota: self.quota_of(user), slots, jobs });
        }
        all
    }

    /// Lists the same with the rights.
    pub fn quota_details(&self) -> Vec<QuotaDetails> {
        let mut all: Vec<QuotaDetails> = self.quota_usages().into_iter().map(QuotaDetails::new).collect();
        for details in &mut all {
            details.keeps_slots = Some(self.keeps_slots(details.usage.user.as_deref()));
        }
        all
    }

    /// Explains why a user cannot have one more job with this spec; `None` if the quota allows it.
    pub(super) fn quota_refusal(&self, spec: &JobSpec, owner: &str) -> Option<String> {
        let Quota { slots, jobs, .. } = self.quota_of(owner);
        slots.or(jobs).filter(|_| !mutant::active(Mutant::QuotaUnchecked))?;
        let usage = self.usages(self.now).remove(owner).unwrap_or_default();
        if let Some(limit) = jobs.filter(|limit| usage.jobs >= *limit) {
            return Some(format!(
                "the quota of user {owner} allows {limit} active jobs; end a job, or ask an administrator for \
                 `tidemill quota set`"
            ));
        }
        SlotAllowance { owner: owner.to_owned(), limit: slots?, taken: usage.slots }.refusal(spec.graph.slots_needed())
    }

    /// Explains why a user cannot have this job instead of another, if any; `None` if the quota allows it.
    pub fn replacement_refusal(&self, spec: &JobSpec, owner: &str, replaced: Option<JobId>) -> Option<String> {
        match replaced.and_then(|job| self.jobs.get(&job)).filter(|job| !job.status.is_terminal()) {
            Some(live) => self.allowance_instead_of(live, owner)?.refusal(spec.graph.slots_needed()),
            None => self.quota_refusal(spec, owner),
        }
    }

    /// Explains why an active job cannot grow to this number of slots; `None` if it can, or does not grow.
    pub fn growth_refusal(&self, job: JobId, slots: u32) -> Option<String> {
        let growing = self.jobs.get(&job).filter(|job| job.spec.graph.slots_needed() < slots)?;
        self.allowance_instead_of(growing, self.owner_of(job)?)?.refusal(slots)
    }

    fn allowance_instead_of(&self, job: &JobState, owner: &str) -> Option<SlotAllowance> {
        let limit = self.quota_of(owner).slots?;
        let usage = self.usages(self.now).remove(owner).unwrap_or_default();
        let taken = usage.slots.saturating_sub(job.spec.graph.slots_needed());
        Some(SlotAllowance { owner: owner.to_owned(), limit, taken })
    }

    /// Explains why a user cannot receive a job; `None` if the quota allows it.
    pub(super) fn gift_refusal(&self, job: &JobState, user: &str) -> Option<String> {
        let adds = !job.status.is_terminal() && self.owner_of(job.spec.id) != Some(user);
        self.quota_refusal(&job.spec, user).filter(|_| adds)
    }

    /// Tells whether a job would grow beyond its owner's quota.
    pub(super) fn outgrows_quota(&self, successor: &JobSpec) -> bool {
        let Some(job) = self.jobs.get(&successor.id).filter(|job| !job.status.is_terminal()) else { return false };
        let Some(owner) = self.owner_of(successor.id) else { return false };
        let growth = successor.graph.slots_needed().saturating_sub(job.spec.graph.slots_needed());
        let total = || self.usages(self.now).remove(owner).unwrap_or_default().slots.saturating_add(growth);
        growth > 0 && self.quota_of(owner).slots.is_some_and(|limit| total() > limit)
    }

    /// Returns `None` unless the command changes the slots of a user with a quota.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other commands take no slots beyond the reserves")]
    fn slot_change<'a>(&'a self, body: &'a CommandBody, now: Timestamp) -> Option<SlotChange<'a>> {
        let active = |job: &JobId| self.jobs.get(job).filter(|job| !job.status.is_terminal());
        let (owner, before, after) = match body.unwrapped() {
            CommandBody::SubmitKeyedJob { key, .. } if !matches!(self.find_key(key, body.caller()), Ok(None)) => {
                return None;
            }
            CommandBody::SubmitJob { spec } | CommandBody::SubmitKeyedJob { spec, .. }
                if !self.jobs.contains_key(&spec.id) =>
            {
                (body.submitter()?, 0, spec.graph.slots_needed())
            }
            CommandBody::Security(command) => {
                let (job, user) = command.gift().filter(|(job, user)| self.owner_of(*job) != Some(user))?;
                (user, 0, active(&job)?.slots_reserved(now))
            }
            CommandBody::Reshape { job, command: ReshapeCommand::HandOver { successor, .. } } => {
                let after = successor.spec.graph.slots_needed();
                let resized = active(job).filter(|job| job.spec.graph.slots_needed() != after)?;
                (self.owner_of(*job)?, resized.slots_reserved(now), after)
            }
            _ => return None,
        };
        Some(SlotChange { owner, limit: self.quota_of(owner).slots?, before, after })
    }

    /// Returns `None` for a command that concerns no quota.
    pub fn quota_turn(&self, body: &CommandBody) -> Option<QuotaTurn> {
        let owner = self.slot_change(body, self.now)?.owner;
        let usage = self.usages(self.now).remove(owner).unwrap_or_default();
        let submits = matches!(body.unwrapped(), CommandBody::SubmitJob { .. } | CommandBody::SubmitKeyedJob { .. });
        Some(if submits && usage.reserved == usage.slots { QuotaTurn::Shared } else { QuotaTurn::Exclusive })
    }

    /// Explains why the leader must not propose a command, counting the reserves; `None` if it may.
    pub fn reserve_refusal(&self, command: &Command) -> Option<String> {
        self.quota_turn(&command.body).filter(|turn| *turn == QuotaTurn::Exclusive)?;
        let now = self.now.max(command.stamp);
        let SlotChange { owner, limit, before, after } = self.slot_change(&command.body, now)?;
        let usage = self.usages(now).remove(owner).unwrap_or_default();
        let allowance = SlotAllowance { owner: owner.to_owned(), limit, taken: usage.reserved.saturating_sub(before) };
        let mut refusal = allowance.refusal(after).filter(|_| after > before)?;
        if usage.reserved > usage.slots {
            refusal.push_str("; a job keeps its earlier slots while its upgrade or rescale can be rolled back");
        }
        Some(refusal)
    }

    /// Explains why a user's job cannot have a priority; `None` if it can. `user` is `None` in an unsecured cluster.
    pub fn priority_refusal(&self, priority: Priority, user: Option<&str>) -> Option<String> {
        // Only the replay of an old log meets this.
        if priority != Priority::Normal && self.upkeep.format < SHARING_FORMAT {
            return Some(format!("priorities need format {SHARING_FORMAT}"));
        }
        let user = user?;
        let highest = self.quota_of(user).priority.filter(|highest| priority > *highest)?;
        Some(format!(
            "the highest priority of user {user} is {highest}; an administrator can raise it with `tidemill quota set \
             {user} --priority {priority}`"
        ))
    }

    /// Returns the priority in force. An owner's quota lowers what the owner has asked for.
    pub fn priority_of(&self, job: &JobState) -> Priority {
        let id = job.spec.id;
        let wanted = match self.sharing.priorities.get(&id) {
            Some(GivenPriority { priority, is_by_admin: true }) => return *priority,
            Some(given) => given.priority,
            None if self.upkeep.format < SHARING_FORMAT => Priority::Normal,
            None => job.spec.priority(),
        };
        self.owner_of(id).and_then(|owner| self.quota_of(owner).priority).map_or(wanted, |highest| wanted.min(highest))
    }

    /// Explains why a job lacks the priority that its program has asked for; `None` if it has it, or was given another.
    pub fn priority_warning(&self, job: &JobState) -> Option<String> {
        let wanted = job.spec.priority();
        let is_in_question = wanted != Priority::Normal && !self.sharing.priorities.contains_key(&job.spec.id);
        let reason = self.priority_refusal(wanted, self.owner_of(job.spec.id)).filter(|_| is_in_question)?;
        Some(format!("job.priority={wanted} has no effect: {reason}"))
    }

    /// Returns `None` unless the job is active.
    pub fn standing(&self, job: JobId) -> Option<JobStanding> {
        let job = self.jobs.get(&job).filter(|job| !job.status.is_terminal())?;
        let is_limited = self.owner_of(job.spec.id).is_some_and(|owner| self.quota_of(owner).slots.is_some());
        Some(self.standing_with(job, &if is_limited { self.usages(self.now) } else { BTreeMap::new() }))
    }

    pub fn standings(&self) -> BTreeMap<JobId, JobStanding> {
        let usages = self.usages(self.now);
        self.active_jobs().map(|job| (job.spec.id, self.standing_with(job, &usages))).collect()
    }

    fn standing_with(&self, job: &JobState, usages: &BTreeMap<&str, Usage>) -> JobStanding {
        let allowance = self.owner_of(job.spec.id).and_then(|owner| {
            let limit = self.quota_of(owner).slots?;
            let taken = usages.get(owner)?.reserved.saturating_sub(job.slots_reserved(self.now));
            Some(SlotAllowance { owner: owner.to_owned(), limit, taken })
        });
        let goes_on = matches!(job.status, JobStatus::Created | JobStatus::Running | JobStatus::Restarting);
        JobStanding {
            name: job.spec.name.clone(),
            priority: self.priority_of(job),
            submitted: job.submitted,
            gives_way: goes_on && !self.holds_on(job),
            takes_checkpoints: job.spec.settings.checkpointing.is_some(),
            slots_min: job.spec.graph.slot_requirements().0.len(),
            allowance,
        }
    }
}

/// Returns the priority that an upgrade's options name, if any.
pub fn requested_priority(request: &ReshapeRequest) -> Option<Priority> {
    let ReshapeTarget::Program(change) = &request.target else { return None };
    let mut options = change.options.iter().filter_map(|option| option.split_once('='));
    options.rfind(|(key, _)| key.trim() == JOB_PRIORITY.key())?.1.parse().ok()
}

/// Turns unlimited numbers into missing ones.
fn lifted(quota: Quota) -> Quota {
    let finite = |limit: Option<u32>| limit.filter(|limit| *limit != Quota::UNLIMITED);
    Quota { slots: finite(quota.slots), jobs: finite(quota.jobs), ..quota }
}
