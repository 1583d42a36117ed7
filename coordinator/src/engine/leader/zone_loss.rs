//! Predicts what the loss of a zone would do to the jobs.
//!
//! The slots of the other zones are dealt as the slot pool would deal them. From the highest priority down, jobs first
//! keep the slots that they have there, and then get those that they lose, the oldest job first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::restart::RestartStrategy;
use tidemill_model::status::{AffectedJob, LossEffect};

use super::message::CopyHosts;
use super::resource_manager::TaskManagerObservation;
use crate::engine::replicated::{ClusterState, JobStanding};

/// Where a job holds slots, and where it has copies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobFootprint {
    pub slots: BTreeMap<TaskManagerId, usize>,
    pub copies: CopyHosts,
}

/// The task managers and the jobs, as far as a zone's loss concerns them.
#[derive(Debug)]
pub struct LossForecast<'a> {
    task_managers: &'a [TaskManagerObservation],
    /// In the order in which they get slots.
    jobs: Vec<ForecastJob>,
    shrinks_jobs: bool,
}

#[derive(Debug)]
struct ForecastJob {
    id: JobId,
    standing: JobStanding,
    footprint: JobFootprint,
    has_checkpoint: bool,
    restarts: bool,
}

impl<'a> LossForecast<'a> {
    pub fn new(
        state: &ClusterState,
        task_managers: &'a [TaskManagerObservation],
        footprints: BTreeMap<JobId, JobFootprint>,
        shrinks_jobs: bool,
    ) -> Self {
        let mut standings = state.standings();
        let mut jobs = Vec::new();
        for (id, footprint) in footprints {
            let (Some(standing), Some(job)) = (standings.remove(&id), state.jobs.get(&id)) else { continue };
            let has_checkpoint = job.checkpoints.latest().is_some() || job.spec.settings.savepoint.is_some();
            let restarts = job.spec.settings.restart != RestartStrategy::None;
            jobs.push(ForecastJob { id, standing, footprint, has_checkpoint, restarts });
        }
        jobs.sort_by_key(|job| (Reverse(job.standing.priority), job.standing.submitted));
        Self { task_managers, jobs, shrinks_jobs }
    }

    /// Lists the jobs that the zone's loss would disturb, the worst effect first.
    pub fn affected_jobs(&self, zone: &str) -> Vec<AffectedJob> {
        let (lost, remaining): (Vec<_>, Vec<_>) = self.task_managers.iter().partition(|it| it.zone.name == zone);
        let is_lost = |id: &TaskManagerId| lost.iter().any(|it| it.location.id == *id);
        let kept = |job: &ForecastJob| -> usize {
            job.footprint.slots.iter().filter(|(id, _)| !is_lost(id)).map(|(_, count)| count).sum()
        };
        let offered = |it: &TaskManagerObservation| it.slots.count - if it.draining { it.free_slots } else { 0 };
        let total: usize = remaining.iter().map(|it| offered(it) as usize).sum();
        let fixed: usize = self.jobs.iter().filter(|job| !job.standing.gives_way).map(kept).sum();
        let mut room = total.saturating_sub(fixed);
        let mut affected = Vec::new();
        for equals in self.jobs.chunk_by(|one, other| one.standing.priority == other.standing.priority) {
            let mut granted = Vec::new();
            for job in equals {
                granted.push(if job.standing.gives_way { take(&mut room, kept(job)) } else { kept(job) });
            }
            for (job, granted) in equals.iter().zip(granted) {
                let held: usize = job.footprint.slots.values().sum();
                if granted == held {
                    continue;
                }
                let granted = granted + if job.restarts { take(&mut room, held - granted) } else { 0 };
                let effect = self.effect(job, granted, held, is_lost);
                affected.push(AffectedJob { id: job.id, name: job.standing.name.clone(), effect });
            }
        }
        affected.sort_by_key(|job| job.effect);
        affected
    }

    fn effect(
        &self,
        job: &ForecastJob,
        granted: usize,
        held: usize,
        is_lost: impl Fn(&TaskManagerId) -> bool,
    ) -> LossEffect {
        let has_copy = |host| job.footprint.copies.get(host).is_some_and(|mirrors| !mirrors.iter().any(&is_lost));
        if !job.restarts {
            LossEffect::Fails
        } else if granted < if self.shrinks_jobs { job.standing.slots_min.min(held) } else { held } {
            LossEffect::Waits
        } else if !job.has_checkpoint {
            LossEffect::StartsOver
        } else if granted < held {
            LossEffect::Shrinks
        } else if job.footprint.slots.keys().filter(|host| is_lost(host)).all(has_copy) {
            LossEffect::Moves
        } else {
            LossEffect::Restarts
        }
    }
}

/// Takes up to `wanted` from `room`.
fn take(room: &mut usize, wanted: usize) -> usize {
    let taken = wanted.min(*room);
    *room -= taken;
    taken
}

#[cfg(test)]
mod tests;
