//! Runs one short job after another, in batch and in streaming mode, and checks each output.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use tidemill_benchmarks::submitter::Submitter;
use tidemill_tests::cluster::{expected_sums, sorted_lines};

const RECORDS: u64 = 2_000;
const RATE: u64 = 200;

/// Each new executable is one more blob that the servers must delete in time.
const JOBS_PER_EXECUTABLE: u32 = 30;

/// Returns the number of jobs, unless one failed.
pub(crate) fn run(submitter: &Submitter, program: &Path, is_over: &AtomicBool) -> Result<u32> {
    let copy = submitter.dir.join("short-job");
    fs::copy(program, &copy)?;
    let mut jobs: u32 = 0;
    let mut failures = 0;
    while !is_over.load(Ordering::Relaxed) && failures < 10 {
        if jobs.is_multiple_of(JOBS_PER_EXECUTABLE) {
            // In a child process, because a descriptor that a starting server inherits would make the file busy.
            ensure!(std::process::Command::new("truncate").args(["-s", "+1"]).arg(&copy).status()?.success());
        }
        jobs += 1;
        if let Err(error) = run_one(submitter, &copy, jobs) {
            println!("short job {jobs} failed: {error:#}");
            failures += 1;
        }
    }
    ensure!(failures == 0, "{failures} of {jobs} short jobs failed");
    Ok(jobs)
}

fn run_one(submitter: &Submitter, program: &Path, number: u32) -> Result<()> {
    // The job `numbers` appends 16 numbers from a collection.
    let (job, mode, mut expected) = if number.is_multiple_of(2) {
        ("numbers", "streaming", (0..RECORDS + 16).map(|record| record.to_string()).collect())
    } else {
        ("sequence", "batch", expected_sums(RECORDS))
    };
    expected.sort();
    submitter.run(program, &format!("{job} {RECORDS} {RATE} short-{number} -p 2 -Dexecution.runtime-mode={mode}"))?;
    let output = submitter.dir.join(format!("short-{number}"));
    ensure!(sorted_lines(&output)? == expected, "{} has the wrong output", output.display());
    Ok(fs::remove_dir_all(output)?)
}
