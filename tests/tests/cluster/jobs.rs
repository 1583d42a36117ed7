//! Jobs on a healthy cluster: results, collected records and errors for invalid input.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use tidemill::job_client::JobClient;
use tidemill_cli::local_cluster::ProcessName;
use tidemill_model::id::JobId;
use tidemill_model::protocol::InputWatermark;
use tidemill_tests::cluster::{TestCluster, sorted_lines};

use crate::JOB;

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a UTF-8 path")
}

#[tokio::test]
async fn jobs_give_their_results_on_three_coordinators_and_two_task_managers() -> Result<()> {
    let cluster = TestCluster::start(3, 2, 2, &[]).await?;
    {
        tracing("a job with an output");
        let output = cluster.path("sums");
        let arguments = ["sequence", "1000", "1000000", text(&output)?, "-p", "4"];
        let ended = cluster.submit(Path::new(JOB), &arguments).await?.wait().await?;
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "numbers=1000\n"), "{}", ended.stderr);
        assert_eq!(sorted_lines(&output)?.len(), 10);
        tracing("the same output again: it exists");
        let again = cluster.submit(Path::new(JOB), &arguments).await?.wait().await?;
        assert_eq!(again.code, Some(1));
        assert!(again.stderr.contains("sums") && again.stderr.contains("exists"), "{}", again.stderr);
    }
    {
        tracing("records come back to the client");
        let ended = cluster.submit(Path::new(JOB), &["collect", "6", "-p", "3"]).await?.wait().await?;
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "[0, 1, 4, 9, 16, 25]\n"), "{}", ended.stderr);
    }
    {
        tracing("a program that executes twice");
        let ended = cluster.submit(Path::new(JOB), &["twice", "100", "-p", "2"]).await?.wait().await?;
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "[100]\n"), "{}", ended.stderr);
    }
    {
        tracing("jobs that their program ends");
        let ended = cluster.submit(Path::new(JOB), &["handles"]).await?.wait().await?;
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "true\n"), "{}", ended.stderr);
    }
    {
        tracing("the input that holds event time back");
        let stalled = cluster.submit(Path::new(JOB), &["stalled"]).await?;
        let is_held = |watermark: &InputWatermark| {
            watermark.time == Some(4) && watermark.held_by.as_ref().is_some_and(|input| input.contains("Stuck"))
        };
        cluster.until_job(stalled.job, "the status names it", |job| job.watermarks.iter().any(is_held)).await?;
        cluster.client().cancel_job(stalled.job).await?;
        stalled.wait().await?;
    }
    {
        tracing("a graph that differs in the executor");
        let ended = cluster.submit(Path::new(JOB), &["differs"]).await?.wait().await?;
        assert_eq!(ended.code, Some(1));
        assert!(ended.stderr.contains("graph mismatch"), "{}", ended.stderr);
    }
    {
        tracing("an unknown job");
        let unknown = JobId("0190c0c0c0c07000800000000000abcd".parse()?);
        let error = cluster.client().get_job(unknown).await.expect_err("it does not exist");
        assert!(error.to_string().contains(&unknown.to_string()), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn two_jobs_share_a_cluster() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    let left = cluster.path("left");
    let right = cluster.path("right");
    let one = cluster.submit(Path::new(JOB), &["sequence", "20000", "10000", text(&left)?, "-p", "2"]).await?;
    let two = cluster.submit(Path::new(JOB), &["sequence", "20000", "10000", text(&right)?, "-p", "2"]).await?;
    for submitted in [one, two] {
        let ended = submitted.wait().await?;
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    }
    assert_eq!(sorted_lines(&left)?, sorted_lines(&right)?);
    Ok(())
}

#[tokio::test]
async fn a_missing_input_fails_the_job_and_names_the_file() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    let program = word_count()?;
    let input = cluster.path("nowhere.txt");
    let output = cluster.path("counts");
    let submitted = cluster.submit(&program, &[text(&input)?, text(&output)?]).await;
    let printed = match submitted {
        Ok(submitted) => submitted.wait().await?.stderr,
        Err(refused) => refused.to_string(),
    };
    assert!(printed.contains("nowhere.txt"), "{printed}");
    Ok(())
}

