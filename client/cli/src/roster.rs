//! A cluster's processes with their releases, for `cluster members` and `cluster may-stop`.

use tidemill_model::id::JobId;
use tidemill_proto::{convert, pb};

use tidemill_job_client::{Error, JobClient, MemberStatus, TaskManagerStatus, ZoneStatus, cli};

pub(super) struct ClusterProcesses {
    pub(super) members: Vec<MemberStatus>,
    pub(super) task_managers: Vec<TaskManagerStatus>,
    pub(super) zones: Vec<ZoneStatus>,
    pub(super) processes: pb::ListProcessesResponse,
}

impl ClusterProcesses {
    pub(super) async fn read(client: &JobClient) -> Result<Self, Error> {
        let status = client.leader_status().await?;
        let (members, processes) = tokio::join!(cli::members_of(client, &status), cli::processes(client, &status));
        Ok(Self { members, task_managers: status.task_managers, zones: status.zones, processes: processes? })
    }

    /// Returns `None` if the coordinator does not answer.
    pub(super) fn member_release(&self, member: &MemberStatus) -> Option<&str> {
        self.processes.coordinators.get(&member.node.name).map(String::as_str)
    }

    /// Returns the default if the coordinator does not answer.
    pub(super) fn health(&self, member: &MemberStatus) -> pb::MemberHealth {
        self.processes.health.get(&member.node.name).cloned().unwrap_or_default()
    }

    pub(super) fn can_run(&self, task_manager: &TaskManagerStatus, job: JobId) -> bool {
        let pair =
            pb::IncompatibleTaskManager { job_id: convert::uuid_bytes(job.0), name: task_manager.name.0.clone() };
        !self.processes.incompatible.contains(&pair)
    }

    /// Returns `None` if the task manager has no session with the leader.
    pub(super) fn installation(&self, task_manager: &TaskManagerStatus) -> Option<&pb::Installation> {
        self.processes.task_managers.get(&task_manager.name.0)
    }

    pub(super) fn task_manager_release(&self, task_manager: &TaskManagerStatus) -> Option<&str> {
        self.installation(task_manager).map(|installation| installation.release.as_str())
    }
}
