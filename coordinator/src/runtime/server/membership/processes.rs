//! Reports the cluster's processes, for `cluster members` and `cluster may-stop`.

use tidemill_model::id::{BlobId, JobId};
use tidemill_proto::{convert, pb};
use tidemill_startup::Platform;

use super::installations::platform;
use crate::runtime::leader::unfit_hosts;
use crate::runtime::raft::survey_all;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};

pub(crate) async fn list(node: &Node, replica: &Replica, jobs: &[JobId]) -> pb::ListProcessesResponse {
    let task_managers = node.installations.list().into_iter().collect();
    let mut processes = pb::ListProcessesResponse { task_managers, ..pb::ListProcessesResponse::default() };
    let members: Vec<_> = replica.log.members().into_values().collect();
    for (name, answer) in survey_all(members, replica.log.channels()).await {
        // A coordinator that has lost its folder answers too, but not as a member.
        let Some(answer) = answer.filter(|answer| answer.initialized) else { continue };
        processes.health.extend(answer.health.map(|health| (name.clone(), health)));
        processes.coordinators.insert(name, answer.release);
    }
    processes.incompatible = incompatible(node, replica).await;
    let handle = replica.leader.borrow().clone().filter(|_| !jobs.is_empty());
    if let Some(handle) = handle {
        let all = handle.task_managers().await;
        let unfit = replica.log.state().read(|state| unfit_hosts(state, &all, jobs));
        processes.unfit =
            all.into_iter().filter(|it| unfit.contains(&it.location.id)).map(|it| it.location.name.0).collect();
    }
    processes
}

/// Pairs each active job with the task managers that cannot run its program.
async fn incompatible(node: &Node, replica: &Replica) -> Vec<pb::IncompatibleTaskManager> {
    let machines: Vec<(String, Platform)> =
        node.installations.list().into_iter().map(|(name, installation)| (name, platform(installation))).collect();
    if machines.iter().all(|(_, machine)| *machine == machines[0].1) {
        return Vec::new();
    }
    let jobs: Vec<(JobId, BlobId)> = replica.log.state().read(|state| {
        let active = state.jobs.values().filter(|job| !job.status.is_terminal());
        active.filter_map(|job| Some((job.spec.id, job.spec.artifact()?))).collect()
    });
    let mut pairs = Vec::new();
    for (job, artifact) in jobs {
        let Some(program) = program_platform(node, artifact).await else { continue };
        for (name, _) in machines.iter().filter(|(_, machine)| !machine.runs(&program)) {
            pairs.push(pb::IncompatibleTaskManager { job_id: convert::uuid_bytes(job.0), name: name.clone() });
        }
    }
    pairs
}

/// Returns `None` unless this coordinator has the artifact, and it is a readable program.
pub(crate) async fn program_platform(node: &Node, artifact: BlobId) -> Option<Platform> {
    let file = node.blobs().file(artifact);
    tokio::task::spawn_blocking(move || Platform::of_program(&file)).await.ok()?
}
