//! Measures the leader while nothing but checkpoints happens, and the price of a cluster status.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::http;

use super::fleet::{Fleet, ZONES};
use crate::usage::{ProcessUsage, processor_time};

/// The number of statuses whose CPU time is averaged.
const STATUSES: u32 = 100;

const EPOCHS_METRIC: &str = "tidemill_coordinator_leader_epochs_total ";

#[derive(Debug)]
pub(super) struct QuietFigures {
    pub(super) length: Duration,
    pub(super) epochs: u64,
    /// The leader's share of one core.
    pub(super) cores: f64,
    pub(super) memory_bytes: u64,
    pub(super) status_cpu: Duration,
    pub(super) slowest_status: Duration,
    /// The folders that the task manager without tasks has to probe.
    pub(super) idle_probes: usize,
}

pub(super) async fn measure(fleet: &Fleet, length: Duration) -> Result<QuietFigures> {
    let pid = fleet.pid(fleet.cluster.wait_for_leader().await?)?;
    let count_checkpoints = || fleet.agents.tally().checkpoints.values().sum::<u64>();
    let checkpoints_before = count_checkpoints();
    let epochs_before = epochs_begun(fleet).await?;
    let cpu_before = processor_time(pid)?;
    tokio::time::sleep(length).await;
    let cores = processor_time(pid)?.saturating_sub(cpu_before).div_duration_f64(length);
    let usage = ProcessUsage::of(pid).context("the leader has ended")?;
    let epochs = epochs_begun(fleet).await? - epochs_before;
    let checkpoints = count_checkpoints() - checkpoints_before;
    let stopped = fleet.agents.tally().stopped;
    ensure!(stopped == 0, "{stopped} tasks were stopped without a fault");
    let (status_cpu, slowest_status) = status_cost(fleet, cores).await?;
    let idle_probes = *fleet.agents.tally().probed.get(&fleet.machines).context("the idle task manager's checks")?;
    let memory_bytes = usage.memory_bytes;
    println!(
        "{length:?} of quiet: {checkpoints} checkpoints, {epochs} new epochs; the leader has {cores:.3} cores, {} MB and \
         {} threads; a status takes {status_cpu:.1?} of CPU, and at most {slowest_status:.1?}",
        memory_bytes >> 20,
        usage.threads
    );
    Ok(QuietFigures { length, epochs, cores, memory_bytes, status_cpu, slowest_status, idle_probes })
}

async fn epochs_begun(fleet: &Fleet) -> Result<u64> {
    let mut sum = 0;
    for number in 1..=ZONES {
        let page = http::get(&fleet.cluster.http_address(ProcessName::Coordinator(number))?, "/metrics").await?;
        let count = page.lines().find_map(|line| line.strip_prefix(EPOCHS_METRIC)).context("the number of epochs")?;
        sum += count.parse::<u64>()?;
    }
    Ok(sum)
}

/// Returns the leader's CPU time for one status beyond its usual `cores`, and the longest wait for one.
async fn status_cost(fleet: &Fleet, cores: f64) -> Result<(Duration, Duration)> {
    let pid = fleet.pid(fleet.cluster.wait_for_leader().await?)?;
    let client = fleet.cluster.client();
    let began = Instant::now();
    let cpu_before = processor_time(pid)?;
    let mut slowest = Duration::ZERO;
    for _ in 0..STATUSES {
        let asked = Instant::now();
        let status = client.leader_status().await?;
        slowest = slowest.max(asked.elapsed());
        ensure!(status.zones.iter().any(|zone| !zone.jobs.is_empty()), "the status has no forecast");
    }
    let cpu = processor_time(pid)?.saturating_sub(cpu_before).saturating_sub(began.elapsed().mul_f64(cores));
    Ok((cpu / STATUSES, slowest))
}
