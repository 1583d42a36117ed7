//! Tracks a savepoint request and decides which checkpoint serves it.

use tidemill_model::checkpoint::CheckpointKind;

/// State of a savepoint request. It does not survive a leader change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum SavepointRequestState {
    /// No savepoint is requested, or it has already been triggered.
    #[default]
    None,
    /// The next checkpoint is a savepoint, due as soon as possible.
    Next,
    /// A savepoint timed out or could not be written, and a retry may fail too. A periodic checkpoint comes first, so
    /// that the job still gets checkpoints.
    AfterCheckpoint,
}

impl SavepointRequestState {
    /// Returns the kind of the checkpoint being triggered, consuming a due request.
    pub(super) fn fulfil(&mut self) -> CheckpointKind {
        match self {
            Self::Next => {
                *self = Self::None;
                CheckpointKind::Savepoint
            }
            Self::None | Self::AfterCheckpoint => CheckpointKind::Periodic,
        }
    }

    /// Renews a deferred request after a checkpoint completes.
    pub(super) fn completed(&mut self) {
        if *self == Self::AfterCheckpoint {
            *self = Self::Next;
        }
    }
}
