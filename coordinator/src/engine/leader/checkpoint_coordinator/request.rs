//! The checkpoint coordinator's actions.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::checkpoint::{AbortReason, CheckpointAction, SubtaskState};
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, ExecutionVertexId};

use crate::engine::replicated::{CommandBody, Garbage};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::engine::leader) enum CheckpointRequest {
    Propose(CommandBody),
    /// Request a snapshot from every live attempt.
    Trigger(CheckpointId, CheckpointAction),
    /// Write the checkpoint's metadata to its folder.
    Describe(CheckpointId, BTreeMap<ExecutionVertexId, SubtaskState>),
    /// Notify these attempts that the completion is committed.
    Notify(CheckpointId, BTreeSet<ExecutionAttemptId>),
    /// Notify every live attempt of the abort.
    Abort(CheckpointId, AbortReason),
    Delete(Garbage),
    ListFiles,
    /// Report a job failure with this message, after too many consecutive checkpoint failures.
    Fail(String),
}
