//! Records the format version that all members read, so that no later decision must ask each of them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::engine::replicated::UpkeepCommand;
use crate::runtime::codec;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};

const RETRY: Duration = Duration::from_secs(1);

/// Time for which `cluster init` waits for the record. Members of an earlier release prevent it.
const INIT_TIMEOUT: Duration = Duration::from_secs(3);

fn is_due(node: &Node, replica: &Replica) -> bool {
    node.settings().upgrades_format && replica.log.state().read(|state| state.upkeep.format < codec::NEWEST)
}

/// Runs until the cluster has this release's version.
pub(crate) async fn raise_when_possible(node: Arc<Node>, replica: Replica) {
    let mut leader = replica.leader.clone();
    while leader.wait_for(Option::is_some).await.is_ok() && is_due(&node, &replica) {
        let members = replica.log.members();
        // The lock keeps a coordinator of an earlier release from joining before the record.
        if replica.log.check_members(codec::NEWEST).await.is_ok()
            && let Ok(_only) = node.membership_lock().try_lock()
            && replica.log.members() == members
            && let Ok((_, handle)) = node.leading()
            && handle.change_upkeep("record the format", UpkeepCommand::RaiseFormat(codec::NEWEST)).await.is_ok()
        {
            tracing::info!(version = codec::NEWEST, "all coordinators read the cluster's new format version");
        }
        sleep(RETRY).await;
    }
}

pub(crate) async fn await_recorded(node: &Node) {
    let Some(replica) = node.replica() else { return };
    let mut applied = replica.log.state().applied_index();
    let recorded = async { while is_due(node, &replica) && applied.changed().await.is_ok() {} };
    drop(timeout(INIT_TIMEOUT, recorded).await);
}
