//! Measures the gap in a job's output while it is rescaled, drained and upgraded.

use clap::Parser;
use tidemill_benchmarks::reshape::{self, Arguments};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    reshape::run(&Arguments::parse()).await
}
