//! `make bench NAME=sizing`: the memory, CPU time and disk that nearly idle jobs and tasks cost on a secured cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use tidemill_benchmarks::submitter::Submitter;
use tidemill_benchmarks::usage::{ProcessUsage, disk_bytes, processor_time};
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, ProcessName};
use tidemill_test_servers::poll;

const SAMPLE: Duration = Duration::from_secs(20);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    println!("jobs  tasks  processes      MB  threads  % of a core  MB on disk");
    for (jobs, parallelism) in [(0, 0), (1, 1), (17, 1), (1, 17)] {
        measure(jobs, parallelism).await?;
    }
    Ok(())
}

async fn measure(jobs: u32, parallelism: u32) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let spec = LocalClusterSpec::new(dir.path().join("cluster"))?;
    let program = spec.programs.coordinator.with_file_name("tidemill-test-job");
    let spec = LocalClusterSpec { task_managers: Some(1), slots: Some(17), kill_on_drop: true, ..spec };
    let cluster = LocalCluster::start(spec.with_tls()?).await?;
    let submitter = Submitter { coordinators: cluster.addresses().join(","), dir: dir.path().to_owned() };
    let client = cluster.client();
    let mut executors = BTreeSet::new();
    for number in 0..jobs {
        let words = format!("counting {} out-{number} --detached -p {parallelism}", 10 * parallelism);
        let job = submitter.run(&program, &words)?.trim().parse()?;
        let running = async || client.get_job(job).await.ok().filter(|job| job.latest_checkpoint.is_some());
        executors.extend(poll("the job runs", running).await?.attempts.iter().filter_map(|attempt| attempt.process_id));
    }
    let server =
        |name, server| (name, cluster.pid(server).into_iter().collect(), disk_bytes(&cluster.process_dir(server)));
    let groups: [(&str, BTreeSet<u32>, u64); 3] = [
        server("leader", cluster.wait_for_leader().await?),
        server("agent", ProcessName::TaskManager(1)),
        ("executors", executors, disk_bytes(&dir.path().join("checkpoints"))),
    ];
    let time = |processes: &BTreeSet<u32>| processes.iter().copied().map(processor_time).sum::<Result<Duration>>();
    let before = groups.each_ref().map(|(_, processes, _)| time(processes));
    tokio::time::sleep(SAMPLE).await;
    for ((name, processes, disk), before) in groups.into_iter().zip(before) {
        let share = 100.0 * time(&processes)?.saturating_sub(before?).div_duration_f64(SAMPLE);
        let usages: Vec<_> =
            processes.into_iter().map(ProcessUsage::of).collect::<Option<_>>().context("a process ended")?;
        let [memory, disk] =
            [usages.iter().map(|usage| usage.memory_bytes).sum(), disk].map(|bytes| bytes as f64 / 1e6);
        let threads: u64 = usages.iter().map(|usage| usage.threads).sum();
        println!("{jobs:>4}{:>7}  {name:<9}{memory:>8.1}{threads:>9}{share:>13.2}{disk:>12.2}", 2 * jobs * parallelism);
    }
    Ok(())
}
