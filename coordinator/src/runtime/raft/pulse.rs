//! Sends a leader's heartbeats, and runs openraft's ticks only while an election may be due.
//!
//! Openraft ticks five times per heartbeat, which was most of an idle cluster's work. It also discards the answer to a
//! heartbeat that takes longer than its interval, so a slow link or a busy follower would end the leader's lease.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::timeout;

use super::raft_log::RaftLog;
use super::settings::RaftSettings;
use crate::engine::replicated::ClusterState;
use crate::runtime::clock::until_next;
use crate::runtime::replicated_log::ReplicatedLog;

/// Runs until Raft stops.
pub(super) async fn keep_pulse(log: Arc<RaftLog>, settings: RaftSettings) {
    let mut server = log.raft().server_metrics();
    let (mut pause, mut was_ticking) = (Duration::ZERO, true);
    while !matches!(timeout(pause, server.changed()).await, Ok(Err(_))) {
        let leads = server.borrow_watched().state == ServerState::Leader;
        // A follower campaigns only after both election timeouts, so it looks again in time.
        let is_led = log.heard().age().is_some_and(|age| age < settings.election_timeout_max);
        let ticks = !leads && !is_led;
        if std::mem::replace(&mut was_ticking, ticks) != ticks {
            log.raft().runtime_config().tick(ticks);
        }
        if leads {
            let _stopped = log.raft().trigger().heartbeat().await;
        }
        pause = until_next(settings.beat(!leads || log.state().read(ClusterState::is_idle)));
    }
}
