//! Tests every operator in every setting: `make matrix`.
//!
//! A [row](row::Row) has a small job for a public operator, and a reference implementation of its output. A
//! [column](setting::Setting) selects where the job runs and how it is interrupted. This program is both the runner and
//! the executable of each job.

mod events;
mod halt;
mod job;
mod matrix;
mod program;
mod reference;
mod report;
mod row;
mod rows;
mod setting;
mod valve;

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
    let words = arguments.filter.iter().flat_map(|words| words.split_whitespace()).collect();
    tokio::runtime::Runtime::new()?.block_on(async {
        tokio::select! {
            biased;
            ended = interrupted() => ended.and(Ok(ExitCode::FAILURE)),
            ended = matrix::run(words, arguments.sample) => ended,
        }
    })
}

/// Waits for SIGINT or SIGTERM, so that the runner can stop its cluster before exiting.
async fn interrupted() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        ended = tokio::signal::ctrl_c() => Ok(ended?),
        _ = terminate.recv() => Ok(()),
    }
}
