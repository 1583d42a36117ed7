//! Stores a changed job's spec and executable in its checkpoint folder, so that an older backup can resume the job.
//!
//! Any job can write to that storage. A secured cluster therefore seals the spec, which names the executable by its hash.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use tidemill_model::id::{BlobId, JobId};
use tidemill_model::job::JobSpec;
use tidemill_model::savepoint::PROGRAM_PREFIX;
use tidemill_model::security::EncryptedBytes;
use tidemill_model::status::ReshapeKind;
use tidemill_security::ClusterKey;
use tidemill_storage::{CheckpointStorage, JobStorage, RetryBudget};
use tokio::time::sleep;

use super::blob_store::BlobStore;
use crate::engine::replicated::JobState;
use crate::runtime::codec;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};

/// Shorter than a successor's start, so its spec is stored before its first checkpoint.
const PAUSE: Duration = Duration::from_millis(50);

const RETRY: Duration = Duration::from_secs(5);

const PIECE_BYTES: u64 = 8 << 20;

const SEAL_PURPOSE: &str = "job spec";

fn spec_file(digest: [u8; 32]) -> String {
    format!("{PROGRAM_PREFIX}{}.spec", BlobId(digest))
}

fn executable_file(artifact: BlobId) -> String {
    format!("{PROGRAM_PREFIX}{artifact}")
}

pub(crate) async fn store_changed_programs(node: Arc<Node>, replica: Replica) {
    let mut applied = replica.log.state().applied_index();
    // Each reshape's number and phase at the last start of a copy. A job has one copy at a time.
    let mut stored = BTreeMap::new();
    let mut busy = BTreeSet::new();
    let mut copies = FuturesUnordered::new();
    let mut leader = replica.leader.clone();
    loop {
        let change = async {
            sleep(PAUSE).await;
            drop(leader.wait_for(Option::is_some).await);
            applied.changed().await
        };
        tokio::select! {
            _ = change => {}
            Some((job, is_stored)) = copies.next() => {
                busy.remove(&job);
                stored.retain(|other, _| is_stored || *other != job);
            }
        }
        replica.log.state().read(|state| {
            stored.retain(|job, _| state.jobs.contains_key(job));
            for job in state.jobs.values().filter(|job| job.goes_on().is_some() && replica.log.leads()) {
                let Some(step) = job.reshaping.history.back().map(|last| (last.number, last.phase)) else { continue };
                if stored.get(&job.spec.id) != Some(&step) && busy.insert(job.spec.id) {
                    stored.insert(job.spec.id, step);
                    copies.push(store_or_wait(&node, &replica, job.clone()));
                }
            }
        });
    }
}

async fn store_or_wait(node: &Node, replica: &Replica, job: JobState) -> (JobId, bool) {
    let outcome = store(node, replica, &job).await;
    if let Err(error) = &outcome {
        tracing::warn!(job_id = %job.spec.id, "cannot store the job's program beside its checkpoints: {error}; retrying");
        sleep(RETRY).await;
    }
    (job.spec.id, outcome.is_ok())
}

async fn store(node: &Node, replica: &Replica, job: &JobState) -> anyhow::Result<()> {
    let Some(settings) = &job.spec.settings.checkpointing else { return Ok(()) };
    let folder = CheckpointStorage::at(&settings.directory, RetryBudget::Long)?.job(job.spec.id);
    anyhow::ensure!(folder.owner().await? == Some(replica.cluster), "{} is not this cluster's folder", folder.url());
    let files = folder.list().await?.into_iter().map(|(path, _)| path);
    let mut surplus: BTreeSet<String> = files.filter(|path| path.starts_with(PROGRAM_PREFIX)).collect();
    let specs: BTreeMap<[u8; 32], &JobSpec> = job
        .reshaping
        .earlier_specs()
        .chain([&job.spec])
        .filter_map(|spec| Some((spec.program_digest()?, spec)))
        .collect();
    for (digest, spec) in specs {
        surplus.remove(&spec_file(digest));
        let plain = codec::encode(spec);
        let sealed = node.keys().keyring().map(|keyring| keyring.cluster_key.seal(SEAL_PURPOSE, &plain).0);
        folder.write_whole(&spec_file(digest), sealed.unwrap_or(plain).into()).await?;
    }
    // Every backup that knows the job has its first executable.
    let artifacts: BTreeSet<BlobId> = job.artifacts().collect();
    let is_upgraded = artifacts.len() > 1 && job.reshaping.history.iter().any(|it| it.kind == ReshapeKind::Upgrade);
    for artifact in artifacts {
        if !surplus.remove(&executable_file(artifact)) && is_upgraded {
            let mut chunks = pin!(node.blob_chunks(replica, artifact).await?);
            let mut file = folder.create(&executable_file(artifact)).await?;
            while let Some(chunk) = chunks.try_next().await? {
                file.write(chunk.data).await?;
            }
            file.finish().await?;
        }
    }
    Ok(folder.delete(&Vec::from_iter(surplus)).await?)
}

/// A changed job's program, as a restore finds it.
pub(crate) struct FoundProgram {
    pub(crate) spec: JobSpec,
    /// `None` if the folder has no executable, as after a rescale.
    pub(crate) executable: Option<FoundExecutable>,
}

pub(crate) struct FoundExecutable {
    pub(crate) artifact: BlobId,
    pub(crate) size_bytes: u64,
    folder: JobStorage,
}

impl FoundProgram {
    /// Reads the program that a checkpoint names. `key` is `None` for an unsecured cluster.
    pub(crate) async fn read(
        folder: JobStorage,
        job: JobId,
        digest: [u8; 32],
        key: Option<&ClusterKey>,
    ) -> anyhow::Result<Self> {
        let mut bytes = folder.read_whole(&spec_file(digest)).await?.to_vec();
        if let Some(key) = key {
            bytes = key.open(SEAL_PURPOSE, &EncryptedBytes(bytes))?;
        }
        let spec: JobSpec = codec::decode("the job's program", &bytes)?;
        let artifact = spec.artifact().filter(|_| spec.id == job).context("the stored program is another job's")?;
        let size = folder.size(&executable_file(artifact)).await?;
        Ok(Self { spec, executable: size.map(|size_bytes| FoundExecutable { artifact, size_bytes, folder }) })
    }
}

impl FoundExecutable {
    /// Copies the executable into a blob store, which verifies its hash.
    pub(crate) async fn copy_to(&self, blobs: &BlobStore) -> anyhow::Result<()> {
        let mut writer = blobs.begin(self.artifact).await?;
        for piece in 0..self.size_bytes.div_ceil(PIECE_BYTES) {
            let range = piece * PIECE_BYTES..self.size_bytes.min((piece + 1) * PIECE_BYTES);
            writer.write(self.folder.read_range(&executable_file(self.artifact), range).await?).await?;
        }
        writer.finish().await?;
        Ok(())
    }
}
