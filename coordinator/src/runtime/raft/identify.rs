//! Asks all members who they are and what they can read.

use std::time::Duration;

use futures::future::join_all;
use tidemill_proto::pb;
use tidemill_proto::pb::raft_client::RaftClient;
use tidemill_security::ChannelPool;

use super::member::Member;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns each member's name with its answer. `None`: the member did not answer.
pub(crate) async fn identify_all(
    members: impl IntoIterator<Item = Member>,
    channels: &ChannelPool,
) -> Vec<(String, Option<pb::IdentifyResponse>)> {
    let ask = |member: Member| async move { (member.name, identify(&member.raft_address, channels).await) };
    join_all(members.into_iter().map(ask)).await
}

async fn identify(address: &str, channels: &ChannelPool) -> Option<pb::IdentifyResponse> {
    let mut client = RaftClient::new(channels.shared(address).ok()?);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.identify(pb::IdentifyRequest {})).await;
    Some(answer.ok()?.ok()?.into_inner())
}
