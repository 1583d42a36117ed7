//! Corrupts one byte in each file of the newest checkpoint. All task managers are killed first, so no newer checkpoint
//! is written.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use tidemill_model::id::{CheckpointId, JobId};
use tidemill_model::job::JobStatus;

use super::injector::Nemesis;
use super::kill::KillNemesis;
use crate::clock;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::sequence::record::names;

const TIMEOUT: Duration = Duration::from_secs(8);

/// Long enough for sinks to commit a checkpoint's output, but shorter than the checkpoint interval.
const PUBLISHED: Duration = Duration::from_millis(200);

pub(super) struct CheckpointDamageNemesis;

impl Nemesis for CheckpointDamageNemesis {
    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        // Strikes between two checkpoints, so that the damaged one has usually been committed.
        let before = newest(cluster).ok().map(|(_, id)| id);
        cluster.until("a further checkpoint is completed", |cluster| {
            Ok(newest(cluster).ok().filter(|(_, id)| Some(*id) > before))
        })?;
        clock::pause(PUBLISHED);
        let mut evidence = KillNemesis.start(cluster, targets)?;
        let (job, newest) = newest(cluster)?;
        let folder = cluster.checkpoints().join(job.to_string()).join(newest.to_string());
        let files = names(&folder)?;
        ensure!(!files.is_empty(), "damage checkpoint {newest} of job {job}: it has no file");
        for name in files {
            evidence.push(turn(&folder.join(&name)).with_context(|| format!("damage {newest}/{name}"))?);
        }
        Ok(evidence)
    }

    fn stop(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        KillNemesis.stop(cluster, targets)
    }
}

/// Returns the running job that has checkpoints, and its newest checkpoint.
fn newest(cluster: &Cluster) -> anyhow::Result<(JobId, CheckpointId)> {
    let client = cluster.client(TIMEOUT);
    let found = cluster.clients.run(async move {
        for job in client.list_jobs().await?.into_iter().filter(|job| !job.status.is_terminal()) {
            let details = client.get_job(job.id).await?;
            if let (Some(newest), true) = (details.latest_checkpoint, details.status != JobStatus::Created) {
                return anyhow::Ok(Some((job.id, newest)));
            }
        }
        Ok(None)
    })??;
    found.context("find a job with a checkpoint")
}

/// Inverts the middle byte of a file.
fn turn(path: &Path) -> anyhow::Result<String> {
    let mut content = fs::read(path)?;
    let middle = content.len() / 2;
    let byte = content.get_mut(middle).context("an empty file")?;
    *byte = !*byte;
    fs::write(path, content)?;
    Ok(format!("byte {middle} of {} was turned", path.display()))
}