#[tokio::test]
async fn word_count_counts_real_text_on_a_cluster() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 2, &[]).await?;
    let input = cluster.path("text");
    let output = cluster.path("counts");
    std::fs::create_dir(&input)?;
    std::fs::write(input.join("one.txt"), "The tide, the mill.\nThe end\n")?;
    std::fs::write(input.join("two.txt"), "Mill-wheel")?;
    let arguments = [text(&input)?, text(&output)?, "-p", "4"];
    let ended = cluster.submit(&word_count()?, &arguments).await?.wait().await?;
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(sorted_lines(&output)?, ["end 1", "mill 2", "the 3", "tide 1", "wheel 1"]);
    Ok(())
}

#[tokio::test]
async fn client_error_names_the_unreachable_coordinator() -> Result<()> {
    // Binding without listening reserves the port and refuses connections.
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let closed = socket.local_addr()?.to_string();
    let client = JobClient::new(vec![closed.clone()]).with_timeout(std::time::Duration::from_secs(2));
    let error = client.list_jobs().await.expect_err("the port is closed");
    assert!(error.retryable() && error.to_string().contains(&closed), "{error}");
    Ok(())
}

#[tokio::test]
async fn a_data_directory_serves_one_process_and_one_cluster() -> Result<()> {
    let mut cluster = TestCluster::start(1, 1, 1, &[]).await?;
    let second = |program: &Path, key: &str, name: ProcessName| -> Result<String> {
        let dir = format!("{key}={}", cluster.processes.process_dir(name).display());
        let address = format!("coordinator.addresses={}", cluster.processes.addresses()[0]);
        let mut command = Command::new(program);
        command.args(["-D", &dir, "-D", &address]);
        if key == "taskmanager.dir" {
            // The task manager binds its ports before checking its directory.
            command.args(["-D", "taskmanager.data.port=0", "-D", "taskmanager.http.port=0"]);
        }
        let output = command.output()?;
        assert!(!output.status.success());
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let programs = tidemill_cli::local_cluster::Programs::find()?;
    let printed = second(&programs.coordinator, "coordinator.dir", ProcessName::Coordinator(1))?;
    assert!(printed.contains("coordinator-1"), "{printed}");
    let printed = second(&programs.task_manager, "taskmanager.dir", ProcessName::TaskManager(1))?;
    assert!(printed.contains("taskmanager-1"), "{printed}");
    cluster.processes.stop().await?;
    Ok(())
}

#[tokio::test]
async fn servers_refuse_unknown_keys_bad_values_and_wildcard_hosts() -> Result<()> {
    let programs = tidemill_cli::local_cluster::Programs::find()?;
    let dir = tempfile::tempdir()?;
    for (program, prefix) in [(&programs.coordinator, "coordinator"), (&programs.task_manager, "taskmanager")] {
        let refuse = |option: &str| -> Result<String> {
            let own_dir = format!("{prefix}.dir={}", dir.path().join(prefix).display());
            let mut command = Command::new(program);
            command.args(["-D", &own_dir]);
            if prefix == "taskmanager" {
                // The task manager resolves its host only when binding.
                command.args(["-D", "taskmanager.data.port=0"]);
            }
            let output = command.args(["-D", option]).output()?;
            assert!(!output.status.success(), "{option} must be refused");
            Ok(String::from_utf8_lossy(&output.stderr).into_owned())
        };
        let unknown = refuse("heartbeat.intervall=1 s")?;
        assert!(unknown.contains("heartbeat.intervall") && unknown.contains("heartbeat.interval"), "{unknown}");
        let bad = refuse(&format!("{prefix}.http.port=many"))?;
        assert!(bad.contains("http.port") && bad.contains("many"), "{bad}");
        let open = refuse(&format!("{prefix}.host=0.0.0.0"))?;
        assert!(open.contains(&format!("set {prefix}.host")), "{open}");
    }
    Ok(())
}

/// Returns the path of the built `word_count` example.
fn word_count() -> Result<std::path::PathBuf> {
    let built = Path::new(JOB).parent().context("a folder")?.join("examples/word_count");
    anyhow::ensure!(built.exists(), "{} is not built: run `make test-all`", built.display());
    Ok(built)
}

/// Names a phase in the test's captured output.
fn tracing(phase: &str) {
    println!("# {phase}");
}
