//! Measures the time from a leader crash to the next acknowledged submission, and to adoption of all tasks.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidemill_cli::local_cluster::{LocalCluster, ProcessName};
use tidemill_model::id::{BlobId, JobId};
use tidemill_proto::pb;
use tidemill_test_servers::{KillOnDrop, poll};

use super::ControlPlaneBench;
use super::figures::SortedSamples;
use super::jobs::{self, Stub};
use tidemill_demo::observe::now;

const PROBE_PAUSE: Duration = Duration::from_millis(2);
/// Time before a probe is retried. A survivor that is not yet leader may block the call.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout, far longer than any takeover.
const LIMIT: Duration = Duration::from_secs(60);
/// The running job's subtasks: two vertices of parallelism four.
const TASKS: u32 = 8;

pub(super) async fn measure(bench: &ControlPlaneBench) -> Result<String> {
    let mut cluster = bench.cluster("failover", 2, &[]).await?;
    let artifact = jobs::artifact(&cluster).await?;
    let (_program, job) = start_job(bench, &cluster).await?;
    let mut writes = SortedSamples::default();
    let mut adoptions = SortedSamples::default();
    for number in 1..=bench.repetitions {
        let addresses = cluster.addresses();
        let (victim, epoch) = jobs::leader(&addresses).await?;
        let survivors: Vec<String> =
            addresses.iter().enumerate().filter(|(index, _)| *index != victim).map(|(_, one)| one.clone()).collect();
        let name = ProcessName::Coordinator(u32::try_from(victim)? + 1);
        let killed = now();
        let ended = cluster.kill(name);
        let write = first_submission(&survivors, artifact, killed);
        let adopted = adoption(&survivors, job, epoch, killed);
        let (ended, write, adopted) = tokio::join!(ended, write, adopted);
        ended?;
        let write = write?;
        let adopted = adopted?;
        println!("kill {number} ({name}): write after {:.0} ms, all adopted after {:.0} ms", ms(write), ms(adopted));
        writes.add(ms(write));
        adoptions.add(ms(adopted));
        cluster.start_process(name).await?;
        cancel_probes(&cluster, job).await?;
        settled(&cluster).await?;
    }
    cluster.stop().await?;
    let count = writes.count();
    let p99 = writes.quantile(0.99);
    println!("leader kill -> acknowledged submission: {writes} ms, p99 {p99:.0} ms, {count} kills");
    println!("leader kill -> all {TASKS} tasks adopted: {adoptions} ms, {count} kills");
    Ok(format!("kill->write {writes} ms, kill->adopted {adoptions} ms"))
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Starts a job that emits some numbers and then blocks forever on a missing gate file.
async fn start_job(bench: &ControlPlaneBench, cluster: &LocalCluster) -> Result<(KillOnDrop, JobId)> {
    let mut command = Command::new(bench.bin_dir.join("tidemill-test-job"));
    command.args(["sequence", "200000", "20000"]).arg(bench.dir.join("failover/sums")).arg(bench.dir.join("no-gate"));
    command.args(["-p", "4", "--coordinators", &cluster.addresses().join(",")]);
    let program = KillOnDrop(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("start the job")?);
    let client = cluster.client();
    let job = poll("the job runs", || async {
        let job = client.list_jobs().await.ok()?.first()?.id;
        let details = client.get_job(job).await.ok()?;
        let running = details.attempts.iter().filter(|attempt| attempt.report.state.name() == "RUNNING").count();
        (u32::try_from(running) == Ok(TASKS)).then_some(job)
    })
    .await?;
    Ok((program, job))
}

/// Probes all survivors and returns the time until the first acknowledged submission.
async fn first_submission(survivors: &[String], artifact: BlobId, killed: Instant) -> Result<Duration> {
    let mut probes = tokio::task::JoinSet::new();
    for address in survivors {
        let mut stub = jobs::stub(address)?;
        probes.spawn(async move {
            loop {
                // The job needs more slots than exist, so it is accepted but never scheduled.
                let submitted = jobs::submit(&mut stub, jobs::job(artifact, 100));
                if matches!(tokio::time::timeout(PROBE_TIMEOUT, submitted).await, Ok(Ok(_))) {
                    return now();
                }
                tokio::time::sleep(PROBE_PAUSE).await;
            }
        });
    }
    let first = tokio::time::timeout(LIMIT, probes.join_next()).await.context("no submission was acknowledged")?;
    Ok(first.context("a prober")??.duration_since(killed))
}

/// Returns the time until a leader newer than `epoch` has adopted all tasks.
async fn adoption(survivors: &[String], job: JobId, epoch: u64, killed: Instant) -> Result<Duration> {
    let mut stubs = survivors.iter().map(|address| jobs::stub(address)).collect::<Result<Vec<Stub>>>()?;
    let wait = async {
        loop {
            for stub in &mut stubs {
                let asked = stub.cluster_status(pb::ClusterStatusRequest::default());
                let Ok(Ok(status)) = tokio::time::timeout(PROBE_TIMEOUT, asked).await else { continue };
                let takeovers = status.into_inner().takeovers;
                let wire = jobs::wire_id(job).id;
                if let Some(takeover) = takeovers.into_iter().find(|one| one.job == wire && one.epoch > epoch) {
                    return (now(), takeover);
                }
            }
            tokio::time::sleep(PROBE_PAUSE).await;
        }
    };
    let (seen, takeover) = tokio::time::timeout(LIMIT, wait).await.context("no takeover was recorded")?;
    let adopted = takeover.tasks_adopted;
    let restarted = takeover.tasks_restarted;
    ensure!((adopted, restarted) == (TASKS, 0), "{adopted} tasks were adopted, {restarted} restarted");
    Ok(seen.duration_since(killed))
}

/// Cancels all jobs except `job`.
async fn cancel_probes(cluster: &LocalCluster, job: JobId) -> Result<()> {
    let client = cluster.client();
    poll("the probes have ended", || async {
        let probes = client.list_jobs().await.ok()?.into_iter().filter(|one| one.id != job);
        let alive: Vec<JobId> = probes.filter(|one| !one.status.is_terminal()).map(|one| one.id).collect();
        for &probe in &alive {
            client.cancel_job(probe).await.ok()?;
        }
        alive.is_empty().then_some(())
    })
    .await
}

/// Waits until all three replicas have applied the same entries, so that any two can continue alone.
async fn settled(cluster: &LocalCluster) -> Result<()> {
    let client = cluster.client();
    poll("all replicas agree", || async {
        let answers = client.cluster_status().await;
        let indices: Vec<u64> = answers.into_iter().filter_map(|(_, one)| Some(one.ok()?.applied_index)).collect();
        (indices.len() == 3 && indices.iter().all(|index| *index == indices[0])).then_some(())
    })
    .await
}
