//! Queries about the cluster's running processes.

use tidemill_proto::{convert, pb};

use crate::connections::CoordinatorStub;
use crate::leader_search::CallRouting;
use crate::{ANSWER_TIMEOUT, ClusterStatus, Error, JobClient, JobId, MemberStatus};

pub async fn members_of(client: &JobClient, leaders: &ClusterStatus) -> Vec<MemberStatus> {
    client.members_of(leaders).await
}

/// Names the task managers that fail a check of storage that the jobs need.
pub async fn unfit_task_managers(client: &JobClient, jobs: &[JobId]) -> Result<Vec<String>, Error> {
    let request = pb::ListProcessesRequest { job_ids: jobs.iter().map(|job| convert::uuid_bytes(job.0)).collect() };
    let call = |mut stub: CoordinatorStub| {
        let request = request.clone();
        async move { stub.list_processes(request).await }
    };
    Ok(client.ask(CallRouting::Leader, Some(3 * ANSWER_TIMEOUT), call).await?.into_inner().unfit)
}

/// Asks the leader for the running processes.
pub async fn processes(client: &JobClient, status: &ClusterStatus) -> Result<pb::ListProcessesResponse, Error> {
    let call =
        |mut stub: CoordinatorStub| async move { stub.list_processes(pb::ListProcessesRequest::default()).await };
    // The leader itself waits for silent members.
    let limit = 3 * ANSWER_TIMEOUT;
    // A given address may lead to any coordinator, which then passes the call on.
    let is_direct = !client.is_forwarded();
    let leader = status.leader().filter(|_| is_direct).map(|leader| (leader.client_address.as_str(), false));
    for target in leader.into_iter().chain(client.coordinators.iter().map(|address| (address.as_str(), true))) {
        if let Ok(answer) = client.try_one(CallRouting::Leader, target, Some(limit), &call).await {
            return Ok(answer.into_inner());
        }
    }
    let last = "the leader did not list the cluster's processes".to_owned();
    Err(Error::AllUnreachable { coordinators: client.coordinators.clone(), last })
}
