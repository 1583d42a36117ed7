//! Tracks how many slots a job lacks, and whether it may double up.

use std::collections::BTreeSet;

use tidemill_model::execution::{ExecutionState, TerminalState};
use tidemill_model::time::Instant;

use crate::engine::replicated::JobState;

#[derive(Debug, Default)]
pub(super) struct ShrinkProgress {
    /// The slots that the running job lacks, or lacked before its current restart.
    pub(super) shortage: usize,
    /// Time since which the awaiting subtasks could double up; `None` if they cannot, or need not.
    pub(super) possible_since: Option<Instant>,
    /// An executor ran out of memory while the job had too few slots.
    pub(super) is_too_large: bool,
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
