//! Full disks and missing mounts. An affected replica stops with an alarm and loses no data, while the other replicas
//! continue. A job with full checkpoint storage keeps running and reports failed checkpoints.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use tidemill::job_client::{Consistency, JobClient, JobDetails};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_model::id::JobId;
use tidemill_model::job::JobSpec;
use tidemill_test_servers::{http, poll};
use tidemill_tests::cluster::{TestCluster, sorted_lines};
use tidemill_tests::counting;
use tidemill_tests::load::waiting_job;
use tidemill_tests::orders_cluster::OrdersCluster;

use tidemill_tests::skip::{is_root_or_skip, skip};

use crate::JOB;

/// A small tmpfs, unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Reports a skipped check and returns `None` if mounting is not permitted.
    fn mount(path: &Path) -> Result<Option<Self>> {
        if !is_root_or_skip() {
            return Ok(None);
        }
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=192m", "tmpfs"]).arg(path).output()?;
        if !mounted.status.success() {
            skip(&format!("cannot mount: {}", String::from_utf8_lossy(&mounted.stderr)));
            return Ok(None);
        }
        Ok(Some(Self(path.to_owned())))
    }

    /// Extends a file until the disk is full.
    fn fill(&self) -> Result<PathBuf> {
        let path = self.0.join("filler");
        let mut file = File::options().create(true).append(true).open(&path)?;
        let mut length = 1 << 20;
        while length > 0 {
            if file.write_all(&vec![7; length]).is_err() {
                length /= 2;
            }
        }
        Ok(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, since a process may still have files open.
        drop(Command::new("umount").arg("--lazy").arg(&self.0).status());
    }
}

fn large_job() -> JobSpec {
    let mut job = waiting_job();
    job.graph.vertices[0].record_types = vec!["x".repeat(128 << 10)];
    job
}

async fn alarms(client: &JobClient, address: &str) -> Vec<String> {
    let statuses = client.cluster_status().await;
    let own = statuses.into_iter().find(|(of, _)| of == address).and_then(|(_, status)| status.ok());
    own.map(|status| status.alarms).unwrap_or_default()
}

#[tokio::test]
async fn a_full_disk_stops_one_replica_with_an_alarm_and_loses_nothing() -> Result<()> {
    let mut cluster = TestCluster::start(3, 0, 1, &["coordinator.raft.snapshot-every=20"]).await?;
    let leader = cluster.leader().await?;
    let full = (1..=3).map(ProcessName::Coordinator).find(|name| *name != leader).context("a follower")?;
    // Move the follower's data to the small disk.
    cluster.processes.stop_process(full).await?;
    let dir = cluster.processes.process_dir(full);
    let copy = cluster.path("copy");
    fs::rename(&dir, &copy)?;
    fs::create_dir(&dir)?;
    let Some(disk) = SmallDisk::mount(&dir)? else { return Ok(()) };
    anyhow::ensure!(Command::new("cp").arg("-a").arg(copy.join(".")).arg(&dir).status()?.success(), "copy the folder");
    cluster.processes.start_process(full).await?;
    let filler = disk.fill()?;

    let client = cluster.client();
    let address = {
        let ProcessName::Coordinator(number) = full else { anyhow::bail!("a coordinator") };
        cluster.processes.addresses()[usize::try_from(number)? - 1].clone()
    };
    let mut accepted = Vec::new();
    let alarm = loop {
        // Submissions succeed because a quorum has free space.
        let spec = large_job();
        client.submit_job(&spec).await.context("submit a job while one disk is full")?;
        accepted.push(spec.id);
        if let Some(alarm) = alarms(&client, &address).await.into_iter().find(|alarm| alarm.contains("disk is full")) {
            break alarm;
        }
        anyhow::ensure!(accepted.len() < 3000, "the disk never became full");
    };
    assert!(alarm.contains(&dir.display().to_string()) && alarm.contains("make room"), "{alarm}");
    let own = cluster.processes.http_address(full)?;
    let ready = http::get(&own, "/ready").await?;
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains("disk is full"), "{ready}");
    let metrics = http::get(&own, "/metrics").await?;
    assert!(metrics.contains("tidemill_coordinator_disk_full 1"), "{metrics}");
    assert!(cluster.processes.pid(full).is_some(), "the process stays and can be asked");

    // Repeated restarts, as by a supervisor, must cause no damage.
    for _ in 0..3 {
        cluster.processes.kill(full).await?;
        if let Err(error) = cluster.processes.start_process(full).await {
            let reason = error.to_string();
            assert!(reason.contains("No space left") || reason.contains("disk"), "{reason}");
        }
    }
    client.submit_job(&waiting_job()).await.context("the others go on")?;
    cluster.processes.kill(full).await?;
    fs::remove_file(filler)?;
    cluster.processes.start_process(full).await?;
    let own = JobClient::new(vec![address]);
    poll("it has caught up", || async {
        let jobs = own.read_jobs(Consistency::Stale).await.ok()?.value;
        accepted.iter().all(|id| jobs.iter().any(|job| job.id == *id)).then_some(())
    })
    .await?;
    poll("the states are equal", || async {
        let statuses: Vec<_> =
            client.cluster_status().await.into_iter().filter_map(|(_, status)| status.ok()).collect();
        let first = statuses.first().map(|status| (status.applied_index, status.state_checksum));
        let equal = statuses.iter().all(|status| Some((status.applied_index, status.state_checksum)) == first);
        (statuses.len() == 3 && equal).then_some(())
    })
    .await
}

