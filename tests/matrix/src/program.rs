//! Starts and observes a job's process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use tidemill_model::id::JobId;
use tidemill_test_servers::poll;

use crate::halt::MidInputAction;
use crate::job::{JOB, RECORDING, RESTORING};
use crate::row::Row;
use crate::setting::{Backend, RunConfiguration};

/// Settings for frequent checkpoints and many immediate restarts.
const CHECKPOINTS: [&str; 5] = [
    "execution.checkpointing.interval=10 ms",
    "execution.checkpointing.tolerable-failed-checkpoints=1000",
    "restart-strategy.type=fixed-delay",
    "restart-strategy.fixed-delay.attempts=100",
    "restart-strategy.fixed-delay.delay=1 ms",
];

/// Settings under which a job takes checkpoints only at its start, its end and on request, and retains them all.
const RARE_CHECKPOINTS: [&str; 4] = [
    "execution.checkpointing.interval=1 h",
    "execution.checkpointing.num-retained=1000",
    "execution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION",
    "restart-strategy.type=none",
];

/// Settings under which windows spill, and RocksDB stores timers.
const LEAST_MEMORY: [&str; 2] = ["state.memory.fixed-per-slot=1 b", "state.backend.rocksdb.memory.fixed-per-slot=1 mb"];

/// Subfolder used as `TMPDIR`, which must be empty after the process exits.
const TEMPORARY: &str = "temporary";

pub(crate) struct LaunchOptions<'a> {
    pub(crate) row: &'a Row,
    pub(crate) setting: RunConfiguration,
    pub(crate) parallelism: u32,
    /// Folder for all files of the row's jobs.
    pub(crate) folder: &'a Path,
    /// Name that distinguishes the jobs before and after a savepoint.
    pub(crate) stage: &'a str,
    pub(crate) middle: MidInputAction,
    /// Savepoint to restore; `None`: start without state.
    pub(crate) savepoint: Option<&'a str>,
    /// Coordinator addresses; `None`: run embedded.
    pub(crate) coordinators: Option<&'a str>,
}

impl LaunchOptions<'_> {
    fn arguments(&self) -> Vec<String> {
        let folder = self.folder.display().to_string();
        let mut arguments = [JOB, self.row.name, &folder, self.stage, self.middle.name()].map(str::to_owned).to_vec();
        arguments.extend(["-p".to_owned(), self.parallelism.to_string()]);
        if let Some(coordinators) = self.coordinators {
            arguments.extend(["--coordinators", coordinators].map(str::to_owned));
        }
        let mut settings =
            vec![format!("execution.runtime-mode={}", if self.setting.is_streaming() { "streaming" } else { "batch" })];
        settings.push(match self.setting.backend {
            Backend::Heap => "state.backend.type=heap".to_owned(),
            Backend::RocksDb => "state.backend.type=rocksdb".to_owned(),
        });
        if self.setting.spills {
            settings.extend(LEAST_MEMORY.map(str::to_owned));
            // Lists of events move from the heap to RocksDB only with this. The other runs keep their originals.
            let moves = self.setting.is_streaming() && self.setting.backend == Backend::Heap;
            settings.push(format!("state.reset-skipped-fields={moves}"));
        }
        if self.middle == MidInputAction::Nothing && self.savepoint.is_none() {
            settings.push("restart-strategy.type=none".to_owned());
        } else {
            let checkpoints: &[&str] =
                if [RECORDING, RESTORING].contains(&self.stage) { &RARE_CHECKPOINTS } else { &CHECKPOINTS };
            settings.extend(checkpoints.iter().map(ToString::to_string));
            settings.push(format!("execution.checkpointing.dir=file://{folder}/checkpoints"));
        }
        settings.extend(self.savepoint.map(|path| format!("execution.state-recovery.path={path}")));
        arguments.extend(settings.into_iter().flat_map(|setting| ["-D".to_owned(), setting]));
        arguments
    }
}

/// The process of an embedded job or of a client. Killed on drop.
pub(crate) struct Program {
    child: Mutex<Child>,
    errors: PathBuf,
    temporary: PathBuf,
}

impl Program {
    pub(crate) fn start(start: &LaunchOptions<'_>) -> Result<Self> {
        let errors = start.folder.join(format!("errors-{}", start.stage));
        let temporary = start.folder.join(TEMPORARY);
        fs::create_dir_all(&temporary)?;
        let child = Command::new(std::env::current_exe()?)
            .args(start.arguments())
            .env("RUST_BACKTRACE", "0")
            .env("TMPDIR", &temporary)
            .stdin(Stdio::null())
            .stdout(File::create(start.folder.join(format!("printed-{}", start.stage)))?)
            .stderr(File::create(&errors)?)
            .spawn()
            .context("start the job's program")?;
        Ok(Self { child: Mutex::new(child), errors, temporary })
    }

    fn errors(&self) -> String {
        fs::read_to_string(&self.errors).unwrap_or_default()
    }

    /// Returns the job id; `None` unless a cluster has accepted the job.
    pub(crate) fn job(&self) -> Option<JobId> {
        let errors = self.errors();
        let line = errors.lines().find(|line| line.contains("has been submitted"))?;
        line.strip_prefix("job ")?.split_whitespace().next()?.parse().ok()
    }

    /// Returns `None` while the process runs.
    fn status(&self) -> Option<ExitStatus> {
        self.child.lock().ok()?.try_wait().ok()?
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.status().is_some()
    }

    pub(crate) async fn end(&self) -> Result<ExitStatus> {
        poll("the job ends", || async { self.status() }).await
    }

    /// Waits for the process and checks that it succeeded without leaving temporary files.
    pub(crate) async fn end_well(&self) -> Result<()> {
        let status = self.end().await?;
        ensure!(status.success(), "{status}: {}", self.complaints());
        let left = fs::read_dir(&self.temporary)?.next().transpose()?;
        ensure!(left.is_none(), "it leaves a temporary file: {left:?}");
        Ok(())
    }

    /// Returns standard error as one line, without job status lines.
    pub(crate) fn complaints(&self) -> String {
        let errors = self.errors();
        let told = errors.lines().filter(|line| !line.starts_with("job ") && !line.is_empty());
        told.collect::<Vec<_>>().join(" ")
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // SIGKILL fails only if the process has already exited.
        let child = self.child.get_mut().unwrap_or_else(PoisonError::into_inner);
        drop(child.kill().and_then(|()| child.wait()));
    }
}
