//! Lets a job that has lost slots double up in those that are left.

use std::collections::BTreeSet;

use tidemill_model::execution::{ExecutionState, TerminalState};
use tidemill_model::job::JobStatus;
use tidemill_model::time::Instant;

use super::JobMaster;
use super::slots::scheduled_slots;
use crate::engine::leader::placement::{HeldSlots, SlotKey, double_up};
use crate::engine::replicated::JobState;

#[derive(Debug, Default)]
pub(super) struct ShrinkProgress {
    /// The slots that the running job lacks, or lacked before its current restart.
    pub(super) shortage: usize,
    /// Time since which the awaiting subtasks could double up; `None` if they cannot, or need not.
    possible_since: Option<Instant>,
    /// An executor ran out of memory while the job had too few slots.
    is_too_large: bool,
}

impl ShrinkProgress {
    /// Counts the subtask indexes that share a slot with another index.
    pub(super) fn measure(&mut self, job: &JobState) {
        let attempts = job.schedule.iter().flat_map(|schedule| &schedule.attempts);
        let live =
            attempts.filter(|(vertex, _)| !matches!(job.terminal.get(vertex), Some(TerminalState::Finished { .. })));
        let uses: BTreeSet<_> = live.map(|(vertex, at)| (at.slot, vertex.subtask)).collect();
        let slots: BTreeSet<_> = uses.iter().map(|(slot, _)| slot).collect();
        self.shortage = uses.len() - slots.len();
        self.is_too_large &= self.shortage > 0;
    }

    pub(super) fn observe(&mut self, state: &ExecutionState) {
        if let ExecutionState::Terminal(TerminalState::Failed(failure)) = state {
            self.is_too_large |= self.shortage > 0 && failure.is_out_of_memory();
        }
    }

    pub(super) fn is_imminent(&self) -> bool {
        self.possible_since.is_some()
    }
}

impl JobMaster {
    /// Returns the slots in which the awaiting subtasks can start now.
    ///
    /// # Errors
    ///
    /// Returns the smallest useful grant, if the job must wait.
    pub(super) fn slots_to_start(&mut self, now: Instant, missing: &[SlotKey]) -> Result<HeldSlots, usize> {
        let possible_since = self.shrinking.possible_since.take().unwrap_or(now);
        if missing.is_empty() {
            return Ok(self.slots.held.clone());
        }
        let may_shrink = self.job.status == JobStatus::Restarting && !self.shrinking.is_too_large;
        let wait = self.settings.slot_wait.filter(|_| may_shrink).ok_or(missing.len())?;
        let mut usable = self.slots.held.clone();
        usable.retain(|_, slot| self.usable(*slot));
        let doubled = double_up(usable, missing, &scheduled_slots(self.job.schedule.as_ref()))?;
        if now.since(possible_since) >= wait {
            return Ok(doubled);
        }
        self.shrinking.possible_since = Some(possible_since);
        Err(1)
    }

    /// Explains that the job runs in too few slots; `None` if it has all.
    pub(super) fn shortage_reason(&self) -> Option<String> {
        let needed = self.job.spec.graph.slots_needed();
        let when = if self.checkpoints.is_some() { "once slots are free" } else { "at its next restart" };
        let shortage = Some(self.shrinking.shortage).filter(|shortage| *shortage > 0)?;
        Some(format!("lacks {shortage} of its {needed} slots, and runs in the others; the job spreads out {when}"))
    }
}