#[tokio::test]
async fn leader_with_a_nearly_full_disk_transfers_leadership() -> Result<()> {
    let mut cluster = TestCluster::start(3, 0, 1, &[]).await?;
    let low = cluster.leader().await?;
    cluster.processes.stop_process(low).await?;
    let dir = cluster.processes.process_dir(low);
    let copy = cluster.path("copy");
    fs::rename(&dir, &copy)?;
    fs::create_dir(&dir)?;
    let Some(_disk) = SmallDisk::mount(&dir)? else { return Ok(()) };
    anyhow::ensure!(Command::new("cp").arg("-a").arg(copy.join(".")).arg(&dir).status()?.success(), "copy the folder");
    cluster.processes.start_process(low).await?;

    let client = cluster.client();
    poll("it leads", || async { client.transfer_leader(Some(&low.to_string())).await.ok() }).await?;
    let ProcessName::Coordinator(number) = low else { anyhow::bail!("a coordinator") };
    let address = cluster.processes.addresses()[usize::try_from(number)? - 1].clone();
    let says = |alarm: &String| alarm.contains("MiB left");
    let alarm = poll("an alarm", || async { alarms(&client, &address).await.into_iter().find(says) }).await?;
    anyhow::ensure!(alarm.contains(&dir.display().to_string()) && alarm.contains("free some space"), "{alarm}");
    poll("another one leads", || async { (cluster.leader().await.ok()? != low).then_some(()) }).await
}

#[tokio::test]
async fn full_checkpoint_disk_fails_checkpoints_but_not_the_job() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 2, &[]).await?;
    let folder = cluster.path("small");
    let orders = OrdersCluster::new(cluster, JOB, 200_000)?.at("1000");
    let orders = orders.keeping(folder.to_str().context("a UTF-8 path")?);
    fs::create_dir(&folder)?;
    // The disk is unmounted first, so that the cluster can remove its folder.
    let Some(disk) = SmallDisk::mount(&folder)? else { return Ok(()) };
    let submitted = orders.submit("out", 2, &[]).await?;
    let job = submitted.job;
    // Small state is stored inline in the metadata.
    let large = |details: &JobDetails| {
        let checkpoints = details.checkpoints.as_ref();
        checkpoints
            .and_then(|checkpoints| checkpoints.retained.last())
            .is_some_and(|newest| newest.size_bytes > 8 << 10)
    };
    orders.cluster.until_job(job, "the state is large", large).await?;
    let filler = disk.fill()?;
    let activity = |details: &JobDetails| details.checkpoints.as_ref()?.activity.clone();
    let failing = |details: &JobDetails| {
        // A deleted checkpoint can leave room for the snapshots, so that only the leader's write fails.
        drop(disk.fill());
        activity(details).is_some_and(|activity| {
            activity.failed >= 3 && activity.last_failure.is_some_and(|failure| !failure.held_up_by.is_empty())
        })
    };
    let during = orders.cluster.until_job(job, "a subtask cannot write its snapshot", failing).await?;
    let failure = activity(&during).and_then(|activity| activity.last_failure).context("the last failure")?;
    anyhow::ensure!(failure.reason.contains("No space left"), "{failure:?}");
    anyhow::ensure!(failure.reason.contains(folder.to_str().context("a UTF-8 path")?), "{failure:?}");
    let flows = |details: &JobDetails| details.records_in > during.records_in + 1000;
    orders.cluster.until_job(job, "records flow", flows).await?;
    fs::remove_file(filler)?;
    let after = orders.until_checkpoint(job, during.latest_checkpoint).await?;
    anyhow::ensure!(after.restarts == 0, "{after:?}");
    orders.release()?;
    orders.check_result(submitted, "out").await
}

