//! Disaster recovery: restoring a backup, and forming a new cluster from the last surviving coordinator.

use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use tidemill::job_client::JobDetails;
use tidemill_cli::local_cluster::{ProcessName, Programs};
use tidemill_model::id::{CheckpointId, JobId, LeaderEpoch};
use tidemill_model::job::JobStatus;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::{GatedJobInput, TestCluster, expected_sums, sorted_lines};
use tidemill_tests::load::waiting_job;
use tidemill_tests::orders_cluster::{OrdersCluster, kill_process};

use crate::JOB;

const NUMBERS: GatedJobInput = GatedJobInput { count: 20_000, rate: 40_000, parallelism: 1 };

fn tidemill(arguments: &[&str]) -> Result<Output> {
    let program = Programs::find()?.coordinator.with_file_name("tidemill");
    Command::new(&program).args(arguments).output().with_context(|| format!("run {}", program.display()))
}

fn text(output: &[u8]) -> String {
    String::from_utf8_lossy(output).into_owned()
}

/// Extracts the confirmation phrase from a command's output.
pub(crate) fn phrase(report: &Output) -> Result<String> {
    let text = text(&report.stderr);
    let (_, rest) = text.split_once("--confirm \"").with_context(|| format!("a phrase in {text}"))?;
    Ok(rest.split('"').next().unwrap_or_default().to_owned())
}

async fn epoch(cluster: &TestCluster) -> Result<LeaderEpoch> {
    cluster.leader_status().await?.epoch.context("a leader has an epoch")
}

async fn knows(cluster: &TestCluster, job: JobId) -> Result<bool> {
    let jobs = poll("an answer", || async { cluster.client().list_jobs().await.ok() }).await?;
    Ok(jobs.iter().any(|summary| summary.id == job))
}

#[tokio::test]
async fn restored_cluster_is_isolated_from_the_old_one() -> Result<()> {
    let mut old = TestCluster::start(1, 1, 1, &[]).await?;
    let held = old.submit_held(Path::new(JOB), "sums", NUMBERS).await?;
    old.until_flowing(held.job, 1).await?;
    let file = old.path("backup");
    let path = file.to_str().context("a UTF-8 path")?;
    let backed_up =
        tidemill(&["admin", "backup", path, "--coordinators", &old.processes.addresses().join(","), "--json"])?;
    assert!(backed_up.status.success(), "{}", text(&backed_up.stderr));
    let summary: serde_json::Value = serde_json::from_str(&text(&backed_up.stdout))?;
    assert_eq!((&summary["jobs"], &summary["blobs"]), (&1.into(), &1.into()), "{summary}");
    let later = waiting_job();
    old.client().submit_job(&later).await?;
    let before = epoch(&old).await?;
    let coordinator = ProcessName::Coordinator(1);
    let address = old.processes.addresses()[0].clone();
    let raft = old.processes.raft_address(coordinator)?;
    old.processes.kill(coordinator).await?;

    // Simulate a replacement machine: same addresses, empty directory.
    let dir = old.processes.process_dir(coordinator);
    std::fs::remove_dir_all(&dir)?;
    let dir = dir.to_str().context("a UTF-8 path")?;
    let common =
        ["admin", "restore", path, "--dir", dir, "--name", "coordinator-1", "--raft", &raft, "--client", &address];
    let id = held.job.to_string();
    let common = [&common[..], &["--resume", &id]].concat();
    let unconfirmed = tidemill(&[&common[..], &["--confirm", "yes"]].concat())?;
    assert!(!unconfirmed.status.success(), "a restore needs its sentence");
    assert!(!Path::new(dir).exists(), "an unconfirmed restore creates nothing");
    let report = text(&unconfirmed.stdout);
    assert!(report.contains("Lost: everything that was decided after") && report.contains("Repeated:"), "{report}");
    let confirmed = tidemill(&[&common[..], &["--confirm", &phrase(&unconfirmed)?]].concat())?;
    assert!(confirmed.status.success(), "{}", text(&confirmed.stderr));
    let again = tidemill(&[&common[..], &["--confirm", "x"]].concat())?;
    assert!(text(&again.stderr).contains("is a member of cluster"), "a restored directory is not empty");

    old.processes.start_process(coordinator).await?;
    // The status shows the backup's epoch until the new leadership begins.
    poll("an epoch far beyond any that was seen", || async {
        epoch(&old).await.ok().filter(|after| after.0 > before.0 + 1_000_000)
    })
    .await?;
    assert!(knows(&old, held.job).await? && !knows(&old, later.id).await?);
    // The old task manager is rejected until it restarts. The job then runs from the beginning.
    let task_manager = ProcessName::TaskManager(1);
    poll("the task manager's refusal", || async {
        let log = std::fs::read_to_string(old.processes.log(task_manager)).ok()?;
        log.contains("the task manager belongs to cluster").then_some(())
    })
    .await?;
    old.processes.kill(task_manager).await?;
    old.processes.start_process(task_manager).await?;
    let job = held.job;
    let output = held.output.clone();
    held.go_on()?;
    drop(held.release().await);
    old.until_job(job, "the job has finished", |job| matches!(job.status, JobStatus::Finished(_))).await?;
    assert_eq!(sorted_lines(&output)?, expected_sums(NUMBERS.count));
    Ok(())
}

