//! Kills the leader, and then takes its successor's whole zone away.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidemill_cli::local_cluster::{LocalCluster, ProcessName};
use tidemill_demo::machines::Machine;
use tidemill_model::id::JobId;
use tidemill_model::sharing::Priority;
use tidemill_test_servers::poll;

use super::fleet::{Fleet, PARALLELISM, TASKS_PER_JOB, ZONES};
use crate::simulated::Loss;

/// What a new leader logs for each job.
const TAKEN_OVER: &str = "new leader took over the job";

/// Time in which a late restart would show, and a restarted coordinator catches up.
const SETTLING: Duration = Duration::from_secs(12);

/// Kills the leader, and returns the time until one successor has taken this number of jobs over.
pub(super) async fn time_takeover(cluster: &mut LocalCluster, leader: ProcessName, jobs: usize) -> Result<Duration> {
    let mut logs = Vec::new();
    for other in (1..=ZONES).map(ProcessName::Coordinator).filter(|other| *other != leader) {
        let mut log = BufReader::new(File::open(cluster.log(other))?);
        log.seek(SeekFrom::End(0))?;
        logs.push((log, String::new(), 0));
    }
    let killed = Instant::now();
    cluster.kill(leader).await?;
    poll("all jobs are adopted", async || {
        for (log, line, count) in &mut logs {
            // An incomplete line stays for the next look.
            while log.read_line(line).is_ok() && line.ends_with('\n') {
                *count += usize::from(line.contains(TAKEN_OVER));
                line.clear();
            }
        }
        logs.iter().any(|(.., count)| *count >= jobs).then(|| killed.elapsed())
    })
    .await
}

/// Returns the time until all jobs are adopted. Fails if any task restarts.
pub(super) async fn kill_leader(fleet: &mut Fleet) -> Result<Duration> {
    let leader = fleet.cluster.wait_for_leader().await?;
    let count_changes = |fleet: &Fleet| {
        let tally = fleet.agents.tally();
        tally.deployed + tally.stopped
    };
    let changes_before = count_changes(fleet);
    let adoption = time_takeover(&mut fleet.cluster, leader, fleet.jobs.len()).await?;
    fleet.cluster.start_process(leader).await?;
    tokio::time::sleep(SETTLING).await;
    let changes = count_changes(fleet) - changes_before;
    ensure!(changes == 0, "{changes} tasks were started or stopped after the leader's death");
    println!("a killed leader: all jobs are adopted after {adoption:.2?}, and none restarts");
    Ok(adoption)
}

/// Returns the time until all tasks of the zone's jobs run elsewhere. Without room for all, low jobs are not awaited.
pub(super) async fn lose_zone(fleet: &mut Fleet, loss: Loss) -> Result<Duration> {
    let leader = Machine::of_leader(&fleet.cluster).await?;
    let zone = (0..).zip(Machine::ALL).find(|(_, machine)| *machine == leader).context("the leader's zone")?.0;
    let lost: BTreeSet<u32> = (zone..fleet.machines).step_by(ZONES as usize).collect();
    let slots_left = (fleet.machines as usize - lost.len()) * fleet.slots as usize;
    let has_room = slots_left >= fleet.jobs.len() * PARALLELISM as usize;
    let mut awaited: Vec<JobId> = Vec::new();
    for (job, attempts) in &fleet.agents.tally().running {
        if attempts.values().any(|host| lost.contains(host)) && (has_room || fleet.jobs[job] != Priority::Low) {
            awaited.push(*job);
        }
    }
    let count = awaited.len();
    let began = Instant::now();
    for number in &lost {
        fleet.agents.lose(*number, loss);
    }
    match loss {
        Loss::Freeze => fleet.cluster.pause(leader.coordinator())?,
        Loss::Kill => fleet.cluster.kill(leader.coordinator()).await?,
    }
    let time = poll("the zone's jobs are placed", async || {
        let tally = fleet.agents.tally();
        awaited.retain(|job| tally.running[job].values().filter(|host| !lost.contains(host)).count() < TASKS_PER_JOB);
        awaited.is_empty().then(|| began.elapsed())
    })
    .await?;
    println!("the leader's zone is lost with {} machines: its {count} jobs run again after {time:.2?}", lost.len());
    Ok(time)
}
