//! The job of [`orders`] on a cluster of real processes.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tidemill::job_client::{AttemptDetails, JobDetails};
use tidemill_model::id::{CheckpointId, JobId};

use crate::cluster::{SubmittedProgram, TestCluster, sorted_lines};
use crate::orders;

/// Settings for frequent checkpoints and many immediate restarts.
const SETTINGS: &[&str] = &[
    "execution.runtime-mode=streaming",
    "execution.checkpointing.interval=100 ms",
    "execution.checkpointing.tolerable-failed-checkpoints=1000",
    "restart-strategy.type=fixed-delay",
    "restart-strategy.fixed-delay.attempts=1000",
    "restart-strategy.fixed-delay.delay=10 ms",
];

/// Default pace in microseconds per line, slow enough that the input outlasts a test.
pub const PACE: &str = "5000";

const FILES: u64 = 8;

pub struct OrdersCluster {
    pub cluster: TestCluster,
    program: PathBuf,
    lines: u64,
    pace: &'static str,
    version: &'static str,
    /// Path or URL of the checkpoint storage.
    checkpoints: String,
}

impl OrdersCluster {
    /// Writes `lines` input lines and prepares to run `program` on the cluster.
    pub fn new(cluster: TestCluster, program: &str, lines: u64) -> Result<Self> {
        let checkpoints = cluster.path("checkpoints").to_str().context("a UTF-8 path")?.to_owned();
        let orders =
            Self { cluster, program: PathBuf::from(program), lines, pace: PACE, version: "first", checkpoints };
        orders::write_input(Path::new(&orders.text("in")?), lines, FILES)?;
        Ok(orders)
    }

    /// Sets the [`ThrottleDelays`](orders::ThrottleDelays).
    #[must_use]
    pub fn at(self, pace: &'static str) -> Self {
        Self { pace, ..self }
    }

    /// Sets the program's [`ProgramVersion`](orders::ProgramVersion).
    #[must_use]
    pub fn with(self, version: &'static str) -> Self {
        Self { version, ..self }
    }

    #[must_use]
    pub fn keeping(self, checkpoints: &str) -> Self {
        Self { checkpoints: checkpoints.to_owned(), ..self }
    }

    /// Returns a path in the test's folder as a string.
    pub fn text(&self, name: &str) -> Result<String> {
        Ok(self.cluster.path(name).to_str().context("a UTF-8 path")?.to_owned())
    }

    /// Submits the job with the extra settings in `more`.
    pub async fn submit(&self, output: &str, parallelism: u32, more: &[&str]) -> Result<SubmittedProgram> {
        self.submit_with(&self.cluster, output, parallelism, more, &[]).await
    }

    /// Submits the job to another cluster.
    pub async fn submit_to(
        &self,
        cluster: &TestCluster,
        output: &str,
        parallelism: u32,
        more: &[&str],
    ) -> Result<SubmittedProgram> {
        self.submit_with(cluster, output, parallelism, more, &[]).await
    }

    pub async fn submit_detached(&self, output: &str, parallelism: u32, more: &[&str]) -> Result<SubmittedProgram> {
        self.submit_with(&self.cluster, output, parallelism, more, &["--detached"]).await
    }

    async fn submit_with(
        &self,
        cluster: &TestCluster,
        output: &str,
        parallelism: u32,
        more: &[&str],
        flags: &[&str],
    ) -> Result<SubmittedProgram> {
        let directory = format!("execution.checkpointing.dir={}", self.checkpoints);
        let input = self.text("in")?;
        let output = self.text(output)?;
        let release = self.text("release")?;
        let parallelism = parallelism.to_string();
        let mut arguments = vec!["orders", &input, self.pace, &output, &release, self.version];
        arguments.extend(["-p", &parallelism]);
        let settings = SETTINGS.iter().copied().chain([directory.as_str()]).chain(more.iter().copied());
        arguments.extend(settings.flat_map(|setting| ["-D", setting]));
        arguments.extend(flags);
        cluster.submit(&self.program, &arguments).await
    }

    /// Waits for a completed checkpoint newer than both `after` and the restored checkpoint. All attempts must also be
    /// running or finished.
    pub async fn until_checkpoint(&self, job: JobId, after: Option<CheckpointId>) -> Result<JobDetails> {
        let went_on = |details: &JobDetails| {
            let runs = |attempt: &AttemptDetails| matches!(attempt.report.state.name(), "RUNNING" | "FINISHED");
            let newer = details.latest_checkpoint > details.restored_checkpoint.max(after);
            newer && details.attempts.iter().all(runs)
        };
        self.cluster.until_job(job, "a checkpoint is completed", went_on).await
    }

    /// Lets the job finish at full speed.
    pub fn release(&self) -> Result<()> {
        std::fs::write(self.text("release")?, "").context("release the job")
    }

    /// Waits for the job and compares its output with a run without failures.
    pub async fn check_result(&self, submitted: SubmittedProgram, output: &str) -> Result<()> {
        let ended = submitted.wait().await?;
        ensure!(ended.code == Some(0), "{}", ended.stderr);
        orders::check(&sorted_lines(Path::new(&self.text(output)?))?, self.lines)
    }
}

/// Sends SIGKILL to a process.
pub fn kill_process(process_id: u32) -> Result<()> {
    let process = rustix::process::Pid::from_raw(i32::try_from(process_id)?).context("a process id")?;
    // The process may have exited already.
    let _ = rustix::process::kill_process(process, rustix::process::Signal::KILL);
    Ok(())
}
