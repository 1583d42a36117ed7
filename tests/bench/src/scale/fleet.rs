//! A running cluster of simulated task managers, with its jobs and a polling dashboard.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tidemill_cli::local_cluster::{LocalCluster, ProcessName};
use tidemill_model::checkpoint::CheckpointSettings;
use tidemill_model::id::{BlobId, JobId};
use tidemill_model::job::{JobSpec, Program};
use tidemill_model::sharing::Priority;
use tidemill_test_servers::{http, poll};
use tokio::task::JoinSet;

use super::ScaleBench;
use crate::control::jobs;
use crate::simulated::SimulatedTaskManagers;

pub(super) const ZONES: u32 = 3;
const JOBS_PER_MACHINE: u32 = 4;
pub(super) const PARALLELISM: u32 = 4;
pub(super) const TASKS_PER_JOB: usize = 2 * PARALLELISM as usize;
const PRIORITIES: [Priority; 4] = [Priority::Low, Priority::Normal, Priority::Normal, Priority::High];
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);
/// The size of a small SQL job's plan, which travels in the job's arguments.
const PLAN_BYTES: usize = 4000;
/// The wide job's parallelism for each machine.
const WIDTH_PER_MACHINE: u32 = 2;

/// What an open dashboard asks for every second.
const DASHBOARD_ROUTES: [&str; 2] = ["/v1/tidemill/cluster", "/v1/tidemill/jobs?limit=50"];

pub(super) struct Fleet {
    pub(super) cluster: LocalCluster,
    /// Task manager n is in the zone of coordinator n % 3 + 1. The last drains, and so runs nothing.
    pub(super) agents: SimulatedTaskManagers,
    pub(super) machines: u32,
    pub(super) slots: u32,
    pub(super) jobs: BTreeMap<JobId, Priority>,
    artifact: BlobId,
    _dashboard: JoinSet<()>,
}

impl Fleet {
    /// Returns once each job has a checkpoint.
    pub(super) async fn start(bench: &ScaleBench, machines: u32) -> Result<Self> {
        let cluster = bench.cluster(&format!("{machines}-machines"), 0, bench.slots).await?;
        let mut agents = SimulatedTaskManagers::default();
        for number in 0..=machines {
            let zone = if bench.without_zones { String::new() } else { format!("machine-{}", number % ZONES + 1) };
            agents.add(&zone, bench.slots, &cluster.addresses()).await?;
        }
        let client = cluster.client();
        let idle = format!("agent-{machines}");
        poll("all task managers have registered", async || {
            client.task_managers().await.ok().filter(|all| all.len() > machines as usize)
        })
        .await?;
        client.drain(&idle).await?;
        let mut dashboard = JoinSet::new();
        let addresses = (1..=ZONES).map(|number| cluster.http_address(ProcessName::Coordinator(number)));
        dashboard.spawn(poll_dashboard(addresses.collect::<Result<_, _>>()?));
        let artifact = jobs::artifact(&cluster).await?;
        let slots = bench.slots;
        let mut fleet =
            Self { cluster, agents, machines, slots, jobs: BTreeMap::new(), artifact, _dashboard: dashboard };
        fleet.submit_jobs().await?;
        Ok(fleet)
    }

    /// Spreads the submissions over one interval, as the checkpoints of a real cluster's jobs are.
    async fn submit_jobs(&mut self) -> Result<()> {
        let count = self.machines * JOBS_PER_MACHINE;
        let stub = self.leader_stub().await?;
        let mut turns = tokio::time::interval(CHECKPOINT_INTERVAL / count);
        let mut calls = JoinSet::new();
        for priority in PRIORITIES.into_iter().cycle().take(count as usize) {
            turns.tick().await;
            let spec = self.job(PARALLELISM, priority, CHECKPOINT_INTERVAL)?;
            self.jobs.insert(spec.id, priority);
            let mut stub = stub.clone();
            calls.spawn(async move { jobs::submit(&mut stub, spec).await });
        }
        for submitted in calls.join_all().await {
            submitted.context("submit a job")?;
        }
        let has_all = async || (self.agents.tally().checkpoints.len() == self.jobs.len()).then_some(());
        poll("each job has a checkpoint", has_all).await?;
        println!("{count} jobs run on {} machines", self.machines);
        Ok(())
    }

    async fn leader_stub(&self) -> Result<jobs::Stub> {
        let addresses = self.cluster.addresses();
        jobs::stub(&addresses[jobs::leader(&addresses).await?.0])
    }

    /// Builds a job with a checkpoint folder of its own.
    fn job(&self, parallelism: u32, priority: Priority, interval: Duration) -> Result<JobSpec> {
        let mut spec = jobs::job(self.artifact, parallelism);
        spec.name = format!("job-{}", self.jobs.len());
        for vertex in &mut spec.graph.vertices {
            vertex.max_parallelism = vertex.max_parallelism.max(parallelism);
        }
        if let Program::Artifact(program) = &mut spec.program {
            program.args.push(spec.id.to_string().chars().cycle().take(PLAN_BYTES).collect());
            priority.record(&mut program.environment);
        }
        let folder = self.cluster.dir().join("checkpoints").join(&spec.name);
        std::fs::create_dir_all(&folder)?;
        let directory = folder.display().to_string();
        spec.settings.checkpointing = Some(CheckpointSettings { directory, interval, ..CheckpointSettings::default() });
        Ok(spec)
    }

    /// Runs one very wide job beside the others. Returns its parallelism, and the duration of its third checkpoint.
    pub(super) async fn checkpoint_wide_job(&self) -> Result<(u32, Duration)> {
        let parallelism = self.machines * WIDTH_PER_MACHINE;
        let spec = self.job(parallelism, Priority::Normal, Duration::from_secs(3))?;
        let id = spec.id;
        jobs::submit(&mut self.leader_stub().await?, spec).await?;
        let has_three = async || self.agents.tally().checkpoints.get(&id).filter(|count| **count >= 3).copied();
        poll("the wide job has three checkpoints", has_three).await?;
        let job = self.cluster.client().job(id);
        let retained = job.details().await?.checkpoints.context("the wide job's checkpoints")?.retained;
        let newest = retained.last().context("a checkpoint")?;
        job.cancel().await?;
        let duration = newest.completed.since(newest.triggered);
        println!("a job of parallelism {parallelism} takes a checkpoint in {duration:.2?}");
        Ok((parallelism, duration))
    }

    pub(super) fn pid(&self, coordinator: ProcessName) -> Result<u32> {
        self.cluster.pid(coordinator).with_context(|| format!("{coordinator} has ended"))
    }
}

/// Asks as a browser's page does, which moves to the next coordinator when its own fails.
async fn poll_dashboard(addresses: Vec<String>) {
    const PATIENCE: Duration = Duration::from_secs(5);
    for address in addresses.iter().cycle() {
        loop {
            let began = Instant::now();
            let page = futures::future::try_join_all(DASHBOARD_ROUTES.map(|route| http::get(address, route)));
            let is_answered = matches!(tokio::time::timeout(PATIENCE, page).await, Ok(Ok(_)));
            tokio::time::sleep(Duration::from_secs(1).saturating_sub(began.elapsed())).await;
            if !is_answered {
                break;
            }
        }
    }
}
