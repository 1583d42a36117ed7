//! `InitCluster`: forms a cluster from waiting coordinators, exactly once.
//!
//! The directory with the first name is adopted before the others. Of two concurrent runs, the run that adopts the
//! first directory wins, and the other adopts none. A retry completes an interrupted run, using the cluster id that the
//! directories already hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tidemill_model::id::{ClusterId, DirectoryId, NodeId};
use tidemill_proto::pb::raft_client::RaftClient;
use tidemill_proto::version::{check_server, check_version};
use tidemill_proto::{convert, pb};
use tidemill_security::{ChannelPool, describe};
use tonic::{Code, Status};
use uuid::Uuid;

use crate::runtime::clock::Clock;
use crate::runtime::raft::{self, Member};
use crate::runtime::replicated_log::{Leadership, ReplicatedLog};
use crate::runtime::server::node::{self, Node};

/// Time limit for one `Identify` call.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for one `Adopt` call, which takes about twenty syncs. The keep-alive ends a call to a silent peer sooner.
const ADOPT_CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Total time for which an unanswered adoption is retried.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(20);
const ADOPTION_RETRY: Duration = Duration::from_millis(200);

/// Time limit for the first election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Some coordinators of `coordinator.join` could not be identified.
    #[error("cannot initialize cluster: {missing}; retry when every coordinator of coordinator.join answers")]
    Missing {
        /// Addresses and failure reasons.
        missing: String,
    },
    #[error(
        "cannot initialize cluster: coordinator.join ({join}) does not name this coordinator ({own}); add it \
         everywhere"
    )]
    NotListed {
        join: String,
        /// This coordinator's Raft address.
        own: String,
    },
    /// The client knows more coordinators than the cluster would have.
    #[error(
        "cannot initialize cluster: {known} coordinators were given, but {own} would form a cluster of {count} \
         (coordinator.join: {join}); set coordinator.join to all Raft addresses on each coordinator, restart them and \
         retry; for a cluster of {count}, list only its members in --coordinators"
    )]
    Fewer {
        /// Number of coordinators that the client knows.
        known: u32,
        /// This coordinator's Raft address.
        own: String,
        count: usize,
        join: String,
    },
    /// Names must be unique, because administrators refer to coordinators by name.
    #[error("cannot initialize cluster: two coordinators are named {name:?}; give each its own coordinator.name")]
    SameName { name: String },
    /// The data directories belong to different clusters.
    #[error("cannot initialize cluster: {described}; use directories of one cluster, or empty ones")]
    SeveralClusters {
        /// Each coordinator's name and cluster.
        described: String,
    },
    #[error("cannot initialize cluster: {name} refuses to become node {node} of cluster {cluster}: {reason}")]
    Refused { name: String, node: NodeId, cluster: ClusterId, reason: String },
    /// A coordinator stopped responding after it was identified.
    #[error(
        "cannot initialize cluster: {name} did not answer for {ADOPTION_TIMEOUT:?} while joining cluster {cluster} as \
         node {node} ({reason}), and may have joined; check that it runs, then retry"
    )]
    NoAnswer {
        name: String,
        node: NodeId,
        cluster: ClusterId,
        /// The last call's error.
        reason: String,
    },
    /// The cluster already exists, and this directory is not a member.
    #[error(
        "cannot initialize cluster: cluster {cluster} already exists, and this coordinator's data directory has no \
         Raft state; run `tidemill cluster replace {name} {address}` if it was a member, else `tidemill cluster add \
         {address}`"
    )]
    NotAMember {
        cluster: ClusterId,
        /// This coordinator's name.
        name: String,
        /// This coordinator's Raft address.
        address: String,
    },
    #[error("cluster {cluster} is initialized, but has no leader yet; see the coordinators' logs, then retry")]
    NoLeader { cluster: ClusterId },
    #[error(transparent)]
    Node(#[from] node::Error),
    #[error(transparent)]
    Raft(#[from] raft::Error),
}

/// A failed `Identify` call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentifyPeerError {
    /// The coordinator is unreachable, or its response is unusable.
    #[error("no answer from {address} ({reason}): start it")]
    Silent { address: String, reason: String },
    /// Another service listens at the address, most likely the client port.
    #[error("{address} is not a Raft port: give the coordinator's Raft address (coordinator.raft.port)")]
    NotRaft { address: String },
}

