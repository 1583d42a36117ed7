//! Decides whether a job moves, for which reason, and in which way.
//!
//! Several reasons may hold at once, and the job follows the first in the order of [`MoveReason`]. The decision is
//! made anew after each event, so a reason that has to wait is not lost, and a move whose reason has ended is dropped.
//! `relocation.rs` carries the move out.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::id::ExecutionVertexId;
use tidemill_model::job::JobStatus;
use tidemill_model::slot::SlotId;
use tidemill_model::time::Instant;

use super::hosts::JobTaskManagers;
use super::standing::HostStanding;
use crate::engine::replicated::JobState;

/// Time after a failed move in which drains restart the job instead.
const MOVE_PAUSE: Duration = Duration::from_secs(30);

/// The reasons for a move, the strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MoveReason {
    /// The job's patience with an unfit task manager has ended.
    Unfitness,
    /// A job of a higher priority has reclaimed slots.
    Preemption,
    /// A task manager does not answer, and others have current copies of its state.
    Suspicion,
    /// A subtask hangs, so an upgrade reaches no barrier.
    Rescue,
    Drain,
    /// The job has doubled up in too few slots.
    Spread,
    /// The job spans zones, and one has room for all of it.
    Packing,
    /// An operator has asked to even out the task managers, and the job helps with that.
    Evening,
}

impl MoveReason {
    pub(super) const ALL: [Self; 8] = [
        Self::Unfitness,
        Self::Preemption,
        Self::Suspicion,
        Self::Rescue,
        Self::Drain,
        Self::Spread,
        Self::Packing,
        Self::Evening,
    ];

    /// Tells whether the move begins at once. Other moves need a preparation, during which the job runs as usual.
    pub(super) fn is_urgent(self) -> bool {
        self <= Self::Suspicion
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// The regions of the leaving subtasks restart, and the restart strategy counts a failure.
    FailOver,
    /// The regions of the leaving subtasks restart, and no failure is counted.
    Restart,
    /// A successor takes the whole job over at a barrier.
    HandOver,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) reason: MoveReason,
    /// The subtasks that must leave their slots. Empty if the job only seeks better slots.
    pub(super) leaving: BTreeSet<ExecutionVertexId>,
    pub(super) way: Way,
}

/// Everything that the decision depends on.
pub(super) struct Situation<'a> {
    pub(super) job: &'a JobState,
    pub(super) hosts: &'a JobTaskManagers,
    /// Tells whether a scheduled subtask has not ended.
    pub(super) is_live: &'a dyn Fn(ExecutionVertexId) -> bool,
    /// The slots that the job owes to others.
    pub(super) reclaimed: &'a BTreeSet<SlotId>,
    /// Whether a failover is imminent.
    pub(super) has_failures: bool,
    /// Whether a reshape is pending, or a new leader still takes the job over.
    pub(super) is_changing: bool,
    pub(super) can_hand_over: bool,
    /// Whether a subtask has held up an upgrade for long enough.
    pub(super) is_hung: bool,
    pub(super) lacks_slots: bool,
    /// Whether one zone has had room for the whole job for long enough.
    pub(super) fits_one_zone: bool,
    /// Whether the leader has just chosen less busy task managers for the job.
    pub(super) has_shift: bool,
}

/// Returns `None` if the job stays where it is.
pub(super) fn next_move(situation: &Situation<'_>) -> Option<Move> {
    if !matches!(situation.job.status, JobStatus::Running | JobStatus::Restarting) {
        return None;
    }
    MoveReason::ALL.into_iter().find_map(|reason| situation.move_for(reason))
}

