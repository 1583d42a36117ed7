//! The benchmark of outages: how long a job's output pauses when its machine is killed or frozen.

mod arguments;
pub mod commits;
mod flink_cluster;
mod own_cluster;
mod trial;

use std::path::Path;

use anyhow::{Context, Result};

pub use self::arguments::Arguments;
use self::arguments::Part;
use self::flink_cluster::{FlinkCluster, Timers};
use self::own_cluster::OwnCluster;
use self::trial::{Cluster, Trial};
use crate::reshape::state::State;

/// Prints each sample, and then a table. Fails if a fault misses, or if the output is not exact.
pub async fn run(arguments: &Arguments) -> Result<()> {
    let mut rows = Vec::new();
    let ran = run_parts(arguments, &mut rows).await;
    println!("\n| system | state | fault | times | first row, ms | first commit, ms |\n|{}", " --- |".repeat(6));
    for row in rows {
        println!("{row}");
    }
    ran
}

async fn run_parts(arguments: &Arguments, rows: &mut Vec<String>) -> Result<()> {
    for part in &arguments.parts {
        match part {
            Part::Tidemill => {
                for &job in &arguments.states {
                    let is_large = job.state.megabytes >= 1_000;
                    let repetitions = if is_large { arguments.large_repetitions } else { arguments.repetitions };
                    let start = async |folder: &Path| OwnCluster::start(arguments, job, folder).await;
                    rows.extend(run_job(arguments, &format!("Tidemill | {job}"), job.state, repetitions, start).await?);
                }
            }
            Part::FlinkTuned | Part::FlinkDefault => {
                let (name, timers, repetitions) = if *part == Part::FlinkTuned {
                    ("tuned", Timers::tuned(&arguments.flink_option), arguments.flink_tuned_repetitions)
                } else {
                    ("defaults", Timers::default(), arguments.flink_default_repetitions)
                };
                let state = flink_cluster::STATE;
                let start = async |folder: &Path| FlinkCluster::start(&arguments.peers, &timers, folder).await;
                rows.extend(run_job(arguments, &format!("Flink, {name} | {state}"), state, repetitions, start).await?);
            }
        }
    }
    Ok(())
}

/// Applies all faults to one job on a cluster of its own, and returns the table's rows.
async fn run_job<C: Cluster>(
    arguments: &Arguments,
    title: &str,
    state: State,
    repetitions: u32,
    start: impl AsyncFnOnce(&Path) -> Result<C>,
) -> Result<Vec<String>> {
    if repetitions == 0 {
        return Ok(Vec::new());
    }
    println!("{title} | a checkpoint every {:?}, {} records/s", state.checkpoint_interval(), arguments.rate);
    let folder = tempfile::Builder::new().prefix("bench-outage-").tempdir_in(arguments.dir.canonicalize()?)?;
    let measuring = async {
        let trial = Trial::new(state, folder.path())?;
        let mut cluster = start(folder.path()).await?;
        trial.run(&mut cluster, arguments, repetitions).await
    };
    let rows = measuring.await;
    let rows = rows.with_context(|| format!("{title}; the cluster's files stay in {}", folder.keep().display()))?;
    Ok(rows.iter().map(|row| format!("| {title} | {row} |")).collect())
}
