//! The checkpoint behind whose barrier a job's tasks wait for their successor. No other checkpoint runs meanwhile.

use tidemill_model::checkpoint::{CheckpointKind, CheckpointSettings};
use tidemill_model::id::CheckpointId;
use tidemill_model::time::Instant;

use super::CheckpointCoordinator;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::engine::leader) enum Hold {
    /// Due once no other checkpoint is pending.
    Wanted(CheckpointKind),
    Triggered {
        id: CheckpointId,
        at: Instant,
    },
    /// The checkpoint was aborted for this reason, which released the tasks.
    Failed(String),
}

impl CheckpointCoordinator {
    pub(super) fn holds_at(&self, checkpoint: CheckpointId) -> bool {
        matches!(self.hold, Some(Hold::Triggered { id, .. }) if id == checkpoint)
    }

    /// Tells whether the checkpoint is complete, and all sinks have committed it.
    pub(in crate::engine::leader) fn is_confirmed(&self, checkpoint: CheckpointId) -> bool {
        self.notification.as_ref().is_some_and(|it| it.id == checkpoint && it.waiting.is_empty())
    }

    /// Returns whether there were rounds or a hold. The next checkpoint is then due at once.
    pub(in crate::engine::leader) fn end_hold(&mut self) -> bool {
        let had_hold = self.hold.take().is_some() | self.rounds.take().is_some();
        if had_hold {
            self.make_due();
        }
        had_hold
    }

    /// Takes over the settings of the job's new spec, whose first checkpoint is due at once.
    pub(in crate::engine::leader) fn reconfigure(&mut self, settings: CheckpointSettings) {
        self.settings = settings;
        self.end_hold();
        self.make_due();
    }

    pub(in crate::engine::leader) fn make_due(&mut self) {
        self.last_trigger = None;
        self.last_end = None;
    }
}
