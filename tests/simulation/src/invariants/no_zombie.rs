//! Guarantee `no-zombie`, for failures: a superseded attempt never causes a job to restart or fail.

use std::collections::BTreeSet;

use tidemill_coordinator::engine::replicated::{CommandBody, Response};
use tidemill_model::execution::{ExecutionState, FailureKind, TerminalState};
use tidemill_model::id::{ExecutionAttemptId, JobId};
use tidemill_model::job::JobStatus;

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} was disturbed although none of its scheduled attempts had failed: {cause}")]
    Baseless { job: JobId, cause: String },
}

/// Attempts that task managers reported as failed or cancelled.
#[derive(Debug, Default)]
pub(crate) struct NoZombieInvariant {
    failed: BTreeSet<ExecutionAttemptId>,
}

impl NoZombieInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) {
        if let ObservedEvent::Told {
            attempt,
            state: ExecutionState::Terminal(TerminalState::Failed(_) | TerminalState::Canceled),
        } = fact
        {
            self.failed.insert(*attempt);
        }
    }

    /// Called once per entry, when the first replica applies it.
    pub(super) fn decided(&self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Applied { command, response: Response::Done, before, .. } = fact else { return Ok(()) };
        let (CommandBody::FailOver { job, cause, .. } | CommandBody::FailJob { job, cause }) = &command.body else {
            return Ok(());
        };
        let Some(state) = before.jobs.get(job) else { return Ok(()) };
        let by_attempt = match cause.kind {
            // The leader detects these failures itself.
            FailureKind::TaskManagerLost | FailureKind::Checkpoint | FailureKind::Drained => false,
            // The job master panicked.
            FailureKind::Panic if cause.vertex.is_none() => false,
            FailureKind::Panic
            | FailureKind::InvalidInput
            | FailureKind::InvalidArtifact
            | FailureKind::GraphMismatch
            | FailureKind::ExecutorLost
            | FailureKind::ConnectionLost
            | FailureKind::Io
            | FailureKind::Restore => matches!(state.status, JobStatus::Running | JobStatus::Restarting),
        };
        let mut scheduled = state.schedule.iter().flat_map(|schedule| schedule.attempt_ids(*job));
        if by_attempt && !scheduled.any(|(attempt, _)| self.failed.contains(&attempt)) {
            return Err(Violation::Baseless { job: *job, cause: cause.to_string() });
        }
        Ok(())
    }
}
