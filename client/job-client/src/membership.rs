//! Queries and changes of coordinator membership.

use futures::future::join_all;
use tidemill_model::id::NodeId;
use tidemill_proto::pb;
use tidemill_proto::pb::membership_change::Change;

use super::JobClient;
use super::connections::CoordinatorStub;
use super::error::Error;
use super::leader_search::CallRouting;
use super::{ClusterStatus, NodeStatus};

/// Status of a coordinator, as reported by the leader and by the coordinator itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Status reported by the leader.
    pub node: NodeStatus,
    /// Status reported by the coordinator itself, or the query's error.
    pub own: Result<ClusterStatus, Error>,
    /// Number of the leader's log entries not yet applied; `None` if the coordinator does not respond.
    pub lag: Option<u64>,
}

/// Result of a membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipChanged {
    /// Coordinator that was added, removed or made leader.
    pub node: NodeId,
    /// Name of that coordinator.
    pub name: String,
    /// Members after the change.
    pub nodes: Vec<NodeStatus>,
}

impl JobClient {
    /// Lists the members known to the leader and queries each member's own status.
    ///
    /// # Errors
    ///
    /// When no leader answers.
    pub async fn members(&self) -> Result<Vec<MemberStatus>, Error> {
        Ok(self.members_of(&self.leader_status().await?).await)
    }

    pub(crate) async fn members_of(&self, leaders: &ClusterStatus) -> Vec<MemberStatus> {
        let end = leaders.last_log_index;
        let members = leaders.nodes.iter().cloned().map(|node| async move {
            let own =
                if node.id == leaders.node { Ok(leaders.clone()) } else { self.status_of(&node.client_address).await };
            // Another coordinator may have reused the address.
            let own = own.and_then(|own| if own.node == node.id { Ok(own) } else { Err(stranger(&node, &own)) });
            // A member that answers the leader may still be out of this caller's reach.
            let stored = node.matched_index.filter(|_| {
                node.answered.is_some_and(|ago| ago < super::ANSWER_TIMEOUT)
                    && (matches!(own, Err(Error::Refused(_))) || self.is_forwarded())
            });
            let lag = own.as_ref().ok().map(|own| own.applied_index).or(stored).map(|index| end.saturating_sub(index));
            MemberStatus { node, own, lag }
        });
        join_all(members).await
    }

    /// Adds the waiting coordinator at `raft_address` as a voter. Returns when it has the log and every blob.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill_job_client::JobClient)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// client.add_member("c4:6124").await?;
    /// client.remove_member("c1").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Refused`], with the reason, when the coordinator cannot be added. The call is safe to retry.
    pub async fn add_member(&self, raft_address: &str) -> Result<MembershipChanged, Error> {
        self.change_membership(Change::Add(raft_address.to_owned())).await
    }

    /// Removes a coordinator, by name or node id. A leader transfers leadership before its removal.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when the member is unknown, or the remaining members would have no quorum.
    pub async fn remove_member(&self, member: &str) -> Result<MembershipChanged, Error> {
        self.change_membership(Change::Remove(member.to_owned())).await
    }

    /// Replaces a member with the waiting coordinator at `raft_address`, in one step.
    ///
    /// # Errors
    ///
    /// As [`add_member`](Self::add_member) and [`remove_member`](Self::remove_member).
    pub async fn replace_member(&self, member: &str, raft_address: &str) -> Result<MembershipChanged, Error> {
        let replace = pb::ReplaceMember { member: member.to_owned(), raft_address: raft_address.to_owned() };
        self.change_membership(Change::Replace(replace)).await
    }

    /// Transfers leadership to a coordinator, by name or node id. `None` selects the most up-to-date voter.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when the target is not elected in time, or no other voter responds.
    pub async fn transfer_leader(&self, to: Option<&str>) -> Result<MembershipChanged, Error> {
        self.change_membership(Change::TransferLeader(to.unwrap_or_default().to_owned())).await
    }

    async fn change_membership(&self, change: Change) -> Result<MembershipChanged, Error> {
        let request = pb::MembershipChange { change: Some(change) };
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.change_membership(request).await }
        };
        // No timeout: a new member may take long to catch up. The leader aborts if it makes no progress.
        let changed = self.ask(CallRouting::Leader, None, call).await?.into_inner();
        let nodes = changed.nodes.into_iter().map(NodeStatus::from).collect();
        Ok(MembershipChanged { node: NodeId(changed.node_id), name: changed.name, nodes })
    }
}

fn stranger(node: &NodeStatus, own: &ClusterStatus) -> Error {
    let last = format!("node {} answers there", own.node);
    Error::AllUnreachable { coordinators: vec![node.client_address.clone()], last }
}
