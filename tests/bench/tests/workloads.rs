//! The benchmark's programs compute the same in Tidemill, by hand and in timely dataflow.

use std::path::Path;
use std::process::Command;

use tidemill_benchmarks::throughput::{ThroughputBench, WORKLOADS};
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, Programs};

fn compare(is_chosen: fn(&&str) -> bool, events: u64) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let bench = ThroughputBench {
        dir: folder.path().to_owned(),
        bin_dir: Path::new(env!("CARGO_BIN_EXE_tidemill-bench")).with_file_name(""),
        workloads: WORKLOADS.split(',').filter(is_chosen).map(str::to_owned).collect(),
        small: true,
        bytes: 0,
        seconds: 0,
        repetitions: 1,
        scale: 1,
    };
    bench.compare_results(events)
}

#[test]
fn workloads_match_their_reference_implementations() {
    compare(|name| name.starts_with('w') && !["w1", "w6"].contains(name), 210_000).unwrap();
}

#[test]
fn file_format_workloads_match_reference_results() {
    compare(|name| ["json", "csv", "parquet"].contains(name), 50_000).unwrap();
}

#[test]
fn nexmark_queries_match_reference_results() {
    compare(|name| name.starts_with('q'), 25_000).unwrap();
}

#[tokio::test]
async fn project_templates_allocator_works_under_a_small_memory_limit() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let input = folder.path().join("orders.json");
    std::fs::write(&input, r#"{"user":"a","status":"paid","cents":1,"time":0}"#)?;
    let mut cluster = LocalCluster::start(LocalClusterSpec {
        dir: folder.path().join("cluster"),
        coordinators: Some(1),
        task_managers: Some(1),
        slots: Some(1),
        settings: Vec::new(),
        programs: Programs::find()?,
        kill_on_drop: true,
    })
    .await?;
    let job = Path::new(env!("CARGO_BIN_EXE_tidemill-bench")).with_file_name("examples/lean_orders");
    let mut command = Command::new(job);
    command.args(["json", "-p", "1", "-D", "executor.memory.limit=512 mb", "-D", "restart-strategy.type=none"]);
    let output = command.arg("--input").arg(input).args(["--coordinators", &cluster.addresses().join(",")]).output()?;
    cluster.stop().await?;
    assert!(String::from_utf8(output.stdout)?.contains(r#""count":1,"#), "{}", String::from_utf8(output.stderr)?);
    Ok(())
}