/// The backup names a checkpoint whose files were deleted when later ones were completed.
#[tokio::test]
async fn job_restored_from_an_old_backup_uses_its_newest_checkpoint() -> Result<()> {
    restore_old_backup(None).await
}

#[tokio::test]
async fn backup_resumes_a_job_that_was_rescaled_since() -> Result<()> {
    restore_old_backup(Some(3)).await
}

async fn restore_old_backup(rescaled_to: Option<u32>) -> Result<()> {
    let cluster = TestCluster::start(1, 1, 3, &[]).await?;
    let mut orders = OrdersCluster::new(cluster, JOB, 100_000)?;
    let submitted = orders.submit("out", 2, &[]).await?;
    let job = submitted.job;
    let in_files = |details: &JobDetails| {
        let newest = details.checkpoints.as_ref().and_then(|checkpoints| checkpoints.retained.last());
        newest.is_some_and(|newest| newest.size_bytes > 16 << 10)
    };
    let early = orders.cluster.until_job(job, "the state is in files", in_files).await?.latest_checkpoint;
    let file = orders.text("backup")?;
    let address = orders.cluster.processes.addresses()[0].clone();
    let backed_up = tidemill(&["admin", "backup", &file, "--coordinators", &address])?;
    ensure!(backed_up.status.success(), "{}", text(&backed_up.stderr));
    if let Some(parallelism) = rescaled_to {
        orders.cluster.client().rescale(job, parallelism).await?;
    }
    let later = early.map(|early| CheckpointId(early.0 + 5));
    let before = orders.until_checkpoint(job, later).await?.latest_checkpoint;

    let coordinator = ProcessName::Coordinator(1);
    let task_manager = ProcessName::TaskManager(1);
    let processes = &mut orders.cluster.processes;
    let raft = processes.raft_address(coordinator)?;
    processes.kill(coordinator).await?;
    processes.kill(task_manager).await?;
    let dir = processes.process_dir(coordinator);
    std::fs::remove_dir_all(&dir)?;
    let dir = dir.to_str().context("a UTF-8 path")?;
    let restore =
        ["admin", "restore", &file, "--dir", dir, "--name", "coordinator-1", "--raft", &raft, "--client", &address];
    let report = tidemill(&[&restore[..], &["--confirm", "not yet"]].concat())?;
    ensure!(text(&report.stdout).contains("the newest in its folder"), "{}", text(&report.stdout));
    let restored = tidemill(&[&restore[..], &["--confirm", &phrase(&report)?]].concat())?;
    ensure!(restored.status.success(), "{}", text(&restored.stderr));
    processes.start_process(coordinator).await?;
    processes.start_process(task_manager).await?;

    let after = orders.until_checkpoint(job, before).await?;
    ensure!(after.restored_checkpoint >= before, "it went on from {:?}, not {before:?}", after.restored_checkpoint);
    assert_eq!(after.graph.slots_needed(), rescaled_to.unwrap_or(2));
    orders.release()?;
    orders.check_result(submitted, "out").await
}

