//! Detects diverged replicas by periodically comparing state checksums at the same log index.
//!
//! Equal logs produce equal states, so a mismatch means lost entries or a bug. A replica that differs from a majority
//! stops itself. Without a majority, all replicas raise an alarm.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use tidemill_model::backoff::Backoff;
use tidemill_model::id::NodeId;
use tidemill_proto::pb::client_client::ClientClient;
use tidemill_proto::{convert, pb};
use tidemill_security::ChannelPool;
use tokio::sync::watch;

use crate::runtime::raft::Member;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::Replica;
use crate::runtime::spawn::compute;

/// Delay before the first comparison; short, because a replica may restart with outdated data. The delay doubles up to
/// `PAUSE_MAX`, because a checksum over 100,000 jobs is expensive.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Number of tries to find all replicas at the same index. Replicas apply an entry a few milliseconds apart.
const ATTEMPTS: usize = 10;
const RETRY: Duration = Duration::from_millis(30);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Applied index and state checksum.
type StateChecksum = (u64, u64);

#[derive(Debug, Clone, PartialEq, Eq)]
enum ChecksumComparisonResult {
    Agrees,
    /// The listed nodes differ from this replica, but no majority shares another state.
    Differs(Vec<NodeId>),
    /// The listed nodes form a majority with another state.
    Outvoted(Vec<NodeId>),
}

/// Compares checksums. `others` holds the voters that responded at the same index as `own`.
fn judge(own: u64, others: &BTreeMap<NodeId, u64>, voters: usize) -> ChecksumComparisonResult {
    let mut by_state: BTreeMap<u64, Vec<NodeId>> = BTreeMap::new();
    for (&node, &checksum) in others.iter().filter(|(_, checksum)| **checksum != own) {
        by_state.entry(checksum).or_default().push(node);
    }
    let majority = by_state.values().find(|nodes| nodes.len() > voters / 2);
    match majority {
        Some(nodes) => ChecksumComparisonResult::Outvoted(nodes.clone()),
        None if by_state.is_empty() => ChecksumComparisonResult::Agrees,
        None => ChecksumComparisonResult::Differs(
            others.iter().filter(|(_, state)| **state != own).map(|(node, _)| *node).collect(),
        ),
    }
}

/// Returns this executable's id, or 0 if unknown. Only identical executables are certain to encode equal states
/// equally.
pub(crate) fn program() -> u64 {
    PROGRAM.get().copied().unwrap_or(0)
}

static PROGRAM: OnceLock<u64> = OnceLock::new();

/// Computes the executable's id from its length and checksum. Returns 0 if the file is unreadable.
fn read_program() -> u64 {
    let summed_up = || -> io::Result<u64> {
        let mut file = File::open("/proc/self/exe")?;
        let mut piece = vec![0; 1 << 20];
        let mut hasher = crc32fast::Hasher::new();
        let mut length = 0;
        loop {
            let read = file.read(&mut piece)?;
            if read == 0 {
                return Ok((length << 32) | u64::from(hasher.finalize()));
            }
            hasher.update(&piece[..read]);
            length += u64::try_from(read).unwrap_or_default();
        }
    };
    summed_up().unwrap_or_default()
}

impl Replica {
    /// Returns the applied index and the checksum of the whole state.
    pub(crate) async fn checksum(&self) -> StateChecksum {
        let log = Arc::clone(&self.log);
        compute(move || log.state().checksum()).await
    }

    /// Answers a peer's comparison.
    pub(crate) async fn checksum_answer(&self) -> pb::ClusterStatusResponse {
        let (applied_index, state_checksum) = self.checksum().await;
        pb::ClusterStatusResponse {
            cluster_id: convert::uuid_bytes(self.cluster.0),
            node_id: self.node.0,
            program: program(),
            applied_index,
            state_checksum,
            ..Default::default()
        }
    }
}

