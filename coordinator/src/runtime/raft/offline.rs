//! Offline access to a replica's database: reading its state and seeding a new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use tidemill_event_log::EventLog;
use tidemill_model::id::{ClusterId, NodeId};

use super::format;
use super::format::Error as FormatError;
use super::log_store::LogStore;
use super::member::Member;
use super::state_machine::{CommandRecorder, StateMachine, write_snapshot};
use super::storage::{Error, Storage};
use super::types::{Committed, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use crate::engine::replicated::ClusterState;
use crate::runtime::audit::AuditTrail;
use crate::runtime::codec;
use crate::runtime::replicated_log::SharedClusterState;

/// Gap between the old cluster's log and the new cluster's, so that no epoch is reused. Reuse would require the lost
/// coordinators to be this many entries ahead.
const INDEX_JUMP: u64 = 1_000_000_000;

/// Number of entries per read.
const BATCH: u64 = 1000;

/// A surviving replica's data, with the uncommitted log tail treated as committed.
#[derive(Debug)]
pub struct SurvivingReplicaData {
    /// The state after applying the whole log.
    pub state: ClusterState,
    /// Highest known term.
    pub term: u64,
    pub last_index: u64,
    /// Last index that the replica knew to be committed.
    pub committed_index: u64,
    pub members: BTreeMap<NodeId, Member>,
    pub voters: BTreeSet<NodeId>,
}

impl SurvivingReplicaData {
    /// Reads the database of `node` of `cluster`.
    ///
    /// # Errors
    ///
    /// Fails if the database is missing, damaged, in use, or belongs to another node or cluster.
    pub async fn read(path: &Path, cluster: ClusterId, node: NodeId) -> Result<Self, Error> {
        let storage = Storage::open(path, cluster, node)?;
        let shared = SharedClusterState::default();
        let witness = CommandRecorder { node, events: EventLog::off(), audit: AuditTrail::default() };
        let machine = StateMachine::load(storage.clone(), shared.clone(), witness)?;
        let mut log = LogStore::new(storage);
        log.verify(machine.snapshot_index())?;
        let mut last = machine.snapshot_log_id();
        let mut membership = machine.snapshot_membership();
        let committed = log.read_committed().await?.map_or(0, |id| id.index());
        let vote = log.read_vote().await?;
        let mut state = shared.read(ClusterState::clone);
        loop {
            let next = last.map_or(0, |id| id.index() + 1);
            let entries = log.try_get_log_entries(next..next + BATCH).await?;
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                let index = entry.log_id.index();
                let term = **entry.log_id.committed_leader_id();
                last = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Blank => {}
                    EntryPayload::Normal(command) => drop(state.apply(index, term, &command)),
                    EntryPayload::Membership(changed) => membership = changed,
                }
            }
        }
        let (last_index, last_term) = last.map_or((0, 0), |id| (id.index(), **id.committed_leader_id()));
        Ok(Self {
            state,
            term: last_term.max(vote.map_or(0, |vote| vote.leader_id.term)),
            last_index,
            committed_index: committed.max(machine.snapshot_index().unwrap_or(0)),
            members: membership.nodes().map(|(id, member)| (NodeId(*id), member.clone())).collect(),
            voters: membership.voter_ids().map(NodeId).collect(),
        })
    }
}

/// Initial log position of a cluster that is recovered from another cluster's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InitialLogPosition {
    pub term: u64,
    /// Index of the first snapshot. Every epoch of the new cluster is greater.
    pub index: u64,
}

impl InitialLogPosition {
    /// Returns a position beyond all entries that the old cluster can have committed.
    pub fn after(term: u64, last_index: u64) -> Self {
        Self { term: term + 1, index: last_index + INDEX_JUMP }
    }
}

/// Writes the database of a single-member cluster, with `state` as its first snapshot.
///
/// # Errors
///
/// Fails if the database belongs to another node or cluster, or cannot be written.
pub async fn begin_cluster(
    path: &Path,
    (cluster, node): (ClusterId, NodeId),
    member: Member,
    state: &ClusterState,
    beginning: InitialLogPosition,
) -> Result<(), Error> {
    let storage = Storage::create(path, cluster, node)?;
    let mut log = LogStore::new(storage.clone());
    let last = LogId::new(Committed::new(beginning.term), beginning.index);
    let membership = Membership::new(vec![BTreeSet::from([node.0])], BTreeMap::from([(node.0, member)]));
    let unsound = |reason: String| FormatError::Membership { what: "first membership", reason };
    let membership = membership.map_err(|error| storage.damaged("snapshot", "state", &unsound(error.to_string())))?;
    let meta = SnapshotMeta { last_log_id: Some(last), last_membership: StoredMembership::new(Some(last), membership) };
    write_snapshot(&storage, &meta, &format::seal_bytes(&codec::encode_state(state)))?;
    log.purge(last).await?;
    log.save_committed(Some(last)).await?;
    // This vote gives the next leader a higher term than every entry.
    log.save_vote(&Vote::new(beginning.term, node.0)).await?;
    let mut closed = storage.closed();
    drop((log, storage));
    while closed.changed().await.is_ok() {}
    Ok(())
}
