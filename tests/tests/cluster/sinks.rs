//! Sink transactions are listed only while they are pending.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidemill::job_client::{JobDetails, JobId, PendingSinks};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::TestCluster;
use tidemill_tests::orders_cluster::{OrdersCluster, kill_process};

use crate::JOB;

/// Age of a pending checkpoint that indicates a blocked executor. Checkpoints normally take milliseconds.
const DEAF: Duration = Duration::from_secs(3);

const TASK_MANAGER: ProcessName = ProcessName::TaskManager(1);

fn kill_executor(details: &JobDetails) -> Result<()> {
    kill_process(details.attempts.first().and_then(|attempt| attempt.process_id).context("an executor")?)
}

/// Waits until the job has a completed checkpoint whose transactions its sinks cannot commit.
async fn block_commits(orders: &OrdersCluster, job: JobId) -> Result<()> {
    let before = orders.until_checkpoint(job, None).await?;
    // The next executor blocks on its third completion notification, before informing its tasks.
    let armed = orders.cluster.set_fail_point(&[TASK_MANAGER], "ckpt.notify", "2*off->sleep(600000)")?;
    kill_executor(&before)?;
    armed.until_fired(1).await?;
    let stuck = |details: &JobDetails| {
        let activity = details.checkpoints.as_ref().and_then(|checkpoints| checkpoints.activity.as_ref());
        activity.is_some_and(|activity| activity.pending.iter().any(|pending| pending.age > DEAF))
    };
    orders.cluster.until_job(job, "the executor hears nothing", stuck).await.map(drop)
}

#[tokio::test]
async fn status_lists_prepared_part_files_until_their_commit_is_confirmed() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 2, &[]).await?;
    let orders = OrdersCluster::new(cluster, JOB, 20_000)?;
    let client = orders.cluster.client();
    let submitted = orders.submit("out", 2, &[]).await?;
    let job = submitted.job;
    block_commits(&orders, job).await?;
    let open = client.pending_sinks(job).await?;
    ensure!(open.newest.is_some_and(|newest| !newest.confirmed) && !open.transactions.is_empty(), "{open:?}");
    check_open(&open, &orders)?;
    orders.cluster.clear_fail_point(&[TASK_MANAGER], "ckpt.notify")?;
    kill_executor(&client.get_job(job).await?)?;
    orders.until_checkpoint(job, open.newest.map(|newest| newest.checkpoint)).await?;
    poll("nothing is open", || async {
        let pending = client.pending_sinks(job).await.ok()?;
        (pending.newest.is_some_and(|newest| newest.confirmed) && pending.transactions.is_empty()).then_some(())
    })
    .await?;
    orders.release()?;
    orders.check_result(submitted, "out").await?;
    let ended = client.pending_sinks(job).await?;
    ensure!(ended.status.is_terminal() && ended.transactions.is_empty(), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn failed_job_lists_its_output_and_its_folder_publishes_it() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 2, &["coordinator.reconcile-timeout=3s"]).await?;
    let mut orders = OrdersCluster::new(cluster, JOB, 20_000)?;
    let client = orders.cluster.client();
    let job = orders.submit_detached("out", 2, &[]).await?.job;
    block_commits(&orders, job).await?;
    orders.cluster.processes.kill(TASK_MANAGER).await?;
    client.cancel_job(job).await?;
    orders.cluster.until_job(job, "the job has ended", |details| details.status.is_terminal()).await?;

    let open = client.pending_sinks(job).await?;
    ensure!(open.status.name() == "FAILED" && !open.transactions.is_empty(), "{open:?}");
    check_open(&open, &orders)?;

    orders.cluster.processes.start_process(TASK_MANAGER).await?;
    let from = format!("execution.state-recovery.path={}/{job}", orders.text("checkpoints")?);
    let successor = orders.submit("out", 2, &[&from]).await?;
    orders.release()?;
    orders.cluster.until_job(successor.job, "the job has ended", |details| details.status.is_terminal()).await?;
    // What the failed job wrote after its checkpoint stays in hidden files.
    for entry in std::fs::read_dir(orders.cluster.path("out"))? {
        let path = entry?.path();
        if path.to_string_lossy().contains(&format!(".tidemill-{job}-")) {
            std::fs::remove_file(path)?;
        }
    }
    orders.check_result(successor, "out").await
}

/// Checks that each transaction is a hidden file waiting for the newest checkpoint.
fn check_open(open: &PendingSinks, orders: &OrdersCluster) -> Result<()> {
    let newest = open.newest.context("a checkpoint")?.checkpoint;
    let output = orders.text("out")?;
    for pending in &open.transactions {
        let (place, hidden) = pending.transaction.what.split_once(", now ").context("a part's two names")?;
        ensure!(pending.operator == "sink" && pending.transaction.waits_for == Some(newest), "{pending:?}");
        ensure!(Path::new(place).starts_with(&output) && !Path::new(place).exists(), "{pending:?}");
        ensure!(Path::new(&output).join(hidden).exists(), "{pending:?}");
    }
    Ok(())
}
