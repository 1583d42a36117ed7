//! Notices a disk that hangs. A leader's heartbeats need no disk, so no follower would replace that leader.

use std::time::Duration;

use tokio::sync::watch;

use super::node::Replica;
use crate::runtime::clock::until_next;
use crate::runtime::raft::HealthAlarm;

const INTERVAL: Duration = Duration::from_secs(1);

/// Raises an alarm and transfers leadership while a sync hangs. Runs until the coordinator stops.
pub(super) async fn watch_stalls(replica: Replica, mut stopping: watch::Receiver<bool>) {
    while tokio::time::timeout(until_next(INTERVAL), stopping.wait_for(|stopping| *stopping)).await.is_err() {
        let stall = replica.log.stall();
        let hangs = stall.is_some();
        replica.log.note_concern(HealthAlarm::Stall, stall);
        if hangs {
            replica.log.transfer_leadership().await;
        }
    }
}