/// A coordinator's response to `Identify`.
#[derive(Debug, Clone)]
pub(crate) struct PeerIdentity {
    pub(crate) dialled: String,
    pub(crate) member: Member,
    pub(crate) directory: DirectoryId,
    pub(crate) belongs: Option<(ClusterId, NodeId)>,
    pub(crate) initialized: bool,
    /// Id of the process run; 0 for a non-member, or a release that does not send it.
    pub(crate) run: u64,
    /// The newest storage format that the coordinator reads.
    pub(crate) format_version: u32,
}

impl Node {
    /// Forms a cluster from the coordinators in `coordinator.join`, or returns their existing cluster. Refuses to form
    /// a cluster with fewer than `known` members.
    ///
    /// # Errors
    ///
    /// Fails if any coordinator cannot become a member. A retry resumes the work.
    pub async fn init_cluster(&self, known: u32) -> Result<ClusterId, Error> {
        if let Some(replica) = self.replica().filter(|replica| !replica.log.members().is_empty()) {
            return self.await_leader(replica.cluster).await;
        }
        let found = self.identify_all().await?;
        let cluster = match agreed_cluster(&found)? {
            Some(cluster) => cluster,
            None => self.plan_cluster(ClusterId(Uuid::new_v4())).await?,
        };
        // Members of an initialized cluster have voted. An empty directory with an old node id would lack that node's
        // votes.
        if found.iter().any(|coordinator| coordinator.initialized) {
            return self.await_leader(cluster).await;
        }
        if u32::try_from(found.len()).is_ok_and(|count| count < known) {
            let own = self.own().raft_address.clone();
            let join = &self.settings().join;
            let join = if join.is_empty() { "not set".to_owned() } else { join.join(", ") };
            return Err(Error::Fewer { known, own, count: found.len(), join });
        }
        let members = allot(&found)?;
        let mut adoptions = Vec::new();
        for (&node, coordinator) in &members {
            adoptions.push(adopt(self.channels(), coordinator, cluster, node));
        }
        adoptions.remove(0).await?;
        try_join_all(adoptions).await?;
        tracing::info!(cluster_id = %cluster, members = members.len(), "all coordinators have joined; initializing the cluster");
        if let Some(replica) = self.replica() {
            let members = members.into_iter().map(|(node, coordinator)| (node, coordinator.member));
            replica.log.initialize(members.collect()).await?;
        }
        self.await_leader(cluster).await
    }

    async fn identify_all(&self) -> Result<Vec<PeerIdentity>, Error> {
        let own = self.own().raft_address.clone();
        let join = &self.settings().join;
        let addresses: BTreeSet<&String> = if join.is_empty() { BTreeSet::from([&own]) } else { join.iter().collect() };
        let answers = join_all(addresses.iter().map(|address| identify(self.channels(), address))).await;
        let mut found = Vec::new();
        let mut missing = Vec::new();
        for answer in answers {
            match answer {
                Ok(identified) => found.push(identified),
                Err(unidentified) => missing.push(unidentified.to_string()),
            }
        }
        if !missing.is_empty() {
            return Err(Error::Missing { missing: missing.join("; ") });
        }
        let directory = self.identity().await.directory;
        if !found.iter().any(|coordinator| coordinator.directory == directory) {
            return Err(Error::NotListed { join: join.join(", "), own });
        }
        Ok(found)
    }

    async fn await_leader(&self, cluster: ClusterId) -> Result<ClusterId, Error> {
        let Some(replica) = self.replica() else {
            let Member { name, raft_address: address, .. } = self.own().clone();
            return Err(Error::NotAMember { cluster, name, address });
        };
        let mut leadership = replica.log.leadership();
        let known = |leadership: &Leadership| match leadership {
            Leadership::Leader { .. } | Leadership::Follower { leader: Some(_) } => true,
            Leadership::Follower { leader: None } => false,
        };
        match tokio::time::timeout(ELECTION_TIMEOUT, leadership.wait_for(known)).await {
            Ok(Ok(_)) => Ok(cluster),
            Ok(Err(_)) | Err(_) => Err(Error::NoLeader { cluster }),
        }
    }
}

