//! Compares the workloads embedded, on a local cluster and as a hand-written loop, and prints a table.

use std::path::PathBuf;

use anyhow::Result;
use clap::Parser;
use tidemill_benchmarks::throughput::{ThroughputBench, WORKLOADS};

/// Runs the workloads in one process and on a local cluster of two task managers. Compares results and resource usage
/// with their peers.
#[derive(Parser)]
struct Arguments {
    /// Folder for input text, output and cluster data. Later runs reuse the text.
    #[arg(long)]
    dir: PathBuf,
    /// The folder of the built binaries and `examples/`.
    #[arg(long)]
    bin_dir: PathBuf,
    /// Workloads to run.
    #[arg(long, value_delimiter = ',', default_value = WORKLOADS)]
    workloads: Vec<String>,
    /// Runs W2 with 20,000,000 events and W5 with 12,000,000, instead of 50,000,000.
    #[arg(long)]
    small: bool,
    /// Size of W1's input text.
    #[arg(long, default_value_t = 500_000_000)]
    bytes: u64,
    /// Duration of W6, excluding warm-up.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Number of alternating runs of Tidemill and its peers. The table shows the median.
    #[arg(long, default_value_t = 5)]
    repetitions: usize,
    /// Multiplies the number of events, to show how time and memory grow.
    #[arg(long, default_value_t = 1)]
    scale: u64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { dir, bin_dir, workloads, small, bytes, seconds, repetitions, scale } = Arguments::parse();
    ThroughputBench { dir, bin_dir, workloads, small, bytes, seconds, repetitions, scale }.run().await
}
