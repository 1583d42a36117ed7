//! Whether the replicas agree: each regularly compares its state with that of the others at one index of the log.
//!
//! Equal entries give equal states, so a difference means that entries were lost or that there is a defect. A replica that
//! is in the minority stops itself; without a majority on either side all of them raise an alarm.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::join_all;
use tidemill_model::id::NodeId;
use tidemill_proto::pb;
use tidemill_proto::pb::client_client::ClientClient;
use tokio::sync::watch;

use super::node::Replica;
use crate::runtime::raft::{Channels, Member};
use crate::runtime::replicated_log::ReplicatedLog;

/// How soon after its start a replica compares itself, since it may come back with something old. Each pause is twice as
/// long as the one before, up to a limit: a hundred thousand jobs take a while to be summed up.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Replicas apply an entry some milliseconds apart: the others are asked again when they are elsewhere in the log.
const ATTEMPTS: usize = 10;
const RETRY: Duration = Duration::from_millis(30);

/// How long another coordinator may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A state at an index.
type Checked = (u64, u64);

/// What a comparison says of this replica.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Verdict {
    Agrees,
    /// These have another state; there is no majority for it.
    Differs(Vec<NodeId>),
    /// These are a majority.
    Outvoted(Vec<NodeId>),
}

/// `others` are the checksums of those voters that are known at the index of `own`.
fn judge(own: u64, others: &BTreeMap<NodeId, u64>, voters: usize) -> Verdict {
    let mut by_state: BTreeMap<u64, Vec<NodeId>> = BTreeMap::new();
    for (&node, &checksum) in others.iter().filter(|(_, checksum)| **checksum != own) {
        by_state.entry(checksum).or_default().push(node);
    }
    let majority = by_state.values().find(|nodes| nodes.len() > voters / 2);
    match majority {
        Some(nodes) => Verdict::Outvoted(nodes.clone()),
        None if by_state.is_empty() => Verdict::Agrees,
        None => Verdict::Differs(others.iter().filter(|(_, state)| **state != own).map(|(node, _)| *node).collect()),
    }
}

/// Which program this process runs: only replicas of the same one encode equal states equally. 0: not known yet.
pub(super) fn program() -> u64 {
    PROGRAM.get().copied().unwrap_or(0)
}

static PROGRAM: OnceLock<u64> = OnceLock::new();

/// By length and checksum; 0: it cannot be read.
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

/// Compares until the process ends or the replica has stopped.
pub(super) async fn compare_regularly(replica: Replica, channels: Channels, mut stopping: watch::Receiver<bool>) {
    let reading = tokio::task::spawn_blocking(|| PROGRAM.get_or_init(read_program)).await;
    if reading.is_err() || program() == 0 {
        return;
    }
    let mut pause = FIRST_PAUSE;
    while replica.log.failure().borrow().is_none() {
        if tokio::time::timeout(pause, stopping.wait_for(|stopping| *stopping)).await.is_ok() {
            return;
        }
        compare(&replica, &channels).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

async fn compare(replica: &Replica, channels: &Channels) {
    let voters = replica.log.voters();
    let members = replica.log.members();
    let others: BTreeMap<NodeId, Member> =
        members.into_iter().filter(|(id, _)| *id != replica.node && voters.contains(id)).collect();
    let mut own = (0, 0);
    let mut found = BTreeMap::new();
    for _ in 0..ATTEMPTS {
        let (checked, answers) = tokio::join!(
            async { replica.log.state().checksum() },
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
        Verdict::Agrees => replica.log.note_difference(None),
        Verdict::Differs(nodes) => {
            let reason = format!("its state at log index {} is not that of {}", own.0, names(&nodes));
            replica.log.note_difference(Some(reason));
        }
        Verdict::Outvoted(nodes) => {
            let names = names(&nodes);
            replica.log.give_up(format!("its state at log index {} is not that of {names}, a majority", own.0));
        }
    }
}

/// Up to where another replica has applied the log, and its state there; none: it does not answer, or runs another program.
async fn ask(id: NodeId, member: &Member, replica: &Replica, channels: &Channels) -> Option<(NodeId, Checked)> {
    let mut client = ClientClient::new(channels.to(&member.client_address)?);
    let request = pb::ClusterStatusRequest { consistency: pb::ReadConsistency::Stale.into() };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.cluster_status(request)).await.ok()?.ok()?.into_inner();
    let asked = answer.node_id == id.0 && answer.cluster_id == replica.cluster.0.as_bytes()[..];
    (asked && answer.program == program()).then_some((id, (answer.applied_index, answer.state_checksum)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(others: &[(u64, u64)], voters: usize) -> Verdict {
        judge(7, &others.iter().map(|&(node, checksum)| (NodeId(node), checksum)).collect(), voters)
    }

    #[test]
    fn a_replica_yields_to_a_majority_only() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        assert_eq!(judged(&[(2, 7), (3, 7)], 3), Verdict::Agrees);
        assert_eq!(judged(&[], 3), Verdict::Agrees);
        assert_eq!(judged(&[(2, 8), (3, 7)], 3), Verdict::Differs(nodes(&[2])));
        assert_eq!(judged(&[(2, 8)], 3), Verdict::Differs(nodes(&[2])));
        assert_eq!(judged(&[(2, 8), (3, 9)], 3), Verdict::Differs(nodes(&[2, 3])));
        assert_eq!(judged(&[(2, 8), (3, 8)], 3), Verdict::Outvoted(nodes(&[2, 3])));
        assert_eq!(judged(&[(2, 8), (3, 8)], 4), Verdict::Differs(nodes(&[2, 3])));
    }
}
