//! The benchmark's programs compute the same in Tidemill, by hand and in timely dataflow.

use std::path::Path;

use tidemill_benchmarks::throughput::{Bench, WORKLOADS};

fn compare(is_chosen: fn(&&str) -> bool, events: u64) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let bench = Bench {
        dir: folder.path().to_owned(),
        bin_dir: Path::new(env!("CARGO_BIN_EXE_tidemill-bench")).with_file_name(""),
        workloads: WORKLOADS.split(',').filter(is_chosen).map(str::to_owned).collect(),
        small: true,
        bytes: 0,
        seconds: 0,
        repetitions: 1,
    };
    bench.compare_results(events)
}

#[test]
fn workloads_agree_with_their_peers() {
    compare(|name| name.starts_with('w') && !["w1", "w6"].contains(name), 210_000).unwrap();
}

#[test]
fn nexmark_queries_agree_with_plain_programs() {
    compare(|name| name.starts_with('q'), 25_000).unwrap();
}
