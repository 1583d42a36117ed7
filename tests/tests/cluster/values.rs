//! Values and variables that travel with a job, and the warnings of those that do not.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use tidemill::job_client::{JobDetails, ProgramChange, ReshapeTarget};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_tests::cluster::{TestCluster, sorted_lines};

use crate::JOB;
use crate::requests::{case, with_checkpoints};

/// Runs `tidemill run` with `MIN_AMOUNT=7`, and returns its standard output and standard error.
fn run(cluster: &TestCluster, words: &str) -> Result<(String, String)> {
    let mut command = Command::new(Path::new(JOB).with_file_name("tidemill"));
    command.args(["run", JOB]).args(words.split(' ')).env("MIN_AMOUNT", "7");
    let output = command.env("TIDEMILL_COORDINATORS", cluster.processes.addresses().join(",")).output()?;
    Ok((String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

#[tokio::test]
async fn variable_travels_on_request_and_is_warned_of_otherwise() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    let (_, errors) = run(&cluster, "-- case variable")?;
    ensure!(errors.contains("warning: the program names the variable MIN_AMOUNT,"), "{errors}");
    let advised = [
        ("--env MIN_AMOUNT -- case variable", "[7, 8, 9]\n"),
        ("--key k --env MIN_AMOUNT=9 -- case variable", "[9]\n"),
        ("-- case computed", "[7, 8, 9]\n"),
    ];
    for (words, expected) in advised {
        let (output, errors) = run(&cluster, words)?;
        ensure!(output == expected && !errors.contains("MIN_AMOUNT"), "{words}: {output}{errors}");
    }
    let refused = [
        ("--key k --env MIN_AMOUNT=8 -- case variable", "another program, arguments, variables or options"),
        ("--env MAX_AMOUNT -- case variable", "MAX_AMOUNT is not set"),
        ("-- case polls", "cannot repeat its call of JobHandle::status"),
    ];
    for (words, reason) in refused {
        let (output, errors) = run(&cluster, words)?;
        ensure!(output.is_empty() && errors.contains(reason), "{words}: {output}{errors}");
    }
    let job = cluster.client().submit(case(&cluster, "variable").env("MIN_AMOUNT", "8")).await?;
    ensure!(job.wait().await?.collected::<u64>(0)? == [8, 9]);
    Ok(())
}

#[tokio::test]
async fn collection_that_differs_in_an_executor_is_warned_of() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    ensure!(run(&cluster, "-- case own-id")?.1.contains("from_collection had other records"));
    ensure!(!run(&cluster, "-- twice 5")?.1.contains("from_collection"));
    for (name, count) in [("own-id", 1), ("report", 0)] {
        let warnings = cluster.client().submit(case(&cluster, name)).await?.wait().await?.warnings();
        ensure!(warnings.len() == count, "{warnings:?}");
    }
    Ok(())
}

#[tokio::test]
async fn value_stays_through_a_restart_a_rescale_and_an_upgrade() -> Result<()> {
    // From its rescale on, the job needs both task managers.
    let mut cluster = TestCluster::start(1, 2, 2, &[]).await?;
    let job = cluster.client().submit(with_checkpoints(&cluster, case(&cluster, "stamped")).parallelism(2)).await?;
    cluster.until_flowing(job.id(), 10).await?;
    job.rescale(3).await?;
    cluster.processes.kill(ProcessName::TaskManager(1)).await?;
    cluster.processes.start_process(ProcessName::TaskManager(1)).await?;
    let is_back = |it: &JobDetails| it.restarts > 0 && it.latest_checkpoint > it.restored_checkpoint;
    cluster.until_job(job.id(), "the job has restarted", is_back).await?;
    std::fs::write(cluster.path("second"), "")?;
    let change = ProgramChange { options: vec!["parallelism.default=4".to_owned()], ..ProgramChange::default() };
    job.change(ReshapeTarget::Program(change)).await?;
    cluster.until_flowing(job.id(), 20).await?;
    job.drain().await?;

    let stamps: BTreeSet<String> = sorted_lines(&cluster.path("out"))?.into_iter().collect();
    let first: BTreeSet<&str> = stamps.iter().filter_map(|stamp| stamp.split(' ').next()).collect();
    ensure!(stamps.len() == 2 && first.len() == 1, "{stamps:?}");
    Ok(())
}