#[tokio::test]
async fn short_job_leaves_a_task_manager_without_the_checkpoint_mount() -> Result<()> {
    let Some(cluster) = TestCluster::start_apart(ProcessName::TaskManager(1), 2, 1).await? else { return Ok(()) };
    let client = cluster.client();
    let [unmounted, mounted] = [1, 2].map(|number| ProcessName::TaskManager(number).to_string());
    client.drain(&mounted).await?;
    let job = start_short(&cluster).await?;
    let reason =
        format!("{unmounted}: this machine sees a different folder at {}", cluster.path("checkpoints").display());
    cluster.until_job(job, "the machine is refused", failed_with(&reason)).await?;
    client.undrain(&mounted).await?;
    let ended = cluster.until_job(job, "the job ends", |job| job.status.is_terminal()).await?;
    assert_eq!(ended.status.name(), "FINISHED");
    assert_eq!(sorted_lines(&cluster.path("checkpoints/out"))?.len(), 26);
    Ok(())
}

#[tokio::test]
async fn no_job_runs_under_an_only_coordinator_without_the_mount() -> Result<()> {
    let Some(cluster) = TestCluster::start_apart(ProcessName::Coordinator(1), 2, 1).await? else { return Ok(()) };
    let job = start_short(&cluster).await?;
    let details = cluster.until_job(job, "the folder is refused", failed_with("than the coordinators")).await?;
    assert_eq!(details.records_out, 0);
    Ok(())
}

/// Starts a job that writes 26 numbers, and ends before any check or periodic checkpoint could notice its machine.
async fn start_short(cluster: &TestCluster) -> Result<JobId> {
    let output = cluster.path("checkpoints/out").display().to_string();
    let folder = format!("-Dexecution.checkpointing.dir={}", cluster.path("checkpoints").display());
    let settings = ["-Dexecution.checkpointing.interval=1h", "-Dexecution.runtime-mode=streaming"];
    let arguments = ["numbers", "10", "1000", &output, "-p", "1", "--detached", &folder, settings[0], settings[1]];
    Ok(cluster.submit(Path::new(JOB), &arguments).await?.job)
}

/// Starts a job with rolling output in the folder that [`TestCluster::start_apart`] hides, and checkpoints in `shared`.
async fn start_counting(cluster: &TestCluster, parallelism: &str) -> Result<JobId> {
    let output = cluster.path("checkpoints/out").display().to_string();
    let folder = format!("-Dexecution.checkpointing.dir={}", cluster.path("shared").display());
    let delay = "-Drestart-strategy.exponential-delay.max-backoff=1s";
    let interval = "-Dexecution.checkpointing.interval=100ms";
    let arguments = ["counting", "100", &output, "-p", parallelism, "--detached", &folder, delay, interval];
    Ok(cluster.submit(Path::new(JOB), &arguments).await?.job)
}

fn failed_with(text: &str) -> impl Fn(&JobDetails) -> bool {
    move |job| job.history.iter().filter_map(|entry| entry.cause.as_ref()).any(|cause| cause.message.contains(text))
}

#[tokio::test]
async fn no_checkpoint_completes_while_the_output_folder_is_not_shared() -> Result<()> {
    let Some(cluster) = TestCluster::start_apart(ProcessName::TaskManager(1), 2, 1).await? else { return Ok(()) };
    let job = start_counting(&cluster, "2").await?;
    let repeats = |job: &JobDetails| job.restarts >= 2 && failed_with("see different folders")(job);
    assert_eq!(cluster.until_job(job, "the job fails again", repeats).await?.checkpoints_completed, 0);
    Ok(())
}