#[tokio::test]
async fn the_last_survivor_of_a_lost_quorum_begins_a_new_cluster() -> Result<()> {
    let mut cluster = TestCluster::start(3, 0, 1, &[]).await?;
    let known = waiting_job();
    cluster.client().submit_job(&known).await?;
    let before = epoch(&cluster).await?;
    let names: Vec<_> = (1..=3).map(ProcessName::Coordinator).collect();
    let client = cluster.client();
    poll("all have the job", || async {
        let members = client.members().await.ok()?;
        members.iter().all(|member| member.lag == Some(0)).then_some(())
    })
    .await?;
    for &name in &names {
        cluster.processes.kill(name).await?;
    }
    let survivor = names[1];
    let dir = cluster.processes.process_dir(survivor);
    let dir = dir.to_str().context("a UTF-8 path")?;
    let described = tidemill(&["admin", "recover", "--dir", dir])?;
    let report = text(&described.stdout);
    assert!(
        report.contains("Lost: whatever the other coordinators (coordinator-1 (node 1), coordinator-3 (node 3))"),
        "{report}"
    );
    assert!(report.contains("pass --force-new-cluster") && report.contains(&known.id.to_string()), "{report}");
    let refused = tidemill(&["admin", "recover", "--dir", dir, "--force-new-cluster", "--confirm", "sure"])?;
    assert!(!refused.status.success(), "a recovery needs its sentence");
    let confirm = phrase(&refused)?;
    let done = tidemill(&["admin", "recover", "--dir", dir, "--force-new-cluster", "--confirm", &confirm])?;
    assert!(done.status.success(), "{}", text(&done.stderr));
    assert!(text(&done.stdout).contains("the old log is kept in"), "{}", text(&done.stdout));

    // Start all three. The two old members must stay out of the new cluster.
    for &name in &names {
        cluster.processes.start_process(name).await?;
    }
    let client = cluster.client();
    let leader = poll("the survivor leads", || async {
        let status = client.leader_status().await.ok()?;
        let begun = status.epoch.is_some_and(|after| after.0 > before.0 + 1_000_000);
        (status.leader()?.name == survivor.to_string() && begun).then_some(status)
    })
    .await?;
    assert_eq!(leader.nodes.len(), 1, "{leader:?}");
    let survivors_address = leader.nodes[0].client_address.clone();
    let client = tidemill::job_client::JobClient::new(vec![survivors_address]);
    assert!(client.list_jobs().await?.iter().any(|job| job.id == known.id), "what the survivor had is kept");
    client.submit_job(&waiting_job()).await?;

    // A wiped old member can join the new cluster.
    let emptied = names[0];
    cluster.processes.kill(emptied).await?;
    let stray = client.add_member(&cluster.processes.raft_address(names[2])?).await;
    assert!(stray.is_err_and(|error| error.to_string().contains("give it an empty directory")));
    std::fs::remove_dir_all(cluster.processes.process_dir(emptied))?;
    cluster.processes.start_process(emptied).await?;
    let added = client.add_member(&cluster.processes.raft_address(emptied)?).await?;
    assert_eq!(added.nodes.len(), 2);
    Ok(())
}

#[tokio::test]
async fn a_job_that_ended_after_the_backup_does_not_run_again() -> Result<()> {
    let mut orders = OrdersCluster::new(TestCluster::start(1, 1, 2, &[]).await?, JOB, 20_000)?;
    let submitted = orders.submit("out", 2, &[]).await?;
    let job = submitted.job;
    orders.until_checkpoint(job, None).await?;
    let (file, address) = (orders.text("backup")?, orders.cluster.processes.addresses()[0].clone());
    ensure!(tidemill(&["admin", "backup", &file, "--coordinators", &address])?.status.success());
    orders.release()?;
    orders.check_result(submitted, "out").await?;

    let coordinator = ProcessName::Coordinator(1);
    let (raft, dir) = (orders.cluster.processes.raft_address(coordinator)?, orders.text("restored")?);
    let restore = |dir: &str, more: &[&str]| {
        let place = ["--dir", dir, "--name", "coordinator-1", "--raft", &raft, "--client", &address];
        tidemill(&[&["admin", "restore", &file][..], &place, more].concat())
    };
    let plan = |more: &[&str]| restore(&dir, &[more, &["--confirm", "not yet"]].concat());
    let folder = orders.cluster.path("checkpoints").join(job.to_string());
    poll("the job's checkpoints are deleted", async || (!folder.exists()).then_some(())).await?;
    orders.cluster.processes.kill(coordinator).await?;
    let report = plan(&[])?;
    assert!(text(&report.stdout).contains("NOT RESUMED: its checkpoints are gone"), "{report:?}");
    let id = job.to_string();
    assert!(text(&plan(&["--resume", &id])?.stdout).contains("resumes from checkpoint"));
    assert!(text(&plan(&["--resume", &"7".repeat(32)])?.stderr).contains("no unfinished job has this id"));

    let processes = &mut orders.cluster.processes;
    let dir = processes.process_dir(coordinator);
    std::fs::remove_dir_all(&dir)?;
    ensure!(restore(dir.to_str().context("a UTF-8 path")?, &["--confirm", &phrase(&report)?])?.status.success());
    processes.start_process(coordinator).await?;
    let status = orders.cluster.client().get_job(job).await?.status;
    assert!(matches!(&status, JobStatus::Failed(cause) if cause.message.contains("was not resumed")), "{status}");
    Ok(())
}

