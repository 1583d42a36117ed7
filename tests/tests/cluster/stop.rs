//! Suspending jobs at a savepoint, and draining jobs, on a real cluster.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use tidemill::StopMode;
use tidemill_model::id::CheckpointId;
use tidemill_tests::cluster::{TestCluster, sorted_lines};
use tidemill_tests::orders;
use tidemill_tests::orders_cluster::OrdersCluster;

use crate::JOB;

#[tokio::test]
async fn repeated_stop_returns_the_same_savepoint() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    let orders = OrdersCluster::new(cluster, JOB, 60_000)?;
    let client = orders.cluster.client();
    let job = orders.submit("out", 2, &[]).await?.job;
    orders.until_checkpoint(job, None).await?;
    let first = orders.text("first")?;
    let second = orders.text("second")?;
    let taken = client.take_savepoint(job, &first).await?;
    ensure!(client.take_savepoint(job, &first).await?.savepoint.checkpoint == taken.savepoint.checkpoint);
    client.take_savepoint(job, &orders.text("newer")?).await?;
    let refused = client.take_savepoint(job, &first).await.err().context("there is a savepoint in the folder")?;
    ensure!(refused.to_string().contains(&first) && refused.to_string().contains("holds a savepoint"), "{refused}");
    let refused = client.suspend_job(job, Some(&first)).await.err().context("there is another savepoint")?;
    ensure!(refused.to_string().contains(&first), "{refused}");
    ensure!(!client.get_job(job).await?.status.is_terminal(), "a job that could not keep its savepoint runs on");
    let suspended = client.suspend_job(job, Some(&second)).await?;
    let again = client.suspend_job(job, Some(&second)).await?;
    ensure!(again.path == suspended.path && again.savepoint.checkpoint == suspended.savepoint.checkpoint, "{again:?}");
    Ok(())
}

/// Only a savepoint reads the spilled record that makes the function panic.
#[tokio::test]
async fn stop_whose_savepoints_fail_is_withdrawn() -> Result<()> {
    const POISON: u64 = 10_000;
    let cluster = TestCluster::shared().await?;
    let client = cluster.client();
    let checkpoints = cluster.path("checkpoints").display().to_string();
    let directory = format!("-Dexecution.checkpointing.dir={checkpoints}");
    let options = [
        "-p",
        "1",
        "-Dexecution.checkpointing.interval=100 ms",
        "-Dexecution.checkpointing.externalized-checkpoint-retention=no-externalized-checkpoints",
        "-Dpipeline.max-parallelism=1",
        "-Dstate.memory.fixed-per-slot=8kb",
        &directory,
    ];
    let poison = POISON.to_string();
    let job = cluster.submit(Path::new(JOB), &[&["poisoned", &poison], &options[..]].concat()).await?.job;
    cluster.until_flowing(job, 2 * POISON).await?;
    let refusal = client.suspend_job(job, None).await.err().context("the savepoints fail")?.to_string();
    ensure!(refusal.contains("runs on") && refusal.contains("cannot add the poisoned number"), "{refusal}");
    let withdrawn = client.get_job(job).await?;
    let running =
        cluster.until_job(job, "a checkpoint", |it| it.latest_checkpoint > withdrawn.latest_checkpoint).await?;
    ensure!(running.restarts == 0 && !running.status.is_terminal(), "{running:?}");

    // The message advises these steps.
    client.cancel_job(job).await?;
    let ended = cluster.until_job(job, "its end", |it| it.status.is_terminal()).await?;
    let newest = ended.latest_checkpoint.context("the checkpoints are retained")?;
    let from = format!("-Dexecution.state-recovery.path={checkpoints}/{job}/{newest}");
    let never = u64::MAX.to_string();
    let corrected = cluster.submit(Path::new(JOB), &[&["poisoned", &never, &from], &options[..]].concat()).await?.job;
    cluster.until_job(corrected, "a checkpoint", |it| it.latest_checkpoint.is_some()).await?;
    client.suspend_job(corrected, None).await?;
    Ok(())
}

/// In sources without splits, each subtask computes its own share, also after rescaling.
#[tokio::test]
async fn rescaled_sequence_and_collection_emit_each_number_once() -> Result<()> {
    go_on_with_numbers(&[]).await
}

