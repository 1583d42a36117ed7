//! Writes a checkpoint's metadata before proposing its completion, so that a completed checkpoint can be restored
//! without the cluster.

use std::collections::BTreeMap;

use tidemill_model::checkpoint::{AbortReason, SubtaskState};
use tidemill_model::id::{CheckpointId, ExecutionVertexId};
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::time::Instant;

use super::pending::AcknowledgedCheckpoint;
use super::{CheckpointCoordinator, CheckpointParticipants, CheckpointRequest};
use crate::engine::replicated::{CommandBody, JobCheckpointState};

impl CheckpointCoordinator {
    /// Requests the metadata write for each fully acknowledged checkpoint.
    pub(super) fn complete(&mut self, participants: &CheckpointParticipants, wishes: &mut Vec<CheckpointRequest>) {
        for (&id, pending) in &mut self.pending {
            if pending.proposed || !pending.is_complete(participants) {
                continue;
            }
            pending.proposed = true;
            if mutant::active(Mutant::NotifiesBeforeCommit) {
                wishes.push(CheckpointRequest::Notify(id, participants.running.values().copied().collect()));
            }
            let states = pending.states(participants);
            pending.whole = Some(AcknowledgedCheckpoint { attempts: participants.attempts(), states: states.clone() });
            self.cleaning.describes(id);
            wishes.push(CheckpointRequest::Describe(id, states));
        }
    }

    /// Handles the outcome of a metadata write.
    pub(in crate::engine::leader) fn described(
        &mut self,
        now: Instant,
        id: CheckpointId,
        outcome: Result<(), String>,
        wishes: &mut Vec<CheckpointRequest>,
    ) {
        self.cleaning.described(id);
        let Some(pending) = self.pending.get_mut(&id) else { return self.cleaning.undescribe(id) };
        // `None`: a duplicate answer, requested by a job master that has since panicked.
        let Some(AcknowledgedCheckpoint { attempts, states }) = pending.whole.take() else { return };
        let duration = now.since(pending.triggered);
        let kind = pending.kind;
        match outcome {
            Ok(()) => wishes.push(CheckpointRequest::Propose(CommandBody::CompleteCheckpoint {
                job: self.job,
                id,
                attempts,
                states,
                duration,
                kind,
            })),
            Err(reason) => self.abort(now, id, AbortReason::Undescribed(reason), wishes),
        }
    }

    /// Requests the final checkpoint's metadata write. Returns `None` while no id is reserved.
    pub(in crate::engine::leader) fn describe_final(
        &mut self,
        replicated: &JobCheckpointState,
        states: impl FnOnce() -> BTreeMap<ExecutionVertexId, SubtaskState>,
        wishes: &mut Vec<CheckpointRequest>,
    ) -> Option<CheckpointId> {
        let id = self.next_id(replicated, wishes)?;
        self.cleaning.describes(id);
        wishes.push(CheckpointRequest::Describe(id, states()));
        Some(id)
    }

    /// Handles the end of the final checkpoint's metadata write. Discards the metadata unless completion is still
    /// `wanted`.
    pub(in crate::engine::leader) fn final_described(&mut self, id: CheckpointId, wanted: bool) {
        self.cleaning.described(id);
        if !wanted {
            self.cleaning.undescribe(id);
        }
    }

    /// Tells whether files that the replicated state does not list may await deletion.
    pub(in crate::engine::leader) fn has_unlisted(&self) -> bool {
        self.cleaning.has_unlisted()
    }
}
