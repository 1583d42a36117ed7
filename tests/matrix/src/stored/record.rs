//! Runs each stateful row on a cluster, and packs its snapshots.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::{join_all, try_join};
use tidemill_model::id::{CheckpointId, JobId};
use tidemill_storage::CheckpointStorage;
use tidemill_test_servers::{pace, poll};
use tidemill_tests::cluster::TestCluster;

use super::{
    CHECKPOINT, FIRING_CHECKPOINT, FIRING_SAVEPOINT, FIRING_SNAPSHOTS, LAYERED, RECORDED_PARALLELISM, SAVEPOINT,
    SNAPSHOTS, StoredJob, jobs_of, tar,
};
use crate::halt::{JUMP, MidInputAction};
use crate::job::RECORDING;
use crate::matrix::{AT_A_TIME, first_pause, start_cluster};
use crate::program::{LaunchOptions, Program};
use crate::rows;
use crate::slow_result::{DELAY_ENDS, DELAYED};

/// The versions of the index that a whole archive has: plain, with pages, spilled, with stored timers, and with layers.
const INDEX_VERSIONS: [(&str, u8); 6] =
    [(SAVEPOINT, 2), (CHECKPOINT, 2), (CHECKPOINT, 3), (CHECKPOINT, 5), (CHECKPOINT, 6), (LAYERED, 4)];

/// The version of the index in the midst of a firing.
const FIRING_VERSION: u8 = 7;

/// A firing pauses only for a checkpoint that has waited for a second.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(2);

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
        for snapshot in SNAPSHOTS.into_iter().chain(job.firing_snapshots()) {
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
    record_steps(cluster, stored).await?;
    if rows::RECORDED_WHILE_FIRING.contains(&stored.row.name) {
        for snapshot in FIRING_SNAPSHOTS {
            record_firing(cluster, stored, snapshot).await.context(snapshot)?;
        }
    }
    Ok(())
}

async fn record_steps(cluster: &TestCluster, stored: &StoredJob) -> Result<()> {
    let job = PausedJob::start(cluster, stored, MidInputAction::Steps).await?;
    let client = cluster.client();
    let taken = client.take_savepoint(job.id, &stored.folder.join(SAVEPOINT).to_string_lossy()).await?;
    // A requested checkpoint has a savepoint's form. The hand-over begins with an ordinary one.
    let checkpoint = taken.savepoint.checkpoint.0 + 1;
    job.hand_over(cluster).await?;
    let layered = client.get_job(job.id).await?.restored_checkpoint.context("the successor restored nothing")?;

    fs::rename(job.cancel(cluster).await?, stored.folder.join("checkpoints"))?;
    symlink(format!("checkpoints/{checkpoint}"), stored.folder.join(CHECKPOINT))?;
    Ok(symlink(format!("checkpoints/{}", layered.0), stored.folder.join(LAYERED))?)
}

async fn record_firing(cluster: &TestCluster, stored: &StoredJob, snapshot: &str) -> Result<()> {
    let job = PausedJob::start(cluster, stored, MidInputAction::Jump).await?;
    let client = cluster.client();
    fs::write(job.folder.join(JUMP), "")?;
    poll("a result is delayed", || async { job.folder.join(DELAYED).exists().then_some(()) }).await?;

    if snapshot == FIRING_SAVEPOINT {
        let folder = stored.folder.join(snapshot).to_string_lossy().into_owned();
        try_join(async { Ok(client.take_savepoint(job.id, &folder).await?) }, job.end_delay(cluster)).await?;
        job.cancel(cluster).await?;
    } else {
        let ((), checkpoint) = try_join(job.hand_over(cluster), job.end_delay(cluster)).await?;
        fs::rename(job.cancel(cluster).await?, stored.folder.join("firing-checkpoints"))?;
        symlink(format!("firing-checkpoints/{}", checkpoint.0), stored.folder.join(FIRING_CHECKPOINT))?;
    }
    let versions = index_versions(&stored.folder.join(snapshot)).await?;
    ensure!(versions.contains(&FIRING_VERSION), "the snapshot has interrupted no firing");
    Ok(())
}

/// A job whose sources wait at the midpoint, and which has completed its first checkpoint.
struct PausedJob {
    id: JobId,
    program: Program,
    folder: PathBuf,
}

impl PausedJob {
    async fn start(cluster: &TestCluster, stored: &StoredJob, middle: MidInputAction) -> Result<Self> {
        // The leader may still visit a job's folder after the job has ended.
        let folder = tempfile::tempdir_in(cluster.path(""))?.keep();
        let program = Program::start(&LaunchOptions {
            row: stored.row,
            setting: stored.setting,
            parallelism: RECORDED_PARALLELISM,
            folder: &folder,
            stage: RECORDING,
            middle,
            savepoint: None,
            coordinators: Some(&cluster.processes.addresses().join(",")),
        })?;
        let (id, _) = first_pause(&program, &folder).await?;
        cluster.until_job(id, "the first checkpoint completes", |details| details.latest_checkpoint.is_some()).await?;
        Ok(Self { id, program, folder })
    }

    async fn hand_over(&self, cluster: &TestCluster) -> Result<()> {
        let rescale = cluster.client().rescale(self.id, RECORDED_PARALLELISM + 1).await?;
        ensure!(rescale.cold_reason.is_none(), "the rescale was cold: {:?}", rescale.cold_reason);
        Ok(())
    }

    /// Lets the delayed results pass once a checkpoint waits for them. Returns that checkpoint.
    async fn end_delay(&self, cluster: &TestCluster) -> Result<CheckpointId> {
        let client = cluster.client();
        let pending = || async { Some(client.get_job(self.id).await.ok()?.checkpoints?.activity?.pending.first()?.id) };
        let checkpoint = poll("a checkpoint is pending", pending).await?;
        pace(CHECKPOINT_WAIT).await;
        fs::write(self.folder.join(DELAY_ENDS), "")?;
        Ok(checkpoint)
    }

    /// Returns the folder of the job's checkpoints.
    async fn cancel(self, cluster: &TestCluster) -> Result<PathBuf> {
        cluster.client().cancel_job(self.id).await?;
        self.program.end().await?;
        Ok(self.folder.join("checkpoints").join(self.id.to_string()))
    }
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
