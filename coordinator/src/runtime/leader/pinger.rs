//! What a leader needs from its server to ping task managers.

use std::fmt::Debug;

use futures::future::BoxFuture;
use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::LeaderEpoch;

use crate::engine::leader::PingOutcome;

/// Pings the task managers' data ports. It outlives leaderships.
pub trait Pinger: Debug + Send + Sync {
    /// Lists the task managers of the last leader, each with whether its port has answered this coordinator.
    fn known(&self) -> Vec<(TaskManagerLocation, bool)>;

    /// Pings as the leader of `epoch`, so that a task manager which follows an earlier leader looks for this one.
    fn ping(&self, task_manager: TaskManagerLocation, epoch: LeaderEpoch) -> BoxFuture<'_, PingOutcome>;
}
