//! Guarantee `job-isolation`: a job master's panic and restart aborts no other job's checkpoint.

use std::collections::BTreeSet;

use tidemill_model::checkpoint::AbortReason;
use tidemill_model::id::JobId;

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a checkpoint of job {job} was aborted although only masters of other jobs had failed: {reason}")]
pub struct Violation {
    job: JobId,
    reason: AbortReason,
}

/// Faults seen so far. Any fault other than a job master panic can explain a broken stream.
#[derive(Debug, Default)]
pub(crate) struct JobIsolationInvariant {
    panicked: BTreeSet<JobId>,
    streams_disturbed: bool,
}

impl JobIsolationInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if let ObservedEvent::MasterPanicked { job } = fact {
            self.panicked.insert(*job);
        }
        self.streams_disturbed |= matches!(fact, ObservedEvent::StreamsDisturbed);
        if let ObservedEvent::CheckpointAborted { job, reason: reason @ AbortReason::StreamBroken { .. } } = fact
            && !self.streams_disturbed
            && !self.panicked.contains(job)
        {
            return Err(Violation { job: *job, reason: (*reason).clone() });
        }
        Ok(())
    }
}
