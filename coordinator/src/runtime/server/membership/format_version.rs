//! Records a format version that is newer than the previous release's, once all members read it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::engine::replicated::{BASE_FORMAT, UpkeepCommand};
use crate::runtime::codec;
use crate::runtime::raft::identify_all;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};

const RETRY: Duration = Duration::from_secs(1);

/// Time for which `cluster init` waits for the first leader.
const INIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the cluster has this release's version.
pub(crate) async fn raise_when_possible(node: Arc<Node>, replica: Replica) {
    let is_due =
        || node.settings().upgrades_format && replica.log.state().read(|state| state.upkeep.format < codec::NEWEST);
    let mut leader = replica.leader.clone();
    while leader.wait_for(Option::is_some).await.is_ok() && is_due() {
        let members = replica.log.members();
        let answers = identify_all(members.values().cloned(), node.channels()).await;
        let mut versions = answers.into_iter().map(|(_, answer)| answer.map_or(0, |it| it.format_version));
        // The lock keeps a coordinator of the previous release from joining before the record.
        if versions.all(|version| version >= codec::NEWEST.into())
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

/// Waits until a new cluster's first leader has recorded the base format, and so takes commands.
pub(crate) async fn await_recorded(node: &Node) {
    let Some(replica) = node.replica() else { return };
    let is_due = || replica.log.state().read(|state| state.upkeep.format < BASE_FORMAT);
    let mut applied = replica.log.state().applied_index();
    let recorded = async { while is_due() && applied.changed().await.is_ok() {} };
    drop(timeout(INIT_TIMEOUT, recorded).await);
}
