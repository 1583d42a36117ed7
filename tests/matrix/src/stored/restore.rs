//! Starts this build's jobs from the snapshots of an archive, and compares their output with the reference.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, stream};

use super::{RECORDED_PARALLELISM, SNAPSHOTS, StoredJob, jobs_of, tar};
use crate::halt::{MidInputAction, RESTORED};
use crate::job::RESTORING;
use crate::matrix::{AT_A_TIME, check_output};
use crate::program::{LaunchOptions, Program};
use crate::report::Report;
use crate::rows;

/// With the recorded parallelism, a subtask adopts whole files. With the other, it picks its key groups from them.
const PARALLELISMS: [u32; 2] = [RECORDED_PARALLELISM, RECORDED_PARALLELISM + 1];

/// Restores each snapshot with both parallelisms. A `sample` has one restore for each job, and one from a firing.
pub(crate) async fn restore(archive: &Path, words: &[&str], sample: bool) -> Result<ExitCode> {
    let unpacked = tempfile::tempdir()?;
    tar(&["--extract"], archive, unpacked.path())?;
    for entry in fs::read_dir(&unpacked)? {
        let name = entry?.file_name();
        rows::row(&name.to_string_lossy()).with_context(|| format!("cannot restore {name:?}: no row has that name"))?;
    }

    let mut cases = Vec::new();
    for (row_number, row) in rows::all().enumerate() {
        let jobs = jobs_of(row, words, unpacked.path()).into_iter().filter(|job| job.folder.exists());
        for (turn, mut job) in (row_number..).zip(jobs) {
            for snapshots in [SNAPSHOTS.to_vec(), job.firing_snapshots()] {
                let mut restores = Vec::new();
                for snapshot in snapshots {
                    for parallelism in PARALLELISMS {
                        job.setting.parallelism = parallelism;
                        restores.push((job.clone(), snapshot));
                    }
                }
                if sample && !restores.is_empty() {
                    restores = vec![restores.swap_remove(turn % restores.len())];
                }
                cases.extend(restores);
            }
        }
    }
    ensure!(!cases.is_empty(), "no job of {} has all of the words {words:?}", archive.display());

    let mut report = Report::new(&cases.iter().map(|(job, _)| (job.row, job.setting)).collect::<Vec<_>>());
    let restores = cases.iter().map(async |(job, snapshot)| (job, restore_job(job, snapshot).await.context(*snapshot)));
    let mut ended = stream::iter(restores).buffer_unordered(AT_A_TIME);
    while let Some((job, outcome)) = ended.next().await {
        report.add(job.row, job.setting, outcome);
    }
    Ok(report.end())
}

async fn restore_job(job: &StoredJob, snapshot: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let program = Program::start(&LaunchOptions {
        row: job.row,
        setting: job.setting,
        parallelism: job.setting.parallelism,
        folder: folder.path(),
        stage: RESTORING,
        middle: MidInputAction::Nothing,
        savepoint: Some(&job.folder.join(snapshot).canonicalize()?.to_string_lossy()),
        coordinators: None,
    })?;
    program.end_well().await?;
    ensure!(folder.path().join(RESTORED).exists(), "the job began anew");
    check_output(folder.path(), job.row, job.setting)
}
