//! A job with too much to say fails or is refused by itself, and other jobs' messages go on.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use tidemill::job_client::{JobId, JobStatus, Program};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::TestCluster;
use tidemill_tests::load::waiting_job;

use crate::JOB;

async fn failure_of(cluster: &TestCluster, job: JobId) -> Result<String> {
    let client = cluster.client();
    let ended = async || client.list_jobs().await.ok()?.into_iter().find(|it| it.id == job && it.status.is_terminal());
    let status = poll("the job has ended", ended).await?.status;
    let JobStatus::Failed(failure) = status else { bail!("the job is {status}") };
    Ok(failure.message)
}

#[tokio::test]
async fn long_names_are_refused_at_each_door() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    let client = cluster.client();
    let mut named = waiting_job();
    named.name = "n".repeat(256);
    let mut with_operator = waiting_job();
    with_operator.graph.vertices[0].operators[0].name = "o".repeat(5000);
    for (job, reason) in [(named, "has 256 bytes; shorten it to 255"), (with_operator, "an operator's name")] {
        let refusal = client.submit_job(&job).await.err().context("a refusal")?.to_string();
        ensure!(refusal.contains(reason), "{refusal}");
    }

    // The program itself names its job and its operator.
    for (bytes, reason) in [(300, "its name"), (5000, "an operator's name")] {
        let program = Program::at(JOB).args(["named", &"n".repeat(bytes), "gate"]);
        let refusal = client.submit(program).await.err().context("a refusal")?.to_string();
        ensure!(refusal.contains(reason) && refusal.len() < 1000, "{refusal}");
    }
    Ok(())
}

#[tokio::test]
async fn oversized_result_or_deployment_fails_only_its_job() -> Result<()> {
    // On a busy machine, an unoptimised leader needs seconds for a million texts, and answers no ping meanwhile.
    let cluster = TestCluster::start(1, 1, 200, &["rpc.max-message-size=2mb", "heartbeat.timeout=5min"]).await?;
    let few = cluster.submit(Path::new(JOB), &["counters", "2000", "-p", "1"]).await?;
    assert_eq!(few.wait().await?.stdout, "2000\n");
    let many = cluster.submit(Path::new(JOB), &["counters", "25000", "-p", "1"]).await?;
    let reason = failure_of(&cluster, many.job).await?;
    ensure!(reason.contains("cannot report a subtask's counters"), "{reason}");

    // Each text takes two bytes. The submission just fits into a message, but not together with the schedule.
    let mut wide = waiting_job();
    wide.graph.vertices[0].record_types = vec![String::new(); 1_045_000];
    cluster.client().submit_job(&wide).await?;
    let reason = failure_of(&cluster, wide.id).await?;
    ensure!(reason.contains("cannot deploy the job") && reason.contains("raise rpc.max-message-size"), "{reason}");

    let later = cluster.submit(Path::new(JOB), &["counters", "2", "-p", "1"]).await?;
    assert_eq!(later.wait().await?.stdout, "2\n");
    // A stall of the leader may end a session, but a message's size must not.
    let log = std::fs::read_to_string(cluster.processes.log(ProcessName::TaskManager(1)))?;
    ensure!(log.contains("INFO") && !log.contains("message length too large"), "{log}");
    Ok(())
}
