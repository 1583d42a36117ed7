//! Local state of one execution attempt.

use tidemill_model::checkpoint::SubtaskState;
use tidemill_model::execution::{Accumulators, ExecutionState, TerminalState};
use tidemill_model::time::Instant;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AttemptState {
    /// Deploying, initializing or running.
    Live(ExecutionState),
    /// The executor is killed unless the attempt stops by `deadline`.
    Canceling { deadline: Instant },
    /// Finished, but reported as running until the collected records are stored.
    Storing { accumulators: Accumulators, state: SubtaskState },
    /// Terminal state, retained until a leader acknowledges it.
    Ended(TerminalState),
    /// Tombstone that keeps a repeated deployment from running the attempt again.
    Acknowledged,
}

#[derive(Debug)]
pub(crate) struct HostedAttempt {
    pub(crate) slot: u32,
    pub(crate) state: AttemptState,
}

impl HostedAttempt {
    /// Returns the state to report, or `None` after the acknowledgement.
    pub(crate) fn reported(&self) -> Option<ExecutionState> {
        match &self.state {
            AttemptState::Live(state) => Some(state.clone()),
            AttemptState::Canceling { .. } => Some(ExecutionState::Canceling),
            AttemptState::Storing { .. } => Some(ExecutionState::Running),
            AttemptState::Ended(terminal) => Some(ExecutionState::Terminal(terminal.clone())),
            AttemptState::Acknowledged => None,
        }
    }

    /// Returns whether the attempt still needs its executor.
    pub(crate) fn is_live(&self) -> bool {
        match self.state {
            AttemptState::Live(_) | AttemptState::Canceling { .. } => true,
            AttemptState::Storing { .. } | AttemptState::Ended(_) | AttemptState::Acknowledged => false,
        }
    }
}