#[tokio::test]
async fn subtask_that_restarts_alone_still_compares_its_output_folder() -> Result<()> {
    let Some(cluster) = TestCluster::start_apart(ProcessName::TaskManager(1), 2, 1).await? else { return Ok(()) };
    let output = cluster.path("checkpoints/out").display().to_string();
    let folder = format!("-Dexecution.checkpointing.dir={}", cluster.path("shared").display());
    let settings = ["-Dexecution.checkpointing.interval=100ms", "-Drestart-strategy.exponential-delay.max-backoff=1s"];
    // Each subtask is a failover region of its own.
    let arguments = ["forwarding", &output, "-p", "2", "--detached", &folder, settings[0], settings[1]];
    let job = cluster.submit(Path::new(JOB), &arguments).await?.job;
    let is_decided = |job: &JobDetails| job.restarts >= 4 || job.checkpoints_completed > 0;
    assert_eq!(cluster.until_job(job, "the job fails again", is_decided).await?.checkpoints_completed, 0);
    Ok(())
}

#[tokio::test]
async fn job_leaves_a_task_manager_without_the_output_mount() -> Result<()> {
    let Some(cluster) = TestCluster::start_apart(ProcessName::TaskManager(1), 2, 1).await? else { return Ok(()) };
    let client = cluster.client();
    let [unmounted, mounted] = [1, 2].map(|number| ProcessName::TaskManager(number).to_string());
    client.drain(&unmounted).await?;
    let job = start_counting(&cluster, "1").await?;
    cluster.until_job(job, "checkpoints complete", |job| job.checkpoints_completed > 2).await?;
    client.undrain(&unmounted).await?;
    client.drain(&mounted).await?;
    let refused = cluster.until_job(job, "the folder is refused", failed_with("not the folder that the job")).await?;
    client.undrain(&mounted).await?;
    cluster.until_job(job, "the job moves back", |job| job.latest_checkpoint > refused.latest_checkpoint).await?;
    client.drain_job(job).await?;
    assert!(counting::check(&cluster.path("checkpoints/out"), 1)? > 0);
    Ok(())
}

#[tokio::test]
async fn stop_from_a_machine_without_the_mount_leaves_the_job_running() -> Result<()> {
    if !is_root_or_skip() {
        return Ok(());
    }
    let cluster = TestCluster::start(1, 1, 1, &[]).await?;
    let job = start_counting(&cluster, "1").await?;
    cluster.until_job(job, "a checkpoint completes", |job| job.checkpoints_completed > 0).await?;
    let mut stop = Command::new("unshare");
    stop.args(["--mount", "sh", "-c", "mount -t tmpfs tmpfs \"$0\" && exec \"$@\""]).arg(cluster.path("shared"));
    stop.arg(Path::new(JOB).with_file_name("tidemill")).args(["stop", "counting", "--coordinators"]);
    let error = String::from_utf8(stop.arg(cluster.processes.addresses().join(",")).output()?.stderr)?;
    assert!(error.contains("this machine sees a different folder"), "{error}");
    assert!(!cluster.client().get_job(job).await?.status.is_terminal());
    Ok(())
}

#[test]
fn full_disk_fails_each_attempt_of_a_job_with_rocksdb() -> Result<()> {
    let (folder, output) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let Some(disk) = SmallDisk::mount(folder.path())? else { return Ok(()) };
    let filler = File::options().write(true).open(disk.fill()?)?;
    filler.set_len(filler.metadata()?.len() - (3 << 20))?;
    let mut job = Command::new("timeout");
    job.args(["--signal=KILL", "240", JOB, "-p", "1", "large", "10000000"])
        .arg(output.path())
        .env("TMPDIR", folder.path());
    job.args(["-Dstate.backend.type=rocksdb", "-Dstate.backend.rocksdb.memory.fixed-per-slot=3mb"]);
    job.args(
        ["type=fixed-delay", "fixed-delay.attempts=5", "fixed-delay.delay=1ms"]
            .map(|it| format!("-Drestart-strategy.{it}")),
    );
    let ran = job.output()?;
    let log = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.code() == Some(1) && log.contains("free space"), "{}: {log}", ran.status);
    assert!(std::fs::read_dir(folder.path())?.count() == 1, "the store's folder remains");
    Ok(())
}
