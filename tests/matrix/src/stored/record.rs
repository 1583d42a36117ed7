//! Runs each stateful row on a cluster, and packs its snapshots.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use tidemill_storage::CheckpointStorage;
use tidemill_tests::cluster::TestCluster;

use super::{CHECKPOINT, LAYERED, RECORDED_PARALLELISM, SAVEPOINT, SNAPSHOTS, StoredJob, jobs_of, tar};
use crate::halt::MidInputAction;
use crate::job::RECORDING;
use crate::matrix::{AT_A_TIME, first_pause, start_cluster};
use crate::program::{LaunchOptions, Program};
use crate::rows;

/// The versions of the index that a whole archive has: plain, with pages, spilled, with stored timers, and with layers.
const INDEX_VERSIONS: [(&str, u8); 6] =
    [(SAVEPOINT, 2), (CHECKPOINT, 2), (CHECKPOINT, 3), (CHECKPOINT, 5), (CHECKPOINT, 6), (LAYERED, 4)];

/// Writes a new archive, and prints how many subtasks' snapshots have each version of the index.
pub(crate) async fn record(archive: &Path, words: &[&str]) -> Result<()> {
    ensure!(
        !archive.exists(),
        "cannot write {}: the file exists, and recorded snapshots never change",
        archive.display()
    );
    let unpacked = tempfile::tempdir()?;
    let jobs: Vec<StoredJob> = rows::recorded().flat_map(|row| jobs_of(row, words, unpacked.path())).collect();
    ensure!(!jobs.is_empty(), "no job has all of the words {words:?}");
    // One cluster would slow down as the ended jobs accumulate.
    for batch in jobs.chunks(AT_A_TIME) {
        let cluster = start_cluster().await?;
        let outcomes = join_all(batch.iter().map(|job| record_job(&cluster, job))).await;
        for (job, outcome) in batch.iter().zip(outcomes) {
            outcome.with_context(|| format!("cannot record {}", job.folder.display()))?;
        }
    }

    let mut versions = BTreeMap::<(&str, u8), u32>::new();
    for job in &jobs {
        for snapshot in SNAPSHOTS {
            for version in index_versions(&job.folder.join(snapshot)).await? {
                *versions.entry((snapshot, version)).or_default() += 1;
            }
        }
    }
    for ((snapshot, version), count) in &versions {
        println!("{snapshot}, index version {version}: {count} subtasks");
    }
    for wanted in INDEX_VERSIONS {
        ensure!(!words.is_empty() || versions.contains_key(&wanted), "no row leaves the index {wanted:?}; add one");
    }
    tar(&["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"], archive, unpacked.path())
}

async fn record_job(cluster: &TestCluster, stored: &StoredJob) -> Result<()> {
    // The leader may still visit a job's folder after the job has ended.
    let folder = tempfile::tempdir_in(cluster.path(""))?.keep();
    let program = Program::start(&LaunchOptions {
        row: stored.row,
        setting: stored.setting,
        parallelism: RECORDED_PARALLELISM,
        folder: &folder,
        stage: RECORDING,
        middle: MidInputAction::Steps,
        savepoint: None,
        coordinators: Some(&cluster.processes.addresses().join(",")),
    })?;
    let (job, _) = first_pause(&program, &folder).await?;
    let client = cluster.client();

    cluster.until_job(job, "the first checkpoint completes", |details| details.latest_checkpoint.is_some()).await?;
    let taken = client.take_savepoint(job, &stored.folder.join(SAVEPOINT).to_string_lossy()).await?;
    // A requested checkpoint has a savepoint's form. The hand-over begins with an ordinary one.
    let checkpoint = taken.savepoint.checkpoint.0 + 1;
    let rescale = client.rescale(job, RECORDED_PARALLELISM + 1).await?;
    ensure!(rescale.cold_reason.is_none(), "the rescale was cold: {:?}", rescale.cold_reason);
    let layered = client.get_job(job).await?.restored_checkpoint.context("the successor restored nothing")?;
    client.cancel_job(job).await?;
    program.end().await?;

    fs::rename(folder.join("checkpoints").join(job.to_string()), stored.folder.join("checkpoints"))?;
    symlink(format!("checkpoints/{checkpoint}"), stored.folder.join(CHECKPOINT))?;
    Ok(symlink(format!("checkpoints/{}", layered.0), stored.folder.join(LAYERED))?)
}

/// Returns the first byte of each subtask's index.
async fn index_versions(snapshot: &Path) -> Result<Vec<u8>> {
    let storage = CheckpointStorage::open_savepoint(&snapshot.canonicalize()?.to_string_lossy())?.folder();
    let mut versions = Vec::new();
    for vertex in storage.read_savepoint().await?.vertices {
        for index in vertex.subtasks.iter().filter_map(|subtask| subtask.0.first()) {
            versions.extend(storage.read(index).await?.first());
        }
    }
    Ok(versions)
}
