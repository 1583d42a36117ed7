//! Tidemill's side of the benchmark: three zones, each with a coordinator and a task manager.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use tidemill::job_client::JobClient;
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, ProcessName};
use tidemill_demo::machines::{self, Machine};
use tidemill_model::id::JobId;
use tidemill_test_servers::poll;

use super::arguments::{Arguments, Fault, JobState};
use super::operators::Operator;
use super::trial::Cluster;
use crate::reshape::job::submit;

pub(super) struct OwnCluster {
    cluster: LocalCluster,
    client: JobClient,
    job: JobId,
    is_mirrored: bool,
    /// The roles at the last fault; `None` before the first.
    hit: Option<Roles>,
}

#[derive(Clone, Copy)]
struct Roles {
    worker: Machine,
    leader: Machine,
}

impl Roles {
    fn victims(self, fault: Fault) -> Vec<ProcessName> {
        let leader = fault.hits_leader().then_some(self.leader.coordinator());
        leader.into_iter().chain([self.worker.task_manager()]).collect()
    }
}

impl OwnCluster {
    pub(super) async fn start(arguments: &Arguments, job: JobState, operator: Operator, folder: &Path) -> Result<Self> {
        let spec = LocalClusterSpec::new(folder.join("cluster"))?;
        let cluster = machines::start(LocalClusterSpec { settings: arguments.server_option.clone(), ..spec }).await?;
        let mut settings = job.state.job_settings(folder);
        settings.push(format!("state.mirror={}", job.is_mirrored));
        settings.extend(job.has_heap_limit.then(|| "state.heap-limit=32mb".to_owned()));
        settings.extend(arguments.settings.iter().cloned());
        let operator = operator.name();
        let words = ["--transactional", "--work=0", "--wait-micros=0", "--operator", &operator].map(str::to_owned);
        let id = submit(&cluster, folder, &settings, &words).await?;
        Ok(Self { client: cluster.client(), cluster, job: id, is_mirrored: job.is_mirrored, hit: None })
    }

    /// Waits until the job runs, and has a current copy if it wants one.
    async fn roles(&self) -> Result<Roles> {
        let details = poll("the job runs, and its mirrors are current", || async {
            let details = self.client.get_job(self.job).await.ok()?;
            let is_ready = details.has_started() && (details.zones.as_ref()?.is_protected || !self.is_mirrored);
            is_ready.then_some(details)
        })
        .await?;
        Ok(Roles { worker: Machine::of_job(&details)?, leader: Machine::of_leader(&self.cluster).await? })
    }
}

impl Cluster for OwnCluster {
    const STAMPS_ROWS: bool = true;

    async fn prepare(&mut self, fault: Fault) -> Result<()> {
        poll("each zone may be lost", || async {
            let zones = self.client.leader_status().await.ok()?.zones;
            let may_be_lost =
                zones.iter().filter(|zone| zone.slots > 0 && !zone.loses_quorum && zone.unreached.is_empty());
            (may_be_lost.count() == Machine::ALL.len()).then_some(())
        })
        .await?;
        let worker = self.roles().await?.worker;
        if fault.hits_leader() {
            worker.take_lead(&self.cluster).await?;
        }
        Ok(())
    }

    async fn aim(&mut self, fault: Fault) -> Result<Vec<u32>> {
        let roles = self.roles().await?;
        ensure!(!fault.hits_leader() || roles.leader == roles.worker, "the leader has changed before the fault");
        self.hit = Some(roles);
        let servers = roles.victims(fault);
        let ids = machines::process_ids(&self.cluster, &servers)?;
        ensure!(ids.len() > servers.len(), "{} has no executor", roles.worker);
        Ok(ids)
    }

    async fn repair(&mut self, fault: Fault) -> Result<String> {
        let before = self.hit.context("no fault was applied")?;
        let worker = Machine::of_job(&self.client.get_job(self.job).await?)?;
        let leader = Machine::of_leader(&self.cluster).await?;
        ensure!(worker != before.worker, "the job still runs on {worker}");
        ensure!(!fault.hits_leader() || leader != before.leader, "{leader} still leads");
        for server in before.victims(fault) {
            self.cluster.kill(server).await?;
            self.cluster.start_process(server).await?;
        }
        self.cluster.wait_for_slots().await?;
        Ok(format!("job {} to {worker}, leader {} to {leader}", before.worker, before.leader))
    }
}
