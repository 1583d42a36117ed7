//! Cluster time, as kept by the leader.

use std::sync::PoisonError;
use std::time::Duration;

use tidemill_model::time::Timestamp;

use super::context::LeaderContext;
use super::handle::LeaderHandle;

impl LeaderContext {
    /// Returns the timestamp for a command proposed now.
    pub(super) fn stamp(&self) -> Timestamp {
        let mut stamps = self.stamps.lock().unwrap_or_else(PoisonError::into_inner);
        stamps.stamp(self.clock.since_boot(), self.clock.wall())
    }
}

impl LeaderHandle {
    /// Returns the cluster time, which stamps all commands of this leadership.
    pub fn time(&self) -> Timestamp {
        self.context.stamp()
    }

    /// Returns the time elapsed since cluster time `then`, unaffected by wall clock jumps.
    pub fn age(&self, then: Timestamp) -> Duration {
        let stamps = self.context.stamps.lock().unwrap_or_else(PoisonError::into_inner);
        stamps.age(self.context.clock.since_boot(), then)
    }

    /// Returns the time since this leadership began.
    pub fn lasts(&self) -> Duration {
        self.context.clock.now().since(self.context.began)
    }
}
