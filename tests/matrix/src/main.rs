//! Tests every operator in every setting: `make verify-all PARTS=matrix`.
//!
//! A [row](row::Row) has a small job for a public operator, and a reference implementation of its output. A
//! [column](setting::Setting) selects where the job runs and how it is interrupted. This program is both the runner and
//! the executable of each job.

mod events;
mod halt;
mod held_lines;
mod job;
mod matrix;
mod program;
mod reference;
mod report;
mod row;
mod rows;
mod setting;
mod slow_result;
mod stored;
mod valve;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

/// Runs every operator in every setting and reports wrong results.
#[derive(Parser)]
struct Arguments {
    /// Words that a combination must all match: parts of a row name, or column values such as `failure` or `p3`.
    filter: Vec<String>,
    /// Runs a sample that covers each row and each column value.
    #[arg(long)]
    sample: bool,
    /// Prints the methods that the rows cover, and exits.
    #[arg(long)]
    methods: bool,
    /// Records the snapshots of the stateful rows in a new archive instead.
    #[arg(long, value_name = "ARCHIVE")]
    record: Option<PathBuf>,
    /// Restores the snapshots of an archive instead.
    #[arg(long, value_name = "ARCHIVE", conflicts_with = "record")]
    restore: Option<PathBuf>,
}

fn main() -> Result<ExitCode> {
    if std::env::args().nth(1).is_some_and(|argument| argument == job::JOB) {
        job::run()?;
        return Ok(ExitCode::SUCCESS);
    }
    let arguments = Arguments::parse();
    if arguments.methods {
        rows::all().flat_map(|row| row.tries).for_each(|method| println!("{method}"));
        return Ok(ExitCode::SUCCESS);
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        tokio::select! {
            biased;
            ended = interrupted() => ended.and(Ok(ExitCode::FAILURE)),
            ended = run(&arguments) => ended,
        }
    })
}

async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let words: Vec<&str> = arguments.filter.iter().flat_map(|words| words.split_whitespace()).collect();
    if let Some(archive) = &arguments.record {
        stored::record(archive, &words).await?;
        Ok(ExitCode::SUCCESS)
    } else if let Some(archive) = &arguments.restore {
        stored::restore(archive, &words, arguments.sample).await
    } else {
        matrix::run(words, arguments.sample).await
    }
}

/// Waits for SIGINT or SIGTERM, so that the runner can stop its cluster before exiting.
async fn interrupted() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        ended = tokio::signal::ctrl_c() => Ok(ended?),
        _ = terminate.recv() => Ok(()),
    }
}
