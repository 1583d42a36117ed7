//! `make bench NAME=soak`: hours of kills, rolling restarts and short jobs on a secured cluster,
//! beside a job with growing state.

mod bounds;
mod faults;
mod short_jobs;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use tidemill::job_client::{JobClient, JobDetails};
use tidemill::{JobId, JobStatus};
use tidemill_benchmarks::submitter::Submitter;
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec};
use tidemill_test_servers::poll;
use tidemill_tests::counting;

use self::bounds::ResourcePeaks;

/// More than one task manager's slots, so that the job cannot settle on the spared one.
const PARALLELISM: u64 = 4;

/// Lifetimes and limits that a cluster would otherwise reach only after weeks.
const SETTINGS: [&str; 4] = [
    "security.certificate-lifetime=10 min",
    "coordinator.raft.snapshot-every=2000",
    "taskmanager.artifacts.max-size=200 mb",
    "taskmanager.logs.max-age=10 min",
];

#[derive(Debug, Parser)]
struct Arguments {
    #[arg(long, default_value_t = 120)]
    minutes: u32,
    /// An empty folder for the cluster and the output.
    #[arg(long)]
    dir: PathBuf,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let Arguments { minutes, dir } = Arguments::parse();
    let dir = std::path::absolute(dir)?;
    let settings = SETTINGS.map(str::to_owned).into();
    let spec = LocalClusterSpec::new(dir.join("cluster"))?;
    let program = spec.programs.coordinator.with_file_name("tidemill-test-job");
    let spec = LocalClusterSpec { task_managers: Some(3), slots: Some(3), settings, kill_on_drop: true, ..spec };
    let mut cluster = LocalCluster::start(spec.with_tls()?).await?;
    let submitter = Submitter { coordinators: cluster.addresses().join(","), dir };
    let words = format!("counting 500 counts --detached -p {PARALLELISM}");
    let job: JobId = submitter.run(&program, &words)?.trim().parse()?;
    let mut peaks = ResourcePeaks::new(&submitter.dir, std::fs::metadata(&program)?.len());

    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let output = submitter.dir.join("counts");
    let short_jobs = std::thread::spawn(move || short_jobs::run(&submitter, &program, &IS_OVER));
    let client = cluster.client();
    let mut ticks = tokio::time::interval(Duration::from_secs(60));
    ticks.tick().await;
    for minute in 1..=minutes {
        ticks.tick().await;
        let details = next_checkpoint(&client, job).await?;
        peaks.sample(minute, &cluster, &details)?;
        let victim = faults::kill(&mut cluster, minute, &details).await?;
        let JobDetails { checkpoints_completed, restarts, .. } = next_checkpoint(&client, job).await?;
        println!("minute {minute}: killed {victim}; {checkpoints_completed} checkpoints, {restarts} restarts");
        if minute % 10 == 0 {
            faults::roll(&mut cluster, minute == minutes).await?;
        }
    }
    IS_OVER.store(true, Ordering::Relaxed);
    let short_jobs = short_jobs.join().ok().context("the short jobs' thread panicked")?;
    let bounds = peaks.report();

    let JobStatus::Finished(result) = client.drain_job(job).await? else { bail!("the long job did not finish") };
    cluster.stop().await?;
    let records = counting::check(&output, PARALLELISM)?;
    let read = result.accumulators.get(counting::RECORDS);
    ensure!(read == Some(&records.try_into()?), "the long job read {read:?} records, and wrote {records}");
    println!("the long job wrote each of {records} records once");
    println!("{} short jobs had the right output", short_jobs?);
    bounds
}

/// Waits for a checkpoint that begins after this call.
async fn next_checkpoint(client: &JobClient, job: JobId) -> Result<JobDetails> {
    let before = client.get_job(job).await?.checkpoints_completed;
    let has_advanced = |now: &JobDetails| {
        now.checkpoints_completed >= before + 2 && now.attempts.iter().any(|attempt| attempt.process_id.is_some())
    };
    poll("the long job completes a checkpoint", async || client.get_job(job).await.ok().filter(has_advanced)).await
}
