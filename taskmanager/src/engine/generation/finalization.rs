//! A generation's part in publishing or discarding its job's staged output.

use tidemill_model::execution::{Failure, Finalization};
use tidemill_model::protocol::{FinalizationKind, FinalizationReport, TaskManagerMessage};

use super::ExecutorGeneration;
use crate::engine::outbox::Outbox;

#[derive(Debug)]
pub(super) enum FinalizationState {
    /// Waits for an executor.
    Wanted(Finalization),
    /// An executor runs the finalization.
    Sent(Finalization),
    /// Outcome of a commit, retained until the job is released.
    Done(Finalization, FinalizationReport),
}

pub(crate) enum FinalizationOutcome {
    /// The finalization is running, or the agent has resent its outcome.
    Settled,
    NeedsExecutor,
}

impl ExecutorGeneration {
    /// Handles the leader's request to publish or discard staged output.
    pub(crate) fn finalize(&mut self, wanted: Finalization, outbox: &mut Outbox) -> FinalizationOutcome {
        match &self.finalization {
            Some(FinalizationState::Wanted(known) | FinalizationState::Sent(known)) if *known == wanted => {
                return FinalizationOutcome::Settled;
            }
            // A repeated request retries a recoverable failure.
            Some(FinalizationState::Done(known, outcome))
                if *known == wanted && outcome.failure.as_ref().is_none_or(|failure| !failure.kind.recoverable()) =>
            {
                outbox.tell(TaskManagerMessage::Finalized(outcome.clone()));
                return FinalizationOutcome::Settled;
            }
            Some(FinalizationState::Wanted(_) | FinalizationState::Sent(_) | FinalizationState::Done(..)) | None => {}
        }
        self.finalization = Some(FinalizationState::Wanted(wanted));
        self.flush(outbox);
        FinalizationOutcome::NeedsExecutor
    }

    /// Records the executor's result; `None` means success.
    pub(crate) fn finalized(&mut self, step: FinalizationKind, failure: Option<Failure>, outbox: &mut Outbox) {
        if let Some(FinalizationState::Sent(finalization)) = &self.finalization
            && FinalizationKind::of(finalization) == step
        {
            self.settle(finalization.clone(), failure, outbox);
        }
    }

    /// Returns the outcome of a commit; `None`: no commit has ended.
    pub(crate) fn outcome(&self) -> Option<FinalizationReport> {
        match &self.finalization {
            Some(FinalizationState::Done(_, outcome)) => Some(outcome.clone()),
            Some(FinalizationState::Wanted(_) | FinalizationState::Sent(_)) | None => None,
        }
    }

    pub(super) fn settle(&mut self, finalization: Finalization, failure: Option<Failure>, outbox: &mut Outbox) {
        let outcome = FinalizationReport { job: self.job(), kind: FinalizationKind::of(&finalization), failure };
        outbox.tell(TaskManagerMessage::Finalized(outcome.clone()));
        // Attempts may stage more output after an abort, so a repeated abort runs again.
        let lasts = matches!(finalization, Finalization::Commit { .. });
        self.finalization = lasts.then_some(FinalizationState::Done(finalization, outcome));
    }
}
