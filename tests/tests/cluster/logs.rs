//! Executor logs remain readable after the job fails and after its task managers restart.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use tidemill_cli::local_cluster::{ProcessName, Programs};
use tidemill_test_servers::poll;
use tidemill_tests::cluster::TestCluster;

use crate::JOB;

/// Runs `tidemill logs` and returns its exit code, standard output and standard error.
fn logs(cluster: &TestCluster, arguments: &[&str]) -> Result<(Option<i32>, String, String)> {
    let program = Programs::find()?.coordinator.with_file_name("tidemill");
    let mut command = Command::new(&program);
    command.arg("logs").args(arguments).arg("--coordinators").arg(cluster.processes.addresses().join(","));
    let output = command.output().with_context(|| format!("run {}", program.display()))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok((output.status.code(), text(&output.stdout), text(&output.stderr)))
}

#[tokio::test]
async fn panic_logs_survive_the_job_and_a_task_manager_restart() -> Result<()> {
    let mut cluster = TestCluster::start(1, 2, 1, &[]).await?;
    let output = cluster.path("sums");
    let output = output.to_str().context("a UTF-8 path")?;
    let submitted = cluster.submit(Path::new(JOB), &["panic", "5001", output, "-p", "2"]).await?;
    let job = submitted.job.to_string();
    let ended = submitted.wait().await?;
    assert!(ended.stderr.contains(&format!("`tidemill logs {job}`")), "{}", ended.stderr);

    // Select the job by name.
    let (code, shown, _) = logs(&cluster, &["sequence"])?;
    assert!(code == Some(0) && shown.contains("record 5001 is the one"), "{code:?} {shown}");
    let header =
        shown.lines().find(|line| line.ends_with("attempt 0, stderr <==")).context("a line that says whose")?;
    let name = header.trim_start_matches("==> ").split(',').next().context("a task manager")?.to_owned();
    let owner = (1..=2).map(ProcessName::TaskManager).find(|owner| owner.to_string() == name).context("of this one")?;

    cluster.processes.kill(owner).await?;
    poll("the dead task manager is named", || async {
        let (code, _, complaint) = logs(&cluster, &[&job]).ok()?;
        (code == Some(1) && complaint.contains(&name) && complaint.contains("is not connected")).then_some(())
    })
    .await?;

    cluster.processes.start_process(owner).await?;
    let value = poll("its logs are there again", || async {
        let (code, shown, _) = logs(&cluster, &[&job, "--taskmanager", &name, "--attempt", "0", "--json"]).ok()?;
        serde_json::from_str::<serde_json::Value>(&shown).ok().filter(|_| code == Some(0))
    })
    .await?;
    let text = value["logs"][0]["text"].as_str().context("a text")?;
    assert!(text.contains("record 5001 is the one"), "{value}");
    let (code, _, complaint) = logs(&cluster, &[&job, "--attempt", "7"])?;
    assert!(code == Some(1) && complaint.contains("fits --attempt"), "{complaint}");
    Ok(())
}