/// The last job publishes the output that the suspended jobs staged.
#[tokio::test]
async fn staged_output_is_published_once_across_rescaling() -> Result<()> {
    go_on_with_numbers(&["staged"]).await
}

async fn go_on_with_numbers(manner: &[&str]) -> Result<()> {
    let count = 300_000;
    let cluster = TestCluster::shared().await?;
    let client = cluster.client();
    let text = |name: &str| cluster.path(name).display().to_string();
    let directory = format!("execution.checkpointing.dir={}", text("checkpoints"));
    let mut from = None;
    let mut written = Vec::new();
    for (parallelism, rate) in [("2", "20000"), ("4", "20000"), ("1", "20000"), ("3", "100000000")] {
        let output = text(&format!("out-{parallelism}"));
        let mut arguments = vec!["numbers", "300000", rate, &output];
        arguments.extend(manner.iter().copied().chain(["-p", parallelism]));
        let settings = ["execution.runtime-mode=streaming", "execution.checkpointing.interval=50 ms", &directory];
        arguments.extend(settings.into_iter().chain(from.as_deref()).flat_map(|setting| ["-D", setting]));
        let submitted = cluster.submit(Path::new(JOB), &arguments).await?;
        let job = submitted.job;
        if rate == "20000" {
            cluster
                .until_job(job, "two checkpoints", |details| details.latest_checkpoint > Some(CheckpointId(2)))
                .await?;
            let taken = client.suspend_job(job, Some(&text(&format!("after-{parallelism}")))).await?;
            from = Some(format!("execution.state-recovery.path={}", taken.path));
        } else {
            let ended = submitted.wait().await?;
            ensure!(ended.code == Some(0), "{}", ended.stderr);
        }
        if !manner.is_empty() && rate == "20000" {
            ensure!(!Path::new(&output).exists(), "with parallelism {parallelism} nothing appears yet");
            continue;
        }
        let lines = sorted_lines(Path::new(&output))?;
        ensure!(!lines.is_empty(), "with parallelism {parallelism} something is written");
        written.extend(lines);
    }
    let mut numbers = written.iter().map(|line| line.parse()).collect::<Result<Vec<u64>, _>>()?;
    numbers.sort_unstable();
    let all = count + 16;
    ensure!(numbers.len() as u64 == all, "{} numbers of {all} are written", numbers.len());
    ensure!(numbers.iter().copied().eq(0..all), "each number is written once");
    Ok(())
}

#[tokio::test]
async fn drained_job_publishes_all_records_that_it_read() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 1, &[]).await?;
    let lines = 60_000;
    let orders = OrdersCluster::new(cluster, JOB, lines)?;
    let submitted = orders.submit("out", 2, &[]).await?;
    orders.until_checkpoint(submitted.job, None).await?;
    orders.cluster.client().stop_job(submitted.job, StopMode::Drain).await?;
    let suspended = orders.cluster.client().stop_job(submitted.job, StopMode::Suspend).await;
    ensure!(suspended.is_err(), "a savepoint during a drain would split windows");
    // The job stays throttled, so only the drain can end it this early.
    let ended = submitted.wait().await?;
    ensure!(ended.code == Some(0), "{}", ended.stderr);
    let output = sorted_lines(Path::new(&orders.text("out")?))?;
    let of_key = |kind: &str, key: u64| -> Vec<u64> {
        let lines = output.iter().filter_map(|line| line.strip_prefix(&format!("{kind} {key} ")));
        let mut numbers: Vec<u64> = lines.filter_map(|line| line.split(' ').next()?.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    };
    let mut counted = 0;
    for key in 0..orders::KEYS {
        let counts = of_key("count", key);
        let windows = of_key("window", key);
        ensure!(counts.iter().copied().eq(1..=counts.len() as u64), "the counts of key {key} have no gap");
        ensure!(
            counts.is_empty() == windows.is_empty(),
            "what was counted of key {key} is in windows, and those fired"
        );
        counted += counts.len();
    }
    let all = orders::expected(lines).iter().filter(|line| line.starts_with("count ")).count();
    ensure!(counted > 0 && counted < all, "{counted} of {all} lines were read");
    Ok(())
}