impl Situation<'_> {
    fn move_for(&self, reason: MoveReason) -> Option<Move> {
        // The failover may replace the same subtasks anyway. It also takes those on unfit task managers along.
        if self.has_failures && reason != MoveReason::Unfitness {
            return None;
        }
        let runs = self.job.status == JobStatus::Running;
        // A takeover would count adopted attempts that move immediately as restarted.
        let is_steady = runs && !self.is_changing;
        let leave =
            |leaving: BTreeSet<ExecutionVertexId>, way| (!leaving.is_empty()).then_some(Move { reason, leaving, way });
        let improve = || self.can_hand_over.then_some(Move { reason, leaving: BTreeSet::new(), way: Way::HandOver });
        match reason {
            MoveReason::Unfitness => leave(self.live_on(|standing| standing.is_abandoned), Way::FailOver),
            MoveReason::Preemption => leave(self.in_reclaimed_slots(), Way::Restart),
            MoveReason::Suspicion if runs => leave(self.live_on(|standing| standing.is_left), Way::Restart),
            MoveReason::Rescue if runs && self.is_hung => {
                leave(self.job.spec.graph.execution_vertices().collect(), Way::Restart)
            }
            MoveReason::Drain if is_steady => {
                let way = if self.can_hand_over { Way::HandOver } else { Way::Restart };
                leave(self.live_on(|standing| standing.is_draining), way)
            }
            MoveReason::Spread if is_steady && self.lacks_slots => improve(),
            MoveReason::Packing if is_steady && self.fits_one_zone => improve(),
            MoveReason::Evening if is_steady && self.has_shift => improve(),
            MoveReason::Suspicion
            | MoveReason::Rescue
            | MoveReason::Drain
            | MoveReason::Spread
            | MoveReason::Packing
            | MoveReason::Evening => None,
        }
    }

    /// Returns the subtasks on task managers with such a standing. Finished subtasks need not move.
    fn live_on(&self, test: fn(&HostStanding) -> bool) -> BTreeSet<ExecutionVertexId> {
        // This runs after each message, so it avoids the scan of all attempts.
        if self.hosts.with_standing(test).next().is_none() {
            return BTreeSet::new();
        }
        self.scheduled_in(|slot| test(self.hosts.standing(slot.task_manager)))
            .filter(|id| (self.is_live)(*id))
            .collect()
    }

    fn in_reclaimed_slots(&self) -> BTreeSet<ExecutionVertexId> {
        if self.reclaimed.is_empty() {
            return BTreeSet::new();
        }
        self.scheduled_in(|slot| self.reclaimed.contains(&slot)).collect()
    }

    fn scheduled_in(&self, test: impl Fn(SlotId) -> bool) -> impl Iterator<Item = ExecutionVertexId> {
        let attempts = self.job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        attempts.filter(move |(_, at)| test(at.slot)).map(|(vertex, _)| *vertex)
    }
}

/// The waits of moves in preparation, and the causes of the current restart.
#[derive(Debug, Default)]
pub(super) struct MoveProgress {
    /// `None` if no hand-over has failed.
    paused_until: Option<Instant>,
    /// The number of slots that a spread would use, and the time since which the job has had them.
    pub(super) spread: Option<(usize, Instant)>,
    /// The time since which a drain lacks slots; `None` if it does not.
    pub(super) lacking_since: Option<Instant>,
    /// The reasons of the moves that the current or imminent restart carries out.
    pub(super) restart_reasons: BTreeSet<MoveReason>,
    /// Whether that restart follows the loss of a task manager.
    pub(super) has_lost_host: bool,
}

impl MoveProgress {
    pub(super) fn pause(&mut self, now: Instant) {
        self.paused_until = Some(now + MOVE_PAUSE);
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    /// Tells whether the restart follows a certain or suspected loss, which is not the job's fault.
    pub(super) fn is_after_loss(&self) -> bool {
        self.has_lost_host || self.restart_reasons.contains(&MoveReason::Suspicion)
    }

    /// Tells whether the restart gives up slots, so that no others are to be expected.
    pub(super) fn gives_way(&self) -> bool {
        self.restart_reasons.contains(&MoveReason::Preemption)
    }

    pub(super) fn end_restart(&mut self) {
        self.restart_reasons.clear();
        self.has_lost_host = false;
    }
}
