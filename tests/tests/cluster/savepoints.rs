//! Concurrent savepoints of a running job, and checkpoints used as savepoints.

use std::fs::DirEntry;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use tidemill::job_client::JobDetails;
use tidemill_cli::local_cluster::{ProcessName, Programs};
use tidemill_model::id::CheckpointId;
use tidemill_test_servers::poll;
use tidemill_test_servers::{FaultMode, S3Proxy};
use tidemill_tests::cluster::{TestCluster, sorted_lines};
use tidemill_tests::orders;
use tidemill_tests::orders_cluster::OrdersCluster;

use crate::JOB;

const BUCKET: &str = "tidemill-savepoints";

/// Returns whether the newest checkpoint is too large to be stored inline.
fn in_files(details: &JobDetails) -> bool {
    let newest = details.checkpoints.as_ref().and_then(|checkpoints| checkpoints.retained.last());
    newest.is_some_and(|newest| newest.size_bytes > 16 << 10)
}

#[tokio::test]
async fn concurrent_savepoints_to_a_slow_folder_all_complete() -> Result<()> {
    let server = S3Proxy::start(BUCKET);
    let cluster = TestCluster::shared().await?;
    let orders = OrdersCluster::new(cluster, JOB, 200_000)?;
    let client = orders.cluster.client();
    let job = orders.submit("out", 2, &[]).await?.job;
    orders.cluster.until_job(job, "the state is in files", in_files).await?;

    let first = client.take_savepoint(job, &orders.text("first")?).await?.savepoint.checkpoint;
    orders.until_checkpoint(job, Some(CheckpointId(first.0 + 2))).await?;
    let newest = client.get_savepoint(job).await?.checkpoint.context("a savepoint")?.checkpoint;
    ensure!(newest == first, "one command has taken {first} and {newest}");

    server.set(FaultMode::BlockedPuts);
    let folder = format!("s3://{BUCKET}/slow");
    let slow = Command::new(Programs::find()?.coordinator.with_file_name("tidemill"))
        .args([
            "savepoint",
            &job.to_string(),
            &folder,
            "--coordinators",
            &orders.cluster.processes.addresses().join(","),
        ])
        .envs(server.environment())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    poll("it is being copied", || async { server.holds().then_some(()) }).await?;
    let second = client.take_savepoint(job, &orders.text("second")?).await?.savepoint.checkpoint;
    // By then, unprotected source files of the slow copy would have been deleted.
    orders.until_checkpoint(job, Some(CheckpointId(second.0 + 3))).await?;
    server.set(FaultMode::None);
    let copied = slow.wait_with_output()?;
    ensure!(copied.status.success(), "{}", String::from_utf8_lossy(&copied.stderr));
    // The job would otherwise use the shared cluster until the last test.
    Ok(client.cancel_job(job).await?)
}

#[tokio::test]
async fn a_job_starts_from_the_folder_of_a_checkpoint_whose_cluster_is_gone() -> Result<()> {
    let lines = 100_000;
    let mut orders = OrdersCluster::new(TestCluster::start(1, 1, 2, &[]).await?, JOB, lines)?;
    let job = orders.submit("out", 2, &[]).await?.job;
    orders.cluster.until_job(job, "the state is in files", in_files).await?;
    for name in [ProcessName::Coordinator(1), ProcessName::TaskManager(1)] {
        orders.cluster.processes.kill(name).await?;
    }
    let folder = PathBuf::from(orders.text("checkpoints")?).join(job.to_string());
    let described = |entry: &DirEntry| entry.path().join("_metadata").exists();
    let checkpoints = std::fs::read_dir(&folder)?.flatten().filter(described);
    let newest = checkpoints.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok()).max();
    let newest = folder.join(newest.context("a checkpoint that describes itself")?.to_string());

    let another = TestCluster::start(1, 1, 2, &[]).await?;
    orders.release()?;
    let from = format!("execution.state-recovery.path={}", newest.display());
    let ended = orders.submit_to(&another, "again", 2, &[&from]).await?.wait().await?;
    ensure!(ended.code == Some(0), "{}", ended.stderr);
    // Skip the first job's unpublished parts.
    let mut written = Vec::new();
    for part in std::fs::read_dir(orders.text("out")?)?.flatten() {
        if !part.file_name().to_string_lossy().starts_with('.') {
            written.extend(sorted_lines(&part.path())?);
        }
    }
    written.extend(sorted_lines(Path::new(&orders.text("again")?))?);
    orders::check(&written, lines)
}
