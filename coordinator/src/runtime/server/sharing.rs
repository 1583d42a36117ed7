//! Handles the requests that set priorities, and that set and list quotas.

use tidemill_model::sharing::Quota;
use tidemill_proto::pb;
use tonic::{Request, Status};

use super::node::Node;
use super::refusal;
use super::security::CallerContext;
use crate::engine::replicated::{ClusterState, SharingCommand};
use crate::runtime::replicated_log::ReplicatedLog;

pub(super) async fn set_priority(node: &Node, request: &Request<pb::SetPriorityRequest>) -> Result<(), Status> {
    let (_, handle) = node.leading_for(request)?;
    let job = node.own_job(request, &request.get_ref().job_id)?;
    let priority = request.get_ref().priority.parse().map_err(|reason: String| refusal::user(reason))?;
    let outcome = handle.change_sharing("set the job's priority", SharingCommand::SetPriority { job, priority }).await;
    outcome.map_err(|error| node.refused_by_leader(&error))
}

pub(super) async fn set_quota(node: &Node, request: &Request<pb::SetQuotaRequest>) -> Result<(), Status> {
    let (_, handle) = node.leading_for(request)?;
    let pb::SetQuotaRequest { user, quota } = request.get_ref().clone();
    let quota = quota.map(Quota::try_from).transpose()?;
    let outcome = handle.change_sharing("change quota", SharingCommand::SetQuota { user, quota }).await;
    outcome.map_err(|error| node.refused_by_leader(&error))
}

pub(super) fn list_quotas(node: &Node, request: &Request<pb::Empty>) -> Result<pb::ListQuotasResponse, Status> {
    let (replica, _) = node.leading()?;
    let mut usages = replica.log.state().read(ClusterState::quota_usages);
    if let Some(user) = CallerContext::of(request)?.limited_to() {
        usages.retain(|usage| usage.user.as_ref() == Some(user));
    }
    Ok(pb::ListQuotasResponse { quotas: usages.into_iter().map(Into::into).collect() })
}
