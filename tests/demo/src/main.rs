//! `make demo`: a job outlives the machine on which both it and the leader run.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use tidemill_demo::Demo;

/// Starts three machines' servers and counts the words of real and generated text. Kills the machine of the leader and
/// the job with SIGKILL, measures the pause in the output, rescales the job, and verifies the output.
#[derive(Parser)]
struct Arguments {
    /// Folder for text, output and cluster data. Defaults to a temporary folder.
    #[arg(long)]
    dir: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Arguments::parse()).await {
        Ok(()) => {
            println!("DEMO PASSED");
            ExitCode::SUCCESS
        }
        Err(error) => {
            println!("DEMO FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: Arguments) -> Result<()> {
    let own = std::env::current_exe().context("find this program")?;
    let bin_dir = own.parent().context("this program's folder")?.to_owned();
    let temporary = tempfile::tempdir().context("make a folder")?;
    let dir = arguments.dir.unwrap_or_else(|| temporary.path().to_owned());
    Demo { dir, bin_dir }.run().await
}
