//! The control plane benchmark: leader failover time, submission rate, and takeover of a thousand jobs.

mod etcd;
mod events;
mod failover;
pub mod figures;
mod idle;
pub(crate) mod jobs;
mod requests;
mod soak;
mod submissions;
mod takeover;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, Programs};

/// A part of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum BenchScenario {
    /// A leader is killed while a job runs.
    Failover,
    /// Submissions are compared with puts to etcd.
    Submissions,
    /// A cached program is submitted through the client library, and by `tidemill run`.
    Requests,
    /// A leader with a thousand running jobs is killed.
    Takeover,
    /// Leader changes are counted while executors saturate all cores.
    Soak,
    /// The processor time of a cluster without jobs is summed.
    Idle,
}

/// Settings of a benchmark run.
#[derive(Debug, Clone)]
pub struct ControlPlaneBench {
    /// Folder for cluster data, on the disk to measure.
    pub dir: PathBuf,
    /// The folder of the built binaries.
    pub bin_dir: PathBuf,
    /// Number of samples per figure.
    pub repetitions: usize,
    pub parts: Vec<BenchScenario>,
    /// `key=value` options for all servers.
    pub settings: Vec<String>,
    /// Number of jobs in the takeover part.
    pub jobs: u32,
    /// Duration of the soak part.
    pub seconds: u64,
    /// Whether the servers use TLS among themselves.
    pub tls: bool,
}

impl ControlPlaneBench {
    /// Runs the selected parts, prints their results and returns a one-line summary.
    pub async fn run(&self) -> Result<String> {
        std::fs::create_dir_all(&self.dir).with_context(|| format!("make {}", self.dir.display()))?;
        let mut summary = Vec::new();
        for part in &self.parts {
            summary.push(match part {
                BenchScenario::Failover => failover::measure(self).await.context("kill leaders under a running job")?,
                BenchScenario::Submissions => submissions::measure(self).await.context("submit jobs")?,
                BenchScenario::Requests => requests::measure(self).await.context("request jobs")?,
                BenchScenario::Idle => idle::measure(self).await.context("watch an idle cluster")?,
                BenchScenario::Soak => soak::measure(self).await.context("count elections under load")?,
                BenchScenario::Takeover => takeover::measure(self).await.context("take over many jobs")?,
            });
        }
        Ok(summary.join("; "))
    }

    /// Starts a new cluster of three coordinators.
    async fn cluster(&self, name: &str, task_managers: u32, more: &[String]) -> Result<LocalCluster> {
        let dir = self.fresh(name)?;
        let programs = Programs {
            coordinator: self.bin_dir.join("tidemill-coordinator"),
            task_manager: self.bin_dir.join("tidemill-taskmanager"),
        };
        let settings = self.settings.iter().chain(more).cloned().collect();
        let coordinators = Some(3);
        let task_managers = Some(task_managers);
        let slots = Some(2);
        let spec = LocalClusterSpec { dir, coordinators, task_managers, slots, settings, programs, kill_on_drop: true };
        Ok(LocalCluster::start(if self.tls { spec.with_tls()? } else { spec }).await?)
    }

    /// Creates an empty folder, deleting previous contents.
    fn fresh(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.join(name);
        remove(&dir)?;
        std::fs::create_dir_all(&dir)?;
        Ok(dir)
    }
}

fn remove(dir: &Path) -> Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("remove {}", dir.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
