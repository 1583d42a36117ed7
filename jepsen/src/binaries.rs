//! The binaries of the cluster under test.

use std::path::{Path, PathBuf};

use anyhow::Context;
use tidemill_model::mutant::Mutant;

use crate::shim::LIBRARY;

/// The folder of the installed library and job, from that of the programs.
const INSTALLED: &str = "../lib/tidemill";
const JOB: &str = "tidemill-jepsen-job";

#[derive(Debug, Clone)]
pub struct Binaries {
    pub coordinator: PathBuf,
    pub task_manager: PathBuf,
    /// The program whose jobs run.
    pub job: PathBuf,
    /// Path of the command line, which only secured clusters and watched faults need.
    pub command_line: PathBuf,
    /// Path of the preloaded library, which may not exist.
    pub library: PathBuf,
    /// Bug to inject into binaries built with the feature `mutants`; `None`: no bug.
    pub mutant: Option<Mutant>,
}

impl Binaries {
    /// Finds the binaries in `$TIDEMILL_BIN_DIR`, or by default next to this executable.
    pub fn find() -> anyhow::Result<Self> {
        Self::with_job(None)
    }

    /// Finds one of Tidemill's programs.
    pub(crate) fn installed(name: &str) -> anyhow::Result<PathBuf> {
        let path = folder()?.join(name);
        let found = path.canonicalize();
        found.with_context(|| {
            format!("find {}: install or build it, or name its folder by TIDEMILL_BIN_DIR", path.display())
        })
    }

    /// Finds the servers as [`find`](Self::find) does, for a user's program. `None` means `tidemill-jepsen-job`.
    pub fn with_job(job: Option<PathBuf>) -> anyhow::Result<Self> {
        let folder = folder()?;
        let coordinator = Self::installed("tidemill-coordinator")?;
        let task_manager = Self::installed("tidemill-taskmanager")?;
        Ok(Self {
            coordinator,
            task_manager,
            job: match job {
                Some(job) => job,
                None => Self::installed(&format!("{INSTALLED}/{JOB}")).or_else(|_| Self::installed(JOB))?,
            },
            command_line: folder.join("tidemill"),
            library: Some(folder.join(LIBRARY))
                .filter(|built| built.exists())
                .unwrap_or_else(|| folder.join(INSTALLED).join(LIBRARY)),
            mutant: None,
        })
    }
}

fn folder() -> anyhow::Result<PathBuf> {
    Ok(match std::env::var_os("TIDEMILL_BIN_DIR") {
        Some(folder) => PathBuf::from(folder),
        None => {
            std::env::current_exe().context("find own executable")?.parent().map(Path::to_owned).unwrap_or_default()
        }
    })
}
