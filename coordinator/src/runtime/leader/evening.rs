//! Begins one round of the moves that even out the task managers.
//!
//! The leader remembers nothing between rounds. The caller waits for a round's moves and asks again, so it can stop at
//! any time, and a change of the leader loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::job::JobStatus;
use tidemill_model::slot::SlotId;
use tidemill_model::status::{Reshape, ReshapeKind};

use super::handle::{Error, LeaderHandle};
use super::unfit_hosts::{store_of, unfit_hosts};
use crate::engine::leader::{HostLoad, JobMasterEvent, SlotPlacement, TaskManagerObservation, plan_evening};
use crate::engine::replicated::{ClusterState, JobState};
use crate::runtime::spawn::compute;

/// Moves in one round. Each loads its job's state from the checkpoint storage.
const MOVES_MAX: usize = 8;

/// Time for the job masters to begin their moves. It exceeds the time for which they try.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Both lists are empty if no further move helps.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EveningRound {
    /// The moves to wait for.
    pub moves: Vec<(JobId, Reshape)>,
    /// The jobs that should have moved, but did not begin to.
    pub declined: Vec<JobId>,
    /// Whether the moves began before this request, which has then begun none.
    pub is_earlier: bool,
}

impl LeaderHandle {
    /// Begins the next moves, of jobs other than `except`. While jobs move, returns those moves instead, because they
    /// change the loads.
    ///
    /// # Errors
    ///
    /// When the cluster packs its slots or cannot hand jobs over, or when a new leader lacks reports.
    pub async fn even_out(&self, except: &BTreeSet<JobId>) -> Result<EveningRound, Error> {
        let refused = |reason: &str| Error::Refused { message: format!("cannot even out the task managers: {reason}") };
        let placement = self.context.settings.placement;
        if placement == SlotPlacement::Pack {
            return Err(refused(
                "cluster.evenly-spread-out-slots is false; remove that option, and restart the coordinators",
            ));
        }
        let task_managers = self.task_managers().await;
        let state = self.context.log.state();
        let moves = state.read(moves_under_way);
        if !moves.is_empty() {
            return Ok(EveningRound { moves, declined: Vec::new(), is_earlier: true });
        }
        let jobs = state.read(|state| movable_jobs(state, except));
        let known: BTreeSet<TaskManagerId> = task_managers.iter().map(|it| it.location.id).collect();
        if jobs.iter().flat_map(|(_, slots)| slots).any(|slot| !known.contains(&slot.task_manager)) {
            return Err(refused("a task manager with tasks has not reported to the leader; try again shortly"));
        }
        let unfit = state.read(|state| unfit_by_job(state, &task_managers, &jobs));
        let is_fit = move |job, host| !unfit[&job].contains(&host);
        let shifts = compute(move || plan_evening(loads(&task_managers), &jobs, is_fit, placement, MOVES_MAX)).await;
        let mut applied = state.applied_index();
        let mut asked = Vec::new();
        for (job, shift) in shifts {
            let last = state.read(|state| Some(state.jobs.get(&job)?.reshaping.history.back()?.number));
            asked.push((job, last.unwrap_or_default()));
            self.tell_master(job, JobMasterEvent::ShiftWanted(shift)).await?;
        }
        let outcome = || state.read(|state| round_of(state, &asked));
        let all_begun = async { while !outcome().declined.is_empty() && applied.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = self.context.term_ended() => Err(Error::NotLeader),
            _ = tokio::time::timeout(BEGIN_TIMEOUT, all_begun) => Ok(outcome()),
        }
    }
}

fn moves_under_way(state: &ClusterState) -> Vec<(JobId, Reshape)> {
    let newest = state.jobs.values().filter_map(|job| Some((job.spec.id, job.reshaping.history.back()?)));
    let pending = newest.filter(|(_, newest)| !newest.phase.has_ended());
    let moves = pending.filter(|(_, newest)| matches!(newest.kind, ReshapeKind::Drain | ReshapeKind::Spread));
    moves.map(|(job, newest)| (job, newest.clone())).collect()
}

/// Returns the job's newest reshape, if that is a spread with a higher number than `last`.
fn spread_after(job: &JobState, last: u32) -> Option<&Reshape> {
    job.reshaping.history.back().filter(|newest| newest.kind == ReshapeKind::Spread && newest.number > last)
}

/// Sorts the `asked` jobs by whether a move has followed their last reshape.
fn round_of(state: &ClusterState, asked: &[(JobId, u32)]) -> EveningRound {
    let mut round = EveningRound::default();
    for &(job, last) in asked {
        match state.jobs.get(&job).and_then(|job| spread_after(job, last)) {
            Some(spread) => round.moves.push((job, spread.clone())),
            None => round.declined.push(job),
        }
    }
    round
}

/// Lists the jobs that can be handed over, with their slots. The smallest state comes first, since it moves quickest.
fn movable_jobs(state: &ClusterState, except: &BTreeSet<JobId>) -> Vec<(JobId, BTreeSet<SlotId>)> {
    let mut jobs = Vec::new();
    for job in state.jobs.values().filter(|job| job.status == JobStatus::Running && !except.contains(&job.spec.id)) {
        let Some(newest) = job.checkpoints.completed.values().next_back() else { continue };
        let attempts = job.schedule.iter().flat_map(|schedule| schedule.attempts.values());
        let slots: BTreeSet<SlotId> = attempts.map(|at| at.slot).collect();
        let is_steady = job.stop.is_none() && job.reshaping.pending.is_none() && job.terminal.is_empty();
        if is_steady && slots.len() == job.spec.graph.slots_needed() as usize {
            jobs.push((newest.size_bytes(), job.spec.id, slots));
        }
    }
    jobs.sort();
    jobs.into_iter().map(|(_, job, slots)| (job, slots)).collect()
}

/// Leaves out the task managers that drain or are unsteady.
fn loads(task_managers: &[TaskManagerObservation]) -> BTreeMap<TaskManagerId, HostLoad> {
    let open = task_managers.iter().filter(|it| !it.draining && !it.is_unsteady);
    open.map(|it| (it.location.id, HostLoad::new(it.zone.given_name(), it.slots.count, it.free_slots))).collect()
}

/// Lists each job's unfit task managers. The jobs of a store share one list.
fn unfit_by_job(
    state: &ClusterState,
    task_managers: &[TaskManagerObservation],
    jobs: &[(JobId, BTreeSet<SlotId>)],
) -> BTreeMap<JobId, Arc<BTreeSet<TaskManagerId>>> {
    let mut by_store = BTreeMap::new();
    let mut by_job = BTreeMap::new();
    for &(job, _) in jobs {
        let unfit = by_store.entry(store_of(state, job));
        by_job.insert(job, unfit.or_insert_with(|| Arc::new(unfit_hosts(state, task_managers, &[job]))).clone());
    }
    by_job
}
