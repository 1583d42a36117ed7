//! With default timers, slow disks only delay a cluster, and every coordinator reports a stall.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::{http, poll};
use tidemill_tests::cluster::TestCluster;
use tidemill_tests::orders_cluster::OrdersCluster;

use crate::JOB;

const COORDINATORS: [ProcessName; 3] =
    [ProcessName::Coordinator(1), ProcessName::Coordinator(2), ProcessName::Coordinator(3)];

/// Waits until `tidemill cluster status` prints `text` and exits with `code`.
async fn until_status(cluster: &TestCluster, code: i32, text: &str) -> Result<()> {
    let mut command = Command::new(Path::new(JOB).with_file_name("tidemill"));
    command.args(["cluster", "status", "--dir"]).arg(cluster.processes.dir());
    poll(&format!("the status says {text:?}"), async || {
        let output = command.output().ok()?;
        (output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(text)).then_some(())
    })
    .await
}

async fn until_page(cluster: &TestCluster, process: ProcessName, path: &str, texts: &[&str]) -> Result<()> {
    let address = cluster.processes.http_address(process)?;
    let says = async || http::get(&address, path).await.ok().filter(|it| texts.iter().all(|text| it.contains(text)));
    poll(&format!("{path} of {process} says {texts:?}"), says).await.map(drop)
}

#[tokio::test]
async fn job_commits_through_slow_syncs_and_a_killed_leader() -> Result<()> {
    let mut orders = OrdersCluster::new(TestCluster::start(3, 2, 1, &[]).await?, JOB, 60_000)?;
    let submitted = orders.submit("out", 2, &[]).await?;
    let job = submitted.job;
    orders.until_checkpoint(job, None).await?;
    orders.cluster.set_fail_point(&COORDINATORS, "raft.sync", "sleep(800)")?.until_fired(3).await?;
    let client = orders.cluster.client();
    orders.until_checkpoint(job, client.get_job(job).await?.latest_checkpoint).await?;

    let leader = orders.cluster.leader().await?;
    orders.cluster.processes.kill(leader).await?;
    let details = orders.until_checkpoint(job, client.get_job(job).await?.latest_checkpoint).await?;
    assert_eq!(details.restarts, 0);

    let survivors: Vec<ProcessName> = COORDINATORS.into_iter().filter(|name| *name != leader).collect();
    orders.cluster.clear_fail_point(&survivors, "raft.sync")?;
    orders.release()?;
    orders.check_result(submitted, "out").await
}

#[tokio::test]
async fn program_gets_the_clusters_defaults_after_a_slow_election() -> Result<()> {
    let mut cluster = TestCluster::start(3, 1, 2, &["parallelism.default=2"]).await?;
    let leader = cluster.leader().await?;
    let armed = cluster.set_fail_point(&COORDINATORS, "raft.sync", "3*sleep(800)")?;
    cluster.processes.kill(leader).await?;
    let mut run = Command::new(JOB);
    let output = run.args(["--coordinators", &cluster.processes.addresses().join(","), "collect", "3"]).output()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    armed.until_fired(3).await?;
    let job = cluster.client().list_jobs().await?[0].id;
    assert_eq!(cluster.client().get_job(job).await?.graph.vertices[0].parallelism, 2);
    Ok(())
}

#[tokio::test]
async fn client_waits_longer_for_a_slow_cluster() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 1, &[]).await?;
    let status = cluster.leader_status().await?;
    // Each write outlasts the client's first try.
    let armed = cluster.set_fail_point(&COORDINATORS[..1], "raft.sync", "sleep(3200)")?;
    cluster.client().drain(&status.task_managers[0].name.0).await?;
    armed.until_fired(1).await
}

#[tokio::test]
async fn stalled_disks_show_on_all_coordinators_and_hide_none() -> Result<()> {
    let cluster = TestCluster::start(3, 1, 1, &[]).await?;
    let status = cluster.leader_status().await?;
    let armed = cluster.set_fail_point(&COORDINATORS, "raft.sync", "sleep(600000)")?;
    let client = cluster.client();
    let written = client.with_timeout(Duration::from_secs(5)).drain(&status.task_managers[0].name.0).await;
    let error = written.expect_err("a write needs a sync").to_string();
    assert!(error.contains("may still take effect"), "{error}");
    armed.until_fired(3).await?;
    for name in COORDINATORS {
        until_status(&cluster, 3, &format!("{name} has waited")).await?;
        until_page(&cluster, name, "/ready", &["503 Service"]).await?;
        until_page(&cluster, name, "/ready?during-stall", &["200 OK", "stalled"]).await?;
        until_page(&cluster, name, "/health", &["200 OK"]).await?;
        let metrics = cluster.metrics(name).await?;
        for metric in ["tidemill_coordinator_stall_seconds ", "tidemill_coordinator_raft_last_sync_seconds "] {
            let seconds = metrics.lines().find_map(|line| line.strip_prefix(metric)?.parse::<f64>().ok());
            assert!(seconds > Some(3.0), "{metric}{seconds:?}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn lone_coordinator_names_the_missing_peers() -> Result<()> {
    let mut cluster = TestCluster::start(3, 1, 1, &[]).await?;
    let leader = cluster.leader().await?;
    let others: Vec<ProcessName> = COORDINATORS.into_iter().filter(|name| *name != leader).collect();
    for &name in &others {
        cluster.processes.kill(name).await?;
    }
    until_status(&cluster, 3, &format!("round trips: {} no answer, {} no answer)", others[0], others[1])).await?;
    until_page(&cluster, leader, "/ready?during-stall", &["503 Service", "a leader with a quorum"]).await?;
    assert!(std::fs::read_to_string(cluster.processes.log(leader))?.contains("no quorum has answered in time"));
    let metrics = cluster.metrics(leader).await?;
    let epochs = metrics.lines().find_map(|line| line.strip_prefix("tidemill_coordinator_leader_epochs_total "));
    assert!(epochs.is_some_and(|count| count != "0"), "{epochs:?}");

    cluster.processes.start_process(others[0]).await?;
    until_status(&cluster, 0, "led by").await?;
    until_page(&cluster, leader, "/ready", &["200 OK"]).await
}
