//! What the coordinator of checkpoints wants.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::checkpoint::{AbortReason, CheckpointKind, SubtaskState};
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, ExecutionVertexId};

use crate::engine::replicated::{CommandBody, Garbage};

/// What the coordinator wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::engine::leader) enum Wish {
    /// Have this decided by Raft.
    Propose(CommandBody),
    /// Have every live attempt take a snapshot.
    Trigger(CheckpointId, CheckpointKind),
    /// Have the checkpoint that consists of this described in its folder.
    Describe(CheckpointId, BTreeMap<ExecutionVertexId, SubtaskState>),
    /// Tell these attempts that it is committed.
    Notify(CheckpointId, BTreeSet<ExecutionAttemptId>),
    /// Tell every live attempt that it came to nothing.
    Abort(CheckpointId, AbortReason),
    /// Delete what nothing needs any more.
    Delete(Garbage),
    /// Say which files there are.
    ListFiles,
    /// Too many checkpoints in a row have failed: the job has; why, in words.
    Fail(String),
}
