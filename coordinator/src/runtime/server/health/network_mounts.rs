//! Replicates the network mounts that task managers report, so that they outlast those task managers and this leader.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::engine::replicated::UpkeepCommand;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};

/// Time between looks without a new report. The leader may have changed.
const RETRY: Duration = Duration::from_secs(1);

pub(crate) async fn record_mounts(node: Arc<Node>, replica: Replica) {
    let mut reports = node.health.network_mounts.subscribe();
    loop {
        let reported = reports.borrow_and_update().clone();
        let is_due = replica.log.state().read(|state| state.upkeep.network_mounts.clone().add(reported.clone()));
        if is_due
            && let Ok((_, handle)) = node.leading()
            && let Err(error) = handle.change_upkeep("record mounts", UpkeepCommand::RecordMounts(reported)).await
        {
            tracing::debug!(%error, "the task managers' mounts are not yet recorded");
        }
        let _unchanged = timeout(RETRY, reports.changed()).await;
    }
}
