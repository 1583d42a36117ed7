//! Handles the requests that set priorities, and that set and list quotas.

use tidemill_model::sharing::{QuotaChange, QuotaDetails};
use tidemill_proto::pb;
use tonic::{Request, Status};

use crate::engine::replicated::{ClusterState, SharingCommand};
use crate::runtime::leader::LeaderHandle;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};
use crate::runtime::server::refusal;
use crate::runtime::server::security::CallerContext;

pub(crate) async fn set_priority(node: &Node, request: &Request<pb::SetPriorityRequest>) -> Result<(), Status> {
    let (_, handle) = node.leading_for(request)?;
    let job = node.own_job(request, &request.get_ref().job_id)?;
    let priority = request.get_ref().priority.parse().map_err(|reason: String| refusal::user(reason))?;
    let outcome = handle.change_sharing("set the job's priority", SharingCommand::SetPriority { job, priority }).await;
    outcome.map_err(|error| node.refused_by_leader(&error))
}

pub(crate) async fn set_quota(node: &Node, request: &Request<pb::SetQuotaRequest>) -> Result<(), Status> {
    let (_, handle) = node.leading_for(request)?;
    let pb::SetQuotaRequest { user, quota } = request.get_ref().clone();
    change_quota(node, &handle, user, quota.map(QuotaChange::try_from).transpose()?).await
}

/// Changes a quota, or with `None` removes it. A `user` of `None` names the default quota.
pub(crate) async fn change_quota(
    node: &Node,
    handle: &LeaderHandle,
    user: Option<String>,
    change: Option<QuotaChange>,
) -> Result<(), Status> {
    handle.change_quota(user, change).await.map_err(|error| node.refused_by_leader(&error))
}

pub(crate) fn list_quotas(node: &Node, request: &Request<pb::Empty>) -> Result<pb::ListQuotasResponse, Status> {
    let (replica, _) = node.leading()?;
    let quotas = visible_quotas(&replica, &CallerContext::of(request)?);
    Ok(pb::ListQuotasResponse { quotas: quotas.into_iter().map(Into::into).collect() })
}

/// Returns all quotas to an administrator, and else the caller's own.
pub(crate) fn visible_quotas(replica: &Replica, call: &CallerContext) -> Vec<QuotaDetails> {
    let mut quotas = replica.log.state().read(ClusterState::quota_details);
    if let Some(user) = call.limited_to() {
        quotas.retain(|details| details.usage.user.as_ref() == Some(user));
    }
    quotas
}
