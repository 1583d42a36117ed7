//! The library as a guest in another program: its signals, its time limits and its blocking form.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tidemill::job_client::{JobError, Program, blocking};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_demo::observe::now;
use tidemill_test_servers::{http, poll};
use tidemill_tests::cluster::TestCluster;

use crate::JOB;
use crate::requests::{case, text, with_checkpoints};
use crate::security::site::first_line;

#[tokio::test]
async fn ctrl_c_belongs_to_the_program_again_after_execute() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    for coordinators in [cluster.processes.addresses().join(","), String::new()] {
        for name in ["serves", "shuts-down"] {
            // A test that runs in the background inherits an ignored SIGINT.
            let mut command = Command::new("env");
            command.args(["--default-signal=INT", JOB, "case", name]).env("TIDEMILL_COORDINATORS", &coordinators);
            let (mut program, _) = first_line(command).await?;
            kill_process(Pid::from_child(&program.0), Signal::INT)?;
            let ended = poll("the program ends", async || program.0.try_wait().ok()?).await?;
            let is_right =
                if name == "serves" { ended.signal() == Some(Signal::INT.as_raw()) } else { ended.success() };
            ensure!(is_right, "{name} on {coordinators:?}: {ended}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn time_limit_holds_while_all_coordinators_hang() -> Result<()> {
    let cluster = TestCluster::start(3, 1, 1, &[]).await?;
    let client = cluster.client().with_timeout(Duration::from_millis(300));
    for number in 1..=3 {
        cluster.processes.pause(ProcessName::Coordinator(number))?;
    }
    let began = now();
    ensure!(client.list_jobs().await.is_err_and(|error| error.retryable()));
    ensure!(client.leader_status().await.is_err_and(|error| error.retryable()));
    // Without the limit, each coordinator would get 3 s in the first call alone.
    ensure!(now() - began < Duration::from_secs(6), "{:?}", now() - began);
    ensure!(client.submit(case(&cluster, "report")).await.is_err_and(|error| error.retryable()));
    Ok(())
}

#[tokio::test]
async fn blocking_client_serves_threads_and_async_code() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 2, &[]).await?;
    let client = blocking::JobClient::new(cluster.client())?;
    let squares = |count: u64| -> Result<Vec<u64>> {
        let job = client.submit(Program::at(JOB).args(["collect", &count.to_string()]))?;
        ensure!(job.watch().last().context("a change")??.status.is_terminal());
        Ok(job.wait()?.collected(0)?)
    };
    let threaded = std::thread::scope(|scope| scope.spawn(|| squares(2)).join()).ok().context("no panic")?;
    ensure!(threaded? == [0, 1] && squares(3)? == [0, 1, 4]);
    ensure!(client.call(|client| client.list_jobs())?.len() == 2);
    let failed = client.submit(Program::at(JOB).args(["panic", "3", &text(&cluster, "out")]))?.wait();
    ensure!(
        matches!(&failed, Err(JobError::Failed { failure, .. }) if failure.message.contains("record 3")),
        "{failed:?}"
    );
    Ok(())
}

#[tokio::test]
async fn savepoint_fails_with_the_reason_of_its_checkpoints() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 2, &[]).await?;
    let program = with_checkpoints(&cluster, Program::at(JOB).args(["counting", "200", &text(&cluster, "out")]));
    let job = cluster
        .client()
        .submit(program.option("execution.checkpointing.tolerable-failed-checkpoints", 1_000_000))
        .await?;
    cluster.until_job(job.id(), "a checkpoint completes", |it| it.checkpoints_completed > 0).await?;
    // The job may create the folder anew between the two steps.
    let mut tries = 0..;
    let break_folder = async || {
        std::fs::rename(cluster.path("checkpoints"), cluster.path(&format!("gone-{:?}", tries.next()))).ok()?;
        std::fs::write(cluster.path("checkpoints"), "").ok()
    };
    poll("a file takes the folder's place", break_folder).await?;

    let refusal = job.savepoint(&text(&cluster, "saved")).await.err().context("no checkpoint completes")?;
    ensure!(refusal.to_string().contains(" has failed: "), "{refusal}");
    let address = cluster.processes.http_address(ProcessName::Coordinator(1))?;
    let trigger = "1".repeat(32);
    let body = serde_json::json!({ "triggerId": trigger, "target-directory": text(&cluster, "saved") });
    http::send(&address, &format!("POST /jobs/{}/savepoints", job.id()), body.to_string().as_bytes())?;
    let path = format!("/jobs/{}/savepoints/{trigger}", job.id());
    let completed = || async { http::get(&address, &path).await.ok().filter(|answer| answer.contains("COMPLETED")) };
    ensure!(poll("the request has an outcome", completed).await?.contains(" has failed: "));
    Ok(())
}

#[tokio::test]
async fn client_outlives_the_runtimes_that_have_used_it() -> Result<()> {
    let cluster = TestCluster::start(1, 0, 1, &[]).await?;
    let client = cluster.client();
    let calls = move || {
        for _ in 0..3 {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(client.list_jobs())?;
        }
        Ok(())
    };
    tokio::task::spawn_blocking(calls).await?
}
