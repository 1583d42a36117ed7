//! Monitors the data directory's free disk space, which new artifacts need.
//!
//! Clients upload artifacts to the leader. A leader with little space therefore transfers leadership to a coordinator
//! with enough.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tidemill_metrics::free_bytes;
use tidemill_model::backoff::Backoff;
use tidemill_model::id::NodeId;
use tidemill_proto::pb;
use tidemill_security::ChannelPool;
use tokio::sync::watch;

use super::node::Replica;
use crate::runtime::raft::{HealthAlarm, raft_client};

/// Alarm threshold for free space. An artifact with debug information takes dozens of megabytes, and the log needs
/// space too.
const LOW_BYTES: u64 = 256 << 20;

/// Free space required of a successor. The margin prevents leadership from flapping.
const ENOUGH_BYTES: u64 = 2 * LOW_BYTES;

const INTERVAL: Duration = Duration::from_secs(5);

/// Maximum backoff after failed leadership transfers.
const PAUSE_MAX: Duration = Duration::from_secs(600);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Raises an alarm and tries to transfer leadership while space is low. Runs until the coordinator stops.
pub(super) async fn watch_room(
    (name, dir): (String, PathBuf),
    replica: Replica,
    channels: ChannelPool,
    mut stopping: watch::Receiver<bool>,
) {
    let mut pause = Backoff::new(INTERVAL, PAUSE_MAX);
    while tokio::time::timeout(pause.delay(), stopping.wait_for(|stopping| *stopping)).await.is_err() {
        let Some(free) = free_bytes(&dir) else { continue };
        let reason = judge(&name, &dir, free);
        let low = reason.is_some();
        replica.log.note_concern(HealthAlarm::Room, reason);
        if !low || !replica.log.leads() {
            pause.reset();
        } else if let Some(successor) = with_room(&replica, &channels).await {
            tracing::warn!(node_id = %successor, "transferring leadership to a coordinator with more free disk space");
            match replica.log.transfer_leadership_to(Some(successor)).await {
                Ok(_) => pause.reset(),
                Err(error) => {
                    tracing::warn!(%error, "cannot transfer leadership away from a nearly full disk");
                    pause.double();
                }
            }
        }
    }
}

/// Returns the alarm text, or `None` if there is enough space.
fn judge(name: &str, dir: &Path, free: u64) -> Option<String> {
    (free < LOW_BYTES).then(|| {
        format!(
            "{name} has {} MiB left on the disk of {}, and will soon be unable to store programs; free some space",
            free >> 20,
            dir.display()
        )
    })
}

/// Returns the responsive voter with the most free space, or `None` if no voter has enough.
async fn with_room(replica: &Replica, channels: &ChannelPool) -> Option<NodeId> {
    let mut best = None;
    for (id, view) in replica.log.member_views() {
        if view.voter && view.answered.is_some_and(|ago| ago < ANSWER_TIMEOUT) {
            let free = free_bytes_of(&view.member.raft_address, channels).await.unwrap_or(0);
            best = best.max(Some((free, id)).filter(|_| free >= ENOUGH_BYTES));
        }
    }
    best.map(|(_, id)| id)
}

/// Requests a peer's free space. Returns `None` if the peer does not respond or runs an earlier release.
async fn free_bytes_of(address: &str, channels: &ChannelPool) -> Option<u64> {
    let mut client = raft_client(channels, address)?;
    let answer =
        tokio::time::timeout(ANSWER_TIMEOUT, client.identify(pb::IdentifyRequest::default())).await.ok()?.ok()?;
    answer.into_inner().free_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_disk_space_alarm_names_the_folder() {
        let dir = Path::new("/var/lib/tidemill");
        assert_eq!(judge("c3", dir, LOW_BYTES), None);
        let reason = judge("c3", dir, 7 << 20).unwrap_or_default();
        assert!(reason.starts_with("c3 has 7 MiB left on the disk of /var/lib/tidemill"), "{reason}");
    }
}
