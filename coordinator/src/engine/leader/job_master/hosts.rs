//! The task managers as one job's master sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidemill_model::execution::{Schedule, TaskManagerLocation};
use tidemill_model::id::{AttemptNumber, TaskManagerId};
use tidemill_model::protocol::Progress;
use tidemill_model::status::ExecutorFigures;
use tidemill_model::time::Instant;
use tidemill_model::zone::Zone;

use super::standing::{Blame, HostStanding};
use crate::engine::leader::message::Silence;
use crate::engine::replicated::JobState;

#[derive(Debug)]
struct Registration {
    location: TaskManagerLocation,
    zone: Zone,
}

#[derive(Debug, Default)]
pub(super) struct JobTaskManagers {
    registered: BTreeMap<TaskManagerId, Registration>,
    /// The standing of task managers, connected or not. Invariant: none is good, so that scans stay short in a large
    /// cluster.
    standings: BTreeMap<TaskManagerId, HostStanding>,
    /// Task managers that may hold processes or files of the job.
    used: BTreeSet<TaskManagerId>,
    process_ids: BTreeMap<(TaskManagerId, AttemptNumber), u32>,
    progress: BTreeMap<TaskManagerId, Progress>,
    /// Each executor's newest figures, with the time of their arrival.
    figures: BTreeMap<(TaskManagerId, AttemptNumber), (Instant, Arc<ExecutorFigures>)>,
}

impl JobTaskManagers {
    pub(super) fn inherit(job: &JobState) -> Self {
        let used = job.schedule.iter().flat_map(|schedule| schedule.task_managers.keys().copied()).collect();
        Self { used, ..Self::default() }
    }

    pub(super) fn register(&mut self, location: TaskManagerLocation, zone: Zone) {
        self.registered.insert(location.id, Registration { location, zone });
    }

    /// Discards all observations of a task manager. Draining is a decision and stays.
    pub(super) fn lose(&mut self, task_manager: TaskManagerId) {
        self.registered.remove(&task_manager);
        self.change(task_manager, |standing| standing.set_silence(None));
        self.process_ids.retain(|(host, _), _| *host != task_manager);
        self.progress.remove(&task_manager);
        self.figures.retain(|(host, _), _| *host != task_manager);
        self.used.remove(&task_manager);
    }

    pub(super) fn registered(&self) -> impl Iterator<Item = &TaskManagerId> {
        self.registered.keys()
    }

    pub(super) fn is_registered(&self, task_manager: TaskManagerId) -> bool {
        self.registered.contains_key(&task_manager)
    }

    /// Returns `None` for an unregistered task manager.
    pub(super) fn location(&self, task_manager: TaskManagerId) -> Option<&TaskManagerLocation> {
        self.registered.get(&task_manager).map(|registration| &registration.location)
    }

    /// Returns `None` for an unregistered task manager.
    pub(super) fn zone(&self, task_manager: TaskManagerId) -> Option<&Zone> {
        self.registered.get(&task_manager).map(|registration| &registration.zone)
    }

    pub(super) fn standing(&self, task_manager: TaskManagerId) -> &HostStanding {
        self.standings.get(&task_manager).unwrap_or(&HostStanding::GOOD)
    }

    /// Lists the task managers whose standing passes a test, which a good standing must fail.
    pub(super) fn with_standing(&self, test: fn(&HostStanding) -> bool) -> impl Iterator<Item = TaskManagerId> {
        self.standings.iter().filter(move |(_, standing)| test(standing)).map(|(id, _)| *id)
    }

    pub(super) fn change(&mut self, task_manager: TaskManagerId, change: impl FnOnce(&mut HostStanding)) {
        let mut standing = self.standings.remove(&task_manager).unwrap_or(HostStanding::GOOD);
        change(&mut standing);
        if standing != HostStanding::GOOD {
            self.standings.insert(task_manager, standing);
        }
    }

    /// Replaces the silence of all task managers.
    pub(super) fn note_silent(&mut self, silent: &BTreeMap<TaskManagerId, Silence>) {
        let earlier = self.with_standing(|standing| standing.silence.is_some());
        let concerned: BTreeSet<TaskManagerId> = earlier.chain(silent.keys().copied()).collect();
        for id in concerned {
            self.change(id, |standing| standing.set_silence(silent.get(&id).copied()));
        }
    }

