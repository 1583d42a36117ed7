//! The benchmark of a large cluster: three real coordinators with default settings, and simulated task managers.

#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

mod faults;
mod fleet;
mod quiet;
mod report;
mod scripts;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, Programs};
use tidemill_demo::machines;

use self::fleet::Fleet;
use self::report::SizeFigures;
use crate::simulated::Loss;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// A tenth of the machines and jobs.
    Small,
    Large,
    /// Real task managers run SQL jobs through the leader's death.
    Sql,
}

/// Measures the control plane at two sizes, and says which goals it meets.
#[derive(Debug, Clone, clap::Parser)]
pub struct ScaleBench {
    /// Folder for the clusters' data.
    #[arg(long)]
    dir: PathBuf,
    /// The folder of the built binaries.
    #[arg(long)]
    bin_dir: PathBuf,
    #[arg(long, value_enum, value_delimiter = ',', default_value = "small,large,sql")]
    parts: Vec<Part>,
    /// The simulated task managers of the large cluster. It has four jobs of parallelism 4 for each.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(30..))]
    machines: u32,
    /// The slots of each. With fewer than 25, low jobs must give way after the loss of a zone.
    #[arg(long, default_value_t = 26, value_parser = clap::value_parser!(u32).range(19..))]
    slots: u32,
    /// The length of the quiet time.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// How the leader's zone is lost.
    #[arg(long, value_enum, default_value = "freeze")]
    loss: Loss,
    /// Names no zones, so that each task manager is a zone of its own. A third of them is lost all the same.
    #[arg(long)]
    without_zones: bool,
    /// The number of real SQL jobs.
    #[arg(long, default_value_t = 300)]
    scripts: u32,
    /// `key=value` options for all servers.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl ScaleBench {
    /// Runs the parts, and prints their figures. Fails if a job is harmed, but not if a figure misses its goal.
    pub async fn run(&self) -> Result<()> {
        raise_file_limit()?;
        let mut sizes = Vec::new();
        for (part, machines) in [(Part::Small, self.machines / 10), (Part::Large, self.machines)] {
            if self.parts.contains(&part) {
                sizes.push(self.measure(machines).await.with_context(|| format!("measure {machines} machines"))?);
            }
        }
        report::print(&sizes);
        if self.parts.contains(&Part::Sql) {
            scripts::survive_leader(self).await.context("run real SQL jobs")?;
        }
        Ok(())
    }

    async fn measure(&self, machines: u32) -> Result<SizeFigures> {
        let mut fleet = Fleet::start(self, machines).await?;
        let quiet = quiet::measure(&fleet, Duration::from_secs(self.seconds)).await?;
        let wide_checkpoint = fleet.checkpoint_wide_job().await?;
        let adoption = faults::kill_leader(&mut fleet).await?;
        let zone_loss = faults::lose_zone(&mut fleet, self.loss).await?;
        Ok(SizeFigures { machines, jobs: fleet.jobs.len(), quiet, wide_checkpoint, adoption, zone_loss })
    }

    /// Starts three coordinators in an empty folder, each in a zone of its own.
    async fn cluster(&self, name: &str, task_managers: u32, slots: u32) -> Result<LocalCluster> {
        let dir = self.dir.join(name);
        if dir.exists() {
            std::fs::remove_dir_all(&dir).with_context(|| format!("empty {}", dir.display()))?;
        }
        let programs = Programs {
            coordinator: self.bin_dir.join("tidemill-coordinator"),
            task_manager: self.bin_dir.join("tidemill-taskmanager"),
        };
        machines::start(LocalClusterSpec {
            dir,
            coordinators: None,
            task_managers: Some(task_managers),
            slots: Some(slots),
            settings: self.settings.clone(),
            programs,
            kill_on_drop: true,
        })
        .await
    }
}

/// Each simulated task manager has five sockets.
fn raise_file_limit() -> Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).context("raise the limit of open files")
}
