//! Guarantee `job-isolation`: a job master's panic and restart aborts no other job's checkpoint, and ends no session.

use std::collections::BTreeSet;

use tidemill_model::checkpoint::AbortReason;
use tidemill_model::id::{JobId, TaskManagerId};

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("a checkpoint of job {job} was aborted although only masters of other jobs had failed: {reason}")]
    Aborted { job: JobId, reason: AbortReason },
    #[error("task manager {task_manager} had to register again although only job masters had failed")]
    Reconnected { task_manager: TaskManagerId },
}

/// Faults seen so far. Any fault other than a job master panic can explain a broken stream.
#[derive(Debug, Default)]
pub(crate) struct JobIsolationInvariant {
    panicked: BTreeSet<JobId>,
    registered: BTreeSet<TaskManagerId>,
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
            return Err(Violation::Aborted { job: *job, reason: (*reason).clone() });
        }
        if let ObservedEvent::Reported { task_manager, .. } = *fact
            && !self.registered.insert(task_manager)
            && !self.streams_disturbed
            && !self.panicked.is_empty()
        {
            return Err(Violation::Reconnected { task_manager });
        }
        Ok(())
    }
}
