//! Samples the committed output and the checkpoints of a running sequence job.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tidemill::job_client::{JobClient, JobDetails};
use tidemill_model::id::{CheckpointId, JobId};
use tokio::task::JoinHandle;

use super::record::{CheckpointSample, FileSample, OutputSample, names};
use super::storage::CheckpointStorage;
use super::{COUNTS, NUMBERS};
use crate::clock;
use crate::cluster::Cluster;

pub(super) const PACE: Duration = Duration::from_millis(250);
/// Pause between listings of a bucket, which cost the S3 server much processor time.
const BUCKET_PACE: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct SequenceSamples {
    pub(super) output: Vec<OutputSample>,
    pub(super) checkpoints: Vec<CheckpointSample>,
    /// Metadata and content hash of each file in the last output sample.
    known: BTreeMap<String, (FileMetadata, FileSample)>,
}

/// Metadata that reveals a change without a read: length, modification time and inode.
type FileMetadata = (u64, i64, u64);

/// Sampling mode. `Thorough` also rereads files whose metadata is unchanged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SamplingMode {
    Quick,
    Thorough,
}

/// Background tasks that take samples until `end` is called.
pub(super) struct SamplerTasks {
    looks: Arc<Mutex<SequenceSamples>>,
    folder: PathBuf,
    tasks: Vec<JoinHandle<()>>,
}

impl SamplerTasks {
    /// Watches the output below a folder.
    pub(super) fn start(cluster: &Cluster, folder: &Path, pace: Duration) -> Self {
        let looks: Arc<Mutex<SequenceSamples>> = Arc::default();
        let seen = looks.clone();
        let watched = folder.to_owned();
        let task = cluster.clients.spawn(async move {
            loop {
                look_at_output(&watched, &seen, SamplingMode::Quick);
                tokio::time::sleep(pace).await;
            }
        });
        Self { looks, folder: folder.to_owned(), tasks: vec![task] }
    }

    /// Watches a job's checkpoints, too.
    pub(super) fn job(&mut self, cluster: &Cluster, job: JobId, storage: CheckpointStorage) {
        let client = cluster.client(Duration::ZERO);
        let looks = self.looks.clone();
        let pace = if storage == CheckpointStorage::Bucket { BUCKET_PACE } else { PACE };
        self.tasks.push(cluster.clients.spawn(async move {
            loop {
                if let Some(look) = look_at_checkpoints(&client, job, &storage).await {
                    looks.lock().unwrap_or_else(PoisonError::into_inner).checkpoints.push(look);
                }
                tokio::time::sleep(pace).await;
            }
        }));
    }

    /// Stops the tasks, samples the output once more, and returns all samples.
    pub(super) fn end(self) -> SequenceSamples {
        self.tasks.iter().for_each(JoinHandle::abort);
        look_at_output(&self.folder, &self.looks, SamplingMode::Thorough);
        let mut looks = self.looks.lock().unwrap_or_else(PoisonError::into_inner);
        looks.checkpoints.sort_by_key(|look| look.to);
        std::mem::take(&mut *looks)
    }
}

fn look_at_output(folder: &Path, looks: &Mutex<SequenceSamples>, look: SamplingMode) {
    let mut looks = looks.lock().unwrap_or_else(PoisonError::into_inner);
    let mut found = BTreeMap::new();
    for sink in [NUMBERS, COUNTS] {
        // A folder that does not exist yet counts as empty.
        for name in names(&folder.join(sink)).unwrap_or_default().into_iter().filter(|name| !name.starts_with('.')) {
            let path = folder.join(sink).join(&name);
            let Ok(metadata) = fs::metadata(&path) else { continue };
            let outside = (metadata.len(), metadata.mtime_nsec().wrapping_add(metadata.mtime()), metadata.ino());
            let name = format!("{sink}/{name}");
            let known = looks.known.get(&name).filter(|known| look == SamplingMode::Quick && known.0 == outside);
            match known.map_or_else(|| read(&path), |known| Some(known.1)) {
                Some(file) => drop(found.insert(name, (outside, file))),
                None => continue,
            }
        }
    }
    let gone = looks.known.keys().filter(|name| !found.contains_key(*name)).map(|name| (name.clone(), None));
    let new = found.iter().filter(|(name, (_, file))| looks.known.get(*name).is_none_or(|known| known.1 != *file));
    let changed: BTreeMap<_, _> = gone.chain(new.map(|(name, (_, file))| (name.clone(), Some(*file)))).collect();
    if !changed.is_empty() {
        looks.output.push(OutputSample { at: clock::now(), changed });
    }
    looks.known = found;
}

fn read(path: &Path) -> Option<FileSample> {
    let content = fs::read(path).ok()?;
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    Some(FileSample { bytes: u64::try_from(content.len()).unwrap_or(u64::MAX), hash: hasher.finish() })
}

async fn look_at_checkpoints(client: &JobClient, job: JobId, storage: &CheckpointStorage) -> Option<CheckpointSample> {
    let from = clock::now();
    let before = client.get_job(job).await.ok()?;
    let files = storage.files(job).await;
    let after = client.get_job(job).await.ok()?;
    if after.status.is_terminal() {
        // The checkpoints of an ended job are deleted or handed over to the user.
        return None;
    }
    let files = files.filter(|_| retained(&before) == retained(&after));
    Some(CheckpointSample {
        job,
        from,
        to: clock::now(),
        latest: after.latest_checkpoint,
        retained: retained(&after),
        files,
    })
}

fn retained(details: &JobDetails) -> Vec<CheckpointId> {
    let overview = details.checkpoints.as_ref();
    overview.map(|overview| overview.retained.iter().map(|kept| kept.id).collect()).unwrap_or_default()
}
