//! Runs the benchmark's workloads embedded and on a local cluster, beside a hand-written loop, and prints a table.

use std::path::PathBuf;

use anyhow::Result;
use clap::Parser;
use tidemill_tests::bench::{Bench, WORKLOADS};

/// Runs the workloads in one process and on a local cluster of two task managers, beside a hand-written loop and timely
/// dataflow. Checks that all have the same results, and prints what each took.
#[derive(Parser)]
struct Arguments {
    /// The folder for text, output and the cluster; the text is kept and used again.
    #[arg(long)]
    dir: PathBuf,
    /// The folder of the built binaries and `examples/`.
    #[arg(long)]
    bin_dir: PathBuf,
    /// Only these workloads.
    #[arg(long, value_delimiter = ',', default_value = WORKLOADS)]
    workloads: Vec<String>,
    /// Runs W2 with 20,000,000 events and W5 with 12,000,000, instead of 50,000,000.
    #[arg(long)]
    small: bool,
    /// How many bytes of text W1 counts the words of.
    #[arg(long, default_value_t = 500_000_000)]
    bytes: u64,
    /// For how many seconds W6 is measured.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// How often Tidemill and its peers are run in turn; the table has the median.
    #[arg(long, default_value_t = 5)]
    repetitions: usize,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { dir, bin_dir, workloads, small, bytes, seconds, repetitions } = Arguments::parse();
    Bench { dir, bin_dir, workloads, small, bytes, seconds, repetitions }.run().await
}