/// The backup has four running jobs. Then one is stopped, one is cancelled, one fails, and an import finishes.
#[tokio::test]
async fn restored_jobs_have_the_ends_that_they_had_since() -> Result<()> {
    const RETAINED: &str = "execution.checkpointing.externalized-checkpoint-retention=retain-on-cancellation";
    let mut orders = OrdersCluster::new(TestCluster::start(1, 1, 4, &[]).await?, JOB, 20_000)?;
    let client = orders.cluster.client();
    let import = orders.cluster.submit_held(Path::new(JOB), "sums", NUMBERS).await?;
    let stopped = orders.submit_detached("stopped", 1, &[]).await?.job;
    let cancelled = orders.submit_detached("cancelled", 1, &[RETAINED]).await?.job;
    let failed = orders.submit_detached("failed", 1, &["restart-strategy.type=none"]).await?.job;
    let file = orders.text("backup")?;
    let address = orders.cluster.processes.addresses()[0].clone();
    ensure!(tidemill(&["admin", "backup", &file, "--coordinators", &address])?.status.success());

    orders.until_checkpoint(stopped, None).await?;
    client.suspend_job(stopped, None).await?;
    orders.until_checkpoint(cancelled, None).await?;
    client.cancel_job(cancelled).await?;
    let running = orders.until_checkpoint(failed, None).await?;
    kill_process(running.attempts.first().and_then(|attempt| attempt.process_id).context("an executor")?)?;
    let imported = import.job;
    import.go_on()?;
    import.release().await?;
    let mut ends = Vec::new();
    for job in [stopped, cancelled, failed] {
        ends.push(orders.cluster.until_job(job, "the job has ended", |details| details.status.is_terminal()).await?);
    }

    let coordinator = ProcessName::Coordinator(1);
    let task_manager = ProcessName::TaskManager(1);
    let processes = &mut orders.cluster.processes;
    let raft = processes.raft_address(coordinator)?;
    processes.kill(coordinator).await?;
    processes.kill(task_manager).await?;
    let dir = processes.process_dir(coordinator);
    std::fs::remove_dir_all(&dir)?;
    let dir = dir.to_str().context("a UTF-8 path")?;
    let restore =
        ["admin", "restore", &file, "--dir", dir, "--name", "coordinator-1", "--raft", &raft, "--client", &address];
    let unconfirmed = tidemill(&[&restore[..], &["--confirm", "not yet"]].concat())?;
    let report = text(&unconfirmed.stdout);
    for fate in
        ["since as STOPPED", "since as CANCELED", "since as FAILED", "NOT RESUMED: the job takes no checkpoints"]
    {
        ensure!(report.contains(fate), "{report}");
    }
    ensure!(tidemill(&[&restore[..], &["--confirm", &phrase(&unconfirmed)?]].concat())?.status.success());
    processes.start_process(coordinator).await?;
    processes.start_process(task_manager).await?;

    ensure!(client.get_job(imported).await?.status.is_terminal());
    for before in ends {
        let after = client.get_job(before.id).await?;
        assert_eq!((after.status.name(), after.latest_checkpoint), (before.status.name(), before.latest_checkpoint));
    }
    let savepoint = client.job_record(stopped).await?.stopped_at.context("a savepoint")?;
    let successor = orders.submit("stopped", 1, &[&format!("execution.state-recovery.path={savepoint}")]).await?;
    orders.release()?;
    orders.check_result(successor, "stopped").await
}
