//! The attempts that participate in a checkpoint.

use std::collections::BTreeMap;

use tidemill_model::checkpoint::SubtaskState;
use tidemill_model::id::{AttemptNumber, ExecutionAttemptId, ExecutionVertexId};

/// The scheduled attempts, when all of them are running or finished.
#[derive(Debug, Clone, Default)]
pub(in crate::engine::leader) struct CheckpointParticipants {
    pub(in crate::engine::leader) running: BTreeMap<ExecutionVertexId, ExecutionAttemptId>,
    /// Finished attempts with their final snapshots.
    pub(in crate::engine::leader) finished: BTreeMap<ExecutionVertexId, (ExecutionAttemptId, SubtaskState)>,
}

impl CheckpointParticipants {
    /// Returns both running and finished attempts.
    pub(super) fn attempts(&self) -> BTreeMap<ExecutionVertexId, AttemptNumber> {
        let running = self.running.values();
        let all = running.chain(self.finished.values().map(|(attempt, _)| attempt));
        all.map(|attempt| (attempt.vertex, attempt.attempt)).collect()
    }
}
