//! Measures the pause in a job's output after a machine is killed or frozen.

use clap::Parser;
use tidemill_benchmarks::outage::{self, Arguments};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    outage::run(&Arguments::parse()).await
}
