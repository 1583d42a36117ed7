//! Measures the time from a leader crash until all tasks of a thousand jobs are adopted.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_model::event::Event;
use tidemill_model::id::JobId;
use tidemill_test_servers::poll;

use super::ControlPlaneBench;
use super::events::{EventFileTailer, monotonic_ns};
use super::figures::SortedSamples;
use super::jobs;
use crate::simulated::SimulatedTaskManagers;

/// Number of simulated task managers.
const AGENTS: u32 = 50;
/// Slots per job. A job has twice as many tasks.
const PARALLELISM: u32 = 5;
/// Number of concurrent submissions.
const CLIENTS: usize = 32;
/// Timeout, far longer than any takeover.
const LIMIT: Duration = Duration::from_secs(120);

pub(super) async fn measure(bench: &ControlPlaneBench) -> Result<String> {
    let dir = bench.fresh("takeover-events")?;
    let mut cluster = bench.cluster("takeover", 0, &[format!("events.dir={}", dir.display())]).await?;
    let slots = (bench.jobs * PARALLELISM).div_ceil(AGENTS) + PARALLELISM;
    let mut agents = SimulatedTaskManagers::default();
    for _ in 0..AGENTS {
        agents.add("", slots, &cluster.addresses()).await?;
    }
    let tasks = u64::from(bench.jobs * PARALLELISM * 2);
    start_jobs(bench, &cluster).await?;
    poll("every task is deployed", || async { (agents.tally().deployed == tasks).then_some(()) }).await?;
    println!("{} jobs with {tasks} tasks run on {AGENTS} agents", bench.jobs);
    let mut events = EventFileTailer::of(dir);
    let mut figures = SortedSamples::default();
    for number in 1..=bench.repetitions {
        let (victim, epoch) = jobs::leader(&cluster.addresses()).await?;
        let name = ProcessName::Coordinator(u32::try_from(victim)? + 1);
        let killed = monotonic_ns();
        cluster.kill(name).await?;
        let adopted = all_adopted(&mut events, epoch, bench.jobs).await?;
        let took = (adopted.saturating_sub(killed)) as f64 / 1e6;
        let deployed = agents.tally().deployed;
        let stopped = agents.tally().stopped;
        ensure!((deployed, stopped) == (tasks, 0), "{deployed} attempts were started, {stopped} stopped");
        println!("kill {number} ({name}): all {tasks} tasks adopted after {took:.0} ms, none restarted");
        figures.add(took);
        cluster.start_process(name).await?;
        cluster.wait_for_leader().await?;
    }
    cluster.stop().await?;
    let jobs = bench.jobs;
    let count = figures.count();
    println!("leader kill -> {tasks} tasks of {jobs} jobs adopted: {figures} ms, 0 restarted, {count} kills");
    Ok(format!("{jobs} jobs {tasks} tasks adopted {figures} ms, 0 restarted"))
}

async fn start_jobs(bench: &ControlPlaneBench, cluster: &tidemill_cli::local_cluster::LocalCluster) -> Result<()> {
    let artifact = jobs::artifact(cluster).await?;
    let addresses = cluster.addresses();
    let stub = jobs::stub(&addresses[jobs::leader(&addresses).await?.0])?;
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..bench.jobs {
        if calls.len() >= CLIENTS {
            calls.join_next().await.context("a call")???;
        }
        let mut stub = stub.clone();
        calls.spawn(async move { jobs::submit(&mut stub, jobs::job(artifact, PARALLELISM)).await });
    }
    while let Some(ended) = calls.join_next().await {
        ended??;
    }
    Ok(())
}

/// Returns the monotonic time in nanoseconds at which one leader newer than `epoch` had taken over all jobs.
async fn all_adopted(events: &mut EventFileTailer, epoch: u64, jobs: u32) -> Result<u64> {
    let wait = async {
        let mut newest = epoch;
        let mut seen: BTreeSet<JobId> = BTreeSet::new();
        loop {
            for record in events.read()? {
                let Event::ProposalApplied { term, kind, job: Some(job), effective: true, .. } = record.event else {
                    continue;
                };
                if kind != "RecordTakeover" || term.0 < newest || term.0 == epoch {
                    continue;
                }
                if term.0 > newest {
                    // The leader changed again, so restart the count.
                    newest = term.0;
                    seen.clear();
                }
                seen.insert(job);
                if seen.len() == usize::try_from(jobs)? {
                    return Ok(record.mono_ns);
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(LIMIT, wait).await.context("not all jobs were taken over")?
}
