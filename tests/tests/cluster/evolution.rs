//! Restores a savepoint into a program with different state types and settings.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tidemill_cli::local_cluster::Programs;
use tidemill_tests::cluster::{TestCluster, sorted_lines};
use tidemill_tests::orders::{expected, sums_of_windows};
use tidemill_tests::orders_cluster::OrdersCluster;

use crate::JOB;

const LINES: u64 = 20_000;

/// Starts a cluster, suspends its job partway and returns the savepoint's path.
async fn suspended() -> Result<(OrdersCluster, String)> {
    let orders = OrdersCluster::new(TestCluster::start(1, 1, 2, &[]).await?, JOB, LINES)?;
    let first = orders.submit("out", 1, &[]).await?;
    orders.until_checkpoint(first.job, None).await?;
    let taken = orders.cluster.client().suspend_job(first.job, Some(&orders.text("savepoint")?)).await?;
    Ok((orders, taken.path))
}

#[tokio::test]
async fn state_types_can_evolve_across_a_savepoint() -> Result<()> {
    let (orders, savepoint) = suspended().await?;
    let client = orders.cluster.client();
    let from = format!("execution.state-recovery.path={savepoint}");

    let orders = orders.with("other");
    let jobs = client.list_jobs().await?.len();
    let refused = orders.submit("out", 1, &[&from]).await.err().context("a program whose types do not fit")?;
    let refused = format!("{refused:#}");
    let told = [
        r#"restore state "seen" of operator "counts""#,
        "orders::Seen\"",
        "orders::Unrelated\"",
        "invalid type: integer",
        "#[serde(default)]",
    ];
    for part in told {
        ensure!(refused.contains(part), "{part:?} is told in {refused}");
    }
    ensure!(client.list_jobs().await?.len() == jobs, "no job has come of it");

    let orders = orders.with("grown");
    let detached = orders.submit_detached("detached", 1, &[&from]).await?;
    let job = detached.job;
    let told = detached.wait().await?;
    ensure!(told.code == Some(0) && told.stderr.contains("was restored from the savepoint"), "{told:?}");
    client.cancel_job(job).await?;
    orders.release()?;
    let submitted = orders.submit("out", 1, &[&from]).await?;
    orders.check_result(submitted, "out").await
}

#[tokio::test]
async fn windows_and_ttls_can_change_across_a_savepoint() -> Result<()> {
    let (orders, savepoint) = suspended().await?;

    let program = Programs::find()?.coordinator.with_file_name("tidemill");
    let inspected = Command::new(program).args(["savepoint", "inspect", &savepoint]).output()?;
    let inspected = String::from_utf8(inspected.stdout)?;
    for part in ["    kept as value\n", "    kept as aggregating for each of its windows of 1s, in event time\n"] {
        ensure!(inspected.contains(part), "{part:?} is told in {inspected}");
    }

    let orders = orders.with("wide");
    orders.release()?;
    let from = format!("execution.state-recovery.path={savepoint}");
    let ended = orders.submit("out", 1, &[&from]).await?.wait().await?;
    ensure!(ended.code == Some(0), "{}", ended.stderr);
    let found = sorted_lines(Path::new(&orders.text("out")?))?;
    let expected = expected(LINES);
    ensure!(sums_of_windows(&found) == sums_of_windows(&expected), "each order is in one window");
    let counts = |lines: &[String]| lines.iter().filter(|line| line.starts_with("count")).cloned().collect::<Vec<_>>();
    ensure!(counts(&found) == counts(&expected), "each order is counted once");
    Ok(())
}
