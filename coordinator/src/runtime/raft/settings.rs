//! Raft settings and their translation into openraft's configuration.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use tidemill_model::id::ClusterId;

use super::raft_log::Error;

/// Maximum number of entries retained before a snapshot, so that a slightly lagging replica needs no snapshot.
const ENTRIES_BEHIND_SNAPSHOT: u64 = 1000;

/// Maximum number of entries per message. The log store limits their total size separately.
const ENTRIES_PER_MESSAGE: u64 = 128;

/// The options `coordinator.raft.*`.
#[derive(Debug, Clone, Copy)]
pub struct RaftSettings {
    pub heartbeat_interval: Duration,
    /// Lower bound of the time without a leader before a replica campaigns.
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    /// Number of entries between snapshots.
    pub snapshot_every: u64,
}

impl RaftSettings {
    pub(super) fn config(&self, cluster: ClusterId) -> Result<Config, Error> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: cluster.to_string(),
            heartbeat_interval: millis(self.heartbeat_interval),
            election_timeout_min: millis(self.election_timeout_min),
            election_timeout_max: millis(self.election_timeout_max),
            // Elections are enabled once the replica has verified its registered address.
            enable_elect: false,
            enable_pre_vote: Some(true),
            // A restarted leader must win an election again: its epoch is the index of a fresh entry.
            enable_leader_restore: Some(false),
            backoff: "20ms,50ms,100ms".into(),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: ENTRIES_BEHIND_SNAPSHOT.min(self.snapshot_every),
            replication_lag_threshold: self.snapshot_every.max(ENTRIES_BEHIND_SNAPSHOT),
            max_payload_entries: ENTRIES_PER_MESSAGE,
            ..Default::default()
        };
        let config = config.validate().map_err(|error| Error::Settings(error.to_string()))?;
        // `keep_pulse` sends the heartbeats, so openraft's interval is only the time for their answers. If that were
        // shorter than openraft's lease, a slow leader would hold off elections without ever deciding.
        Ok(Config { heartbeat_interval: config.election_timeout_max, ..config })
    }

    /// Returns the time between heartbeats. Without jobs, a quick takeover is not worth the processor time.
    pub(super) fn beat(&self, is_idle: bool) -> Duration {
        if is_idle { self.election_timeout_min } else { self.heartbeat_interval }
    }

    /// Returns the time for which a leader may decide after a quorum's last acknowledgement. Followers first wait for
    /// openraft's leader lease (`election_timeout_max`) after *their* last contact, then for an election timeout.
    pub(super) fn lease(&self) -> Duration {
        self.election_timeout_max + self.election_timeout_min
    }
}