/// Requests a coordinator's identity.
pub(crate) async fn identify(channels: &ChannelPool, address: &str) -> Result<PeerIdentity, IdentifyPeerError> {
    let failed = |reason: String| IdentifyPeerError::Silent { address: address.to_owned(), reason };
    let channel = channels.dedicated(address).map_err(|status| failed(describe(&status)))?;
    tidemill_proto::names::prepare(address).await;
    let asked = async { RaftClient::new(channel).identify(pb::IdentifyRequest::default()).await };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, asked).await;
    let answer = answer.map_err(|_| failed("silent".to_owned()))?;
    let answer = answer.map_err(|status| {
        let not_raft = status.code() == Code::Unimplemented;
        if not_raft { IdentifyPeerError::NotRaft { address: address.to_owned() } } else { failed(describe(&status)) }
    });
    let answer = answer?.into_inner();
    let peer = || format!("coordinator {}", answer.name);
    check_version(answer.protocol_version, peer)
        .and_then(|()| check_server(answer.release.parse().ok(), peer))
        .map_err(|error| failed(error.to_string()))?;
    identified(address, answer).map_err(|error| failed(error.to_string()))
}

fn identified(address: &str, answer: pb::IdentifyResponse) -> Result<PeerIdentity, convert::Error> {
    let directory = convert::directory_id(&answer.directory_id, "IdentifyResponse.directory_id")?;
    let belongs = if answer.cluster_id.is_empty() {
        None
    } else {
        let cluster = convert::cluster_id(&answer.cluster_id, "IdentifyResponse.cluster_id")?;
        Some((cluster, NodeId(answer.node_id)))
    };
    let pb::IdentifyResponse { name, raft_address, client_address, initialized, run, format_version, .. } = answer;
    let member = Member { name, raft_address, client_address };
    Ok(PeerIdentity { dialled: address.to_owned(), member, directory, belongs, initialized, run, format_version })
}

/// Returns the coordinators' common cluster, or `None` if no directory has been adopted.
fn agreed_cluster(found: &[PeerIdentity]) -> Result<Option<ClusterId>, Error> {
    let clusters: BTreeSet<ClusterId> = found.iter().filter_map(|c| c.belongs).map(|(cluster, _)| cluster).collect();
    if clusters.len() > 1 {
        let described = found.iter().map(|coordinator| match coordinator.belongs {
            Some((cluster, _)) => format!("{} belongs to cluster {cluster}", coordinator.member.name),
            None => format!("{} belongs to none", coordinator.member.name),
        });
        return Err(Error::SeveralClusters { described: described.collect::<Vec<_>>().join(", ") });
    }
    Ok(clusters.into_iter().next())
}

/// Assigns node ids from 1, in name order.
fn allot(found: &[PeerIdentity]) -> Result<BTreeMap<NodeId, PeerIdentity>, Error> {
    let mut by_name = BTreeMap::new();
    for coordinator in found {
        let name = coordinator.member.name.clone();
        if by_name.insert(name.clone(), coordinator.clone()).is_some() {
            return Err(Error::SameName { name });
        }
    }
    Ok((1..).map(NodeId).zip(by_name.into_values()).collect())
}

/// Makes a coordinator's directory a member. Retries unanswered calls: only the response may have been lost, and
/// adoption is idempotent.
pub(crate) async fn adopt(
    channels: &ChannelPool,
    coordinator: &PeerIdentity,
    cluster: ClusterId,
    node: NodeId,
) -> Result<(), Error> {
    let name = coordinator.member.name.clone();
    let clock = Clock::default();
    let deadline = clock.now() + ADOPTION_TIMEOUT;
    while let Err(status) = ask_to_adopt(channels, coordinator, cluster, node).await {
        let reason = status.message().to_owned();
        if !may_pass(&status) {
            return Err(Error::Refused { name, node, cluster, reason });
        }
        if clock.now() >= deadline {
            return Err(Error::NoAnswer { name, node, cluster, reason });
        }
        tokio::time::sleep(ADOPTION_RETRY).await;
    }
    Ok(())
}

async fn ask_to_adopt(
    channels: &ChannelPool,
    coordinator: &PeerIdentity,
    cluster: ClusterId,
    node: NodeId,
) -> Result<(), Status> {
    let channel = channels.dedicated(&coordinator.dialled)?;
    let request = pb::AdoptRequest {
        cluster_id: convert::uuid_bytes(cluster.0),
        node_id: node.0,
        directory_id: convert::uuid_bytes(coordinator.directory.0),
    };
    let answer = tokio::time::timeout(ADOPT_CALL_TIMEOUT, RaftClient::new(channel).adopt(request)).await;
    answer.map_err(|_| Status::deadline_exceeded("silent"))?.map(drop)
}

/// Returns whether the error is a transport failure rather than a refusal.
fn may_pass(status: &Status) -> bool {
    convert::error_detail(status).is_none()
        && matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown)
}