/// Compares periodically until the coordinator or the replica stops.
pub(crate) async fn compare_regularly(replica: Replica, channels: ChannelPool, mut stopping: watch::Receiver<bool>) {
    let reading = tokio::task::spawn_blocking(|| PROGRAM.get_or_init(read_program)).await;
    if reading.is_err() || program() == 0 {
        return;
    }
    let mut pause = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
    while replica.log.failure().borrow().is_none() {
        if tokio::time::timeout(pause.delay(), stopping.wait_for(|stopping| *stopping)).await.is_ok() {
            return;
        }
        compare(&replica, &channels).await;
        pause.double();
    }
}

async fn compare(replica: &Replica, channels: &ChannelPool) {
    let voters = replica.log.voters();
    let members = replica.log.members();
    let others: BTreeMap<NodeId, Member> =
        members.into_iter().filter(|(id, _)| *id != replica.node && voters.contains(id)).collect();
    let mut own = (0, 0);
    let mut found = BTreeMap::new();
    for _ in 0..ATTEMPTS {
        let (checked, answers) = tokio::join!(
            replica.checksum(),
            join_all(others.iter().map(|(id, member)| ask(*id, member, replica, channels)))
        );
        own = checked;
        let same_index = answers.into_iter().flatten().filter(|(_, (index, _))| *index == own.0);
        found = same_index.map(|(id, (_, checksum))| (id, checksum)).collect();
        if found.len() == others.len() {
            break;
        }
        tokio::time::sleep(RETRY).await;
    }
    let names = |nodes: &[NodeId]| {
        let names = nodes.iter().filter_map(|id| Some(format!("{} (node {id})", others.get(id)?.name)));
        names.collect::<Vec<_>>().join(" and ")
    };
    match judge(own.1, &found, voters.len()) {
        ChecksumComparisonResult::Agrees => replica.log.note_difference(None),
        ChecksumComparisonResult::Differs(nodes) => {
            let reason = format!("this replica's state at log index {} differs from that of {}", own.0, names(&nodes));
            replica.log.note_difference(Some(reason));
        }
        ChecksumComparisonResult::Outvoted(nodes) => {
            let names = names(&nodes);
            replica.log.give_up(format!("its state at log index {} differs from the majority's ({names})", own.0));
        }
    }
}

/// Requests a peer's applied index and checksum. Returns `None` if the peer does not respond or runs another
/// executable.
async fn ask(
    id: NodeId,
    member: &Member,
    replica: &Replica,
    channels: &ChannelPool,
) -> Option<(NodeId, StateChecksum)> {
    let mut client = ClientClient::new(channels.shared(&member.client_address).ok()?);
    let request = pb::ClusterStatusRequest {
        consistency: pb::ReadConsistency::Stale.into(),
        only_checksum: true,
        without_checksum: false,
    };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.cluster_status(request)).await.ok()?.ok()?.into_inner();
    let asked = answer.node_id == id.0 && answer.cluster_id == replica.cluster.0.as_bytes()[..];
    (asked && answer.program == program()).then_some((id, (answer.applied_index, answer.state_checksum)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(others: &[(u64, u64)], voters: usize) -> ChecksumComparisonResult {
        judge(7, &others.iter().map(|&(node, checksum)| (NodeId(node), checksum)).collect(), voters)
    }

    #[test]
    fn replica_stops_only_if_a_majority_agrees_on_another_state() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        assert_eq!(judged(&[(2, 7), (3, 7)], 3), ChecksumComparisonResult::Agrees);
        assert_eq!(judged(&[], 3), ChecksumComparisonResult::Agrees);
        assert_eq!(judged(&[(2, 8), (3, 7)], 3), ChecksumComparisonResult::Differs(nodes(&[2])));
        assert_eq!(judged(&[(2, 8)], 3), ChecksumComparisonResult::Differs(nodes(&[2])));
        assert_eq!(judged(&[(2, 8), (3, 9)], 3), ChecksumComparisonResult::Differs(nodes(&[2, 3])));
        assert_eq!(judged(&[(2, 8), (3, 8)], 3), ChecksumComparisonResult::Outvoted(nodes(&[2, 3])));
        assert_eq!(judged(&[(2, 8), (3, 8)], 4), ChecksumComparisonResult::Differs(nodes(&[2, 3])));
    }
}
