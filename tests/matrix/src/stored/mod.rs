//! Records the snapshots of each stateful row in an archive, and restores the archives of earlier releases.
//!
//! An archive has a folder `ROW/BACKEND-MEMORY` for each job. That holds the job's checkpoints in `checkpoints`, and
//! an entry for each of [`SNAPSHOTS`]. The job was a little past the middle of its input. Some folders also have the
//! [`FIRING_SNAPSHOTS`], each from a further job.

mod record;
mod restore;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::row::Row;
use crate::setting::{Backend, Deployment, ExecutionScenario, RunConfiguration};

pub(crate) use record::record;
pub(crate) use restore::restore;

/// A link to an ordinary checkpoint, which may share files with earlier ones.
const CHECKPOINT: &str = "checkpoint";
const SAVEPOINT: &str = "savepoint";
/// A link to the last checkpoint of a warm hand-over: a base, and layers of changes.
const LAYERED: &str = "layered";
const SNAPSHOTS: [&str; 3] = [CHECKPOINT, SAVEPOINT, LAYERED];

/// Snapshots from the midst of a firing. The checkpoint is a link into `firing-checkpoints`.
const FIRING_CHECKPOINT: &str = "firing-checkpoint";
const FIRING_SAVEPOINT: &str = "firing-savepoint";
const FIRING_SNAPSHOTS: [&str; 2] = [FIRING_CHECKPOINT, FIRING_SAVEPOINT];

const RECORDED_PARALLELISM: u32 = 2;

/// The jobs of a row, by the names of their folders.
const SETTINGS: [(&str, RunConfiguration); 4] = [
    ("heap-resident", setting(Backend::Heap, false)),
    ("heap-spilled", setting(Backend::Heap, true)),
    ("rocksdb-resident", setting(Backend::RocksDb, false)),
    ("rocksdb-spilled", setting(Backend::RocksDb, true)),
];

const fn setting(backend: Backend, spills: bool) -> RunConfiguration {
    RunConfiguration {
        place: Deployment::Embedded,
        course: ExecutionScenario::Savepoint,
        backend,
        spills,
        parallelism: RECORDED_PARALLELISM,
    }
}

/// A row in one setting, with its folder in an unpacked archive.
#[derive(Clone)]
struct StoredJob {
    row: &'static Row,
    setting: RunConfiguration,
    folder: PathBuf,
}

impl StoredJob {
    fn firing_snapshots(&self) -> Vec<&'static str> {
        FIRING_SNAPSHOTS.into_iter().filter(|snapshot| self.folder.join(snapshot).exists()).collect()
    }
}

/// Returns the row's jobs whose names have all `words`.
fn jobs_of(row: &'static Row, words: &[&str], unpacked: &Path) -> Vec<StoredJob> {
    let mut jobs = Vec::new();
    for (setting_name, setting) in SETTINGS {
        let name = format!("{}/{setting_name}", row.name);
        if words.iter().all(|word| name.contains(word)) {
            jobs.push(StoredJob { row, setting, folder: unpacked.join(name) });
        }
    }
    jobs
}

fn tar(options: &[&str], archive: &Path, folder: &Path) -> Result<()> {
    let mut command = Command::new("tar");
    command.args(options).args(["--xz", "--file"]).arg(archive).arg("--directory").arg(folder).arg(".");
    ensure!(command.status().context("cannot start tar")?.success(), "{command:?} failed");
    Ok(())
}