    /// Replaces the unfitness of all task managers.
    pub(super) fn note_unfit(&mut self, mut unfit: BTreeMap<TaskManagerId, String>) {
        let earlier = self.with_standing(HostStanding::is_unfit);
        let concerned: BTreeSet<TaskManagerId> = earlier.chain(unfit.keys().copied()).collect();
        for id in concerned {
            self.change(id, |standing| standing.set_unfitness(unfit.remove(&id)));
        }
    }

    /// Replaces the task managers that are unchecked.
    pub(super) fn note_unchecked(&mut self, unchecked: &BTreeSet<TaskManagerId>) {
        let earlier = self.with_standing(|standing| standing.is_unchecked);
        let concerned: BTreeSet<TaskManagerId> = earlier.chain(unchecked.iter().copied()).collect();
        for id in concerned {
            self.change(id, |standing| standing.is_unchecked = unchecked.contains(&id));
        }
    }

    pub(super) fn blame(&mut self, task_manager: TaskManagerId, blame: Blame) {
        self.change(task_manager, |standing| standing.blame = standing.blame.max(Some(blame)));
    }

    pub(super) fn take_blamed(&mut self) -> BTreeMap<TaskManagerId, Blame> {
        let blamed = self.standings.iter_mut().filter_map(|(id, standing)| Some((*id, standing.blame.take()?)));
        let blamed = blamed.collect();
        self.standings.retain(|_, standing| *standing != HostStanding::GOOD);
        blamed
    }

    pub(super) fn is_usable(&self, task_manager: TaskManagerId) -> bool {
        self.is_registered(task_manager) && self.standing(task_manager).admits_tasks()
    }

    pub(super) fn is_used(&self, task_manager: TaskManagerId) -> bool {
        self.used.contains(&task_manager)
    }

    /// Tells whether the job has a reason to keep away from a task manager that it uses.
    pub(super) fn has_troubled_host(&self) -> bool {
        self.standings.keys().any(|host| self.used.contains(host))
    }

    pub(super) fn any_draining(&self) -> bool {
        self.standings.values().any(|standing| standing.is_draining)
    }

    pub(super) fn mark_used(&mut self, task_manager: TaskManagerId) {
        self.used.insert(task_manager);
    }

    /// Removes and returns the used task managers that the schedule no longer names.
    pub(super) fn take_unused(&mut self, schedule: &Schedule) -> BTreeSet<TaskManagerId> {
        let (used, unused) = self.used.iter().copied().partition(|id| schedule.task_managers.contains_key(id));
        self.used = used;
        self.progress.retain(|id, _| schedule.task_managers.contains_key(id));
        unused
    }

    pub(super) fn note_process(&mut self, task_manager: TaskManagerId, attempt: AttemptNumber, process_id: u32) {
        self.process_ids.insert((task_manager, attempt), process_id);
    }

    /// Returns `None` until the task manager reports the executor.
    pub(super) fn process_id(&self, task_manager: TaskManagerId, attempt: AttemptNumber) -> Option<u32> {
        self.process_ids.get(&(task_manager, attempt)).copied()
    }

    /// Returns whether the counts changed.
    pub(super) fn note_progress(&mut self, now: Instant, task_manager: TaskManagerId, mut progress: Progress) -> bool {
        let figures = std::mem::take(&mut progress.figures);
        if !figures.is_empty() {
            self.figures.retain(|(host, _), (_, known)| *host != task_manager || figures.contains(known));
        }
        for figures in figures {
            self.figures.entry((task_manager, figures.attempt)).or_insert((now, figures));
        }
        let counts = |progress: &Progress| (progress.records_in, progress.records_out, progress.firing_steps);
        let new = counts(&progress);
        self.progress.insert(task_manager, progress).as_ref().map(counts) != Some(new)
    }

    /// Returns what a source or sink on the task manager waits for.
    pub(super) fn outage(&self, task_manager: TaskManagerId) -> Option<&str> {
        self.progress.get(&task_manager)?.outage.as_deref()
    }

    pub(super) fn figures(&self) -> impl Iterator<Item = (TaskManagerId, Instant, &Arc<ExecutorFigures>)> {
        self.figures.iter().map(|((host, _), (at, figures))| (*host, *at, figures))
    }

    pub(super) fn progress(&self) -> Progress {
        let mut all = Progress::default();
        self.progress.values().for_each(|one| all.add(one));
        all
    }
}
