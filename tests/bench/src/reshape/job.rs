//! One job on a cluster of its own: its start, the rate of its input, and waits for its progress.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidemill::job_client::{JobClient, JobDetails};
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec};
use tidemill_model::id::JobId;
use tidemill_test_servers::pace;

use super::arguments::Arguments;
use super::input::{Input, machine_time};
use super::output::Output;
use super::state::State;

const POLL: Duration = Duration::from_millis(25);
const WAIT_LIMIT: Duration = Duration::from_secs(900);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// The shortest burst of records from which the capacity is computed.
const BURST: Duration = Duration::from_millis(1_500);

pub(super) struct BenchJob<'a> {
    arguments: &'a Arguments,
    state: State,
    pub(super) folder: PathBuf,
    pub(super) cluster: LocalCluster,
    pub(super) client: JobClient,
    pub(super) program: PathBuf,
    pub(super) id: JobId,
    pub(super) input: Input,
    pub(super) output: Output,
}

impl<'a> BenchJob<'a> {
    /// Starts the job at parallelism 2, and waits until every key has its state. No further record arrives.
    pub(super) async fn start(arguments: &'a Arguments, state: State, folder: &Path) -> Result<Self> {
        let settings = arguments.server_option.clone();
        let spec = LocalClusterSpec::new(folder.join("cluster"))?;
        let cluster =
            LocalCluster::start(LocalClusterSpec { task_managers: Some(3), settings, kill_on_drop: true, ..spec })
                .await?;
        let input = state.filling();
        input.write(folder)?;
        std::fs::create_dir(folder.join("output"))?;
        let mut job = Self {
            arguments,
            state,
            folder: folder.to_owned(),
            client: cluster.client(),
            cluster,
            program: program()?,
            id: JobId(uuid::Uuid::nil()),
            input,
            output: Output::new(folder.join("output")),
        };
        job.submit(None).await?;
        job.until("the state is full", |output, _| output.distinct >= input.keys).await?;
        Ok(job)
    }

    pub(super) async fn submit(&mut self, savepoint: Option<&str>) -> Result<()> {
        let mut settings = self.state.job_settings(&self.folder);
        settings.extend(savepoint.map(|path| format!("execution.state-recovery.path={path}")));
        settings.extend(self.arguments.settings.iter().cloned());
        let mut words =
            vec![format!("--work={}", self.arguments.work), format!("--wait-micros={}", self.arguments.wait_micros)];
        words.extend((self.state.megabytes == 0).then(|| "--stateless".to_owned()));
        self.id = submit(&self.cluster, &self.folder, &settings, &words).await?;
        Ok(())
    }

    pub(super) fn arrived(&self) -> u64 {
        self.input.arrived(machine_time())
    }

    pub(super) fn set_rate(&mut self, per_second: u64) -> Result<()> {
        self.set_input(self.arrived(), per_second)
    }

    fn set_input(&mut self, base: u64, per_second: u64) -> Result<()> {
        self.input = Input { base, per_second, since: machine_time(), ..self.input };
        self.input.write(&self.folder)
    }

    /// Returns the records per second at which the job works off a burst.
    pub(super) async fn capacity(&mut self) -> Result<u64> {
        let mut records = 1_000;
        loop {
            let (began, end) = (machine_time(), self.arrived() + records);
            self.set_input(end, 0)?;
            self.until("the burst is written", |output, _| output.distinct >= end).await?;
            let took = machine_time() - began;
            let rate = records * 1_000_000 / u64::try_from(took.as_micros())?;
            if took >= BURST {
                return Ok(rate);
            }
            records = 2 * rate;
        }
    }

    /// Withdraws the records that no reader has reached, and goes on at a rate.
    pub(super) async fn drop_backlog(&mut self, per_second: u64) -> Result<()> {
        self.set_input(0, 0)?;
        self.until_checkpoints(2).await?;
        self.set_input(self.output.end(), per_second)
    }

    /// Ends the input with one record for each key to check, and waits for the output. Returns the number of keys.
    pub(super) async fn sweep(&mut self) -> Result<u64> {
        let keys = self.state.checked_keys(self.arguments.checked_keys);
        self.input = self.input.with_sweep(keys);
        self.input.write(&self.folder)?;
        let end = self.input.base;
        let mut at_end = None;
        self.until("the last records are written", |output, details| {
            // A record that a later barrier has not pushed out is lost.
            let completed = details.checkpoints_completed;
            output.distinct >= end || output.reached() >= end && completed >= *at_end.get_or_insert(completed) + 2
        })
        .await?;
        Ok(keys)
    }

    /// Waits until the output is less than a tenth of a second behind the input. Returns `false` at a time limit.
    pub(super) async fn catch_up(&mut self) -> Result<bool> {
        let (input, deadline, mut is_close) = (self.input, machine_time() + CATCH_UP_LIMIT, false);
        self.until("the job catches up", |output, _| {
            is_close = output.reached() + input.per_second / 10 >= input.arrived(machine_time());
            is_close || machine_time() > deadline
        })
        .await?;
        Ok(is_close)
    }

    /// Waits until each of the job's sinks has written after this call.
    pub(super) async fn until_all_write(&mut self) -> Result<JobDetails> {
        let from = machine_time();
        self.until("all sinks write", |output, details| {
            output.writers_after(from) >= details.graph.slots_needed() as usize
        })
        .await
    }

    pub(super) async fn until_checkpoints(&mut self, count: u64) -> Result<JobDetails> {
        let wanted = self.client.get_job(self.id).await?.checkpoints_completed + count;
        self.until("checkpoints complete", |_, details| details.checkpoints_completed >= wanted).await
    }

    pub(super) async fn until(
        &mut self,
        what: &str,
        mut holds: impl FnMut(&Output, &JobDetails) -> bool,
    ) -> Result<JobDetails> {
        let deadline = machine_time() + WAIT_LIMIT;
        loop {
            let details = self.client.get_job(self.id).await?;
            ensure!(!details.status.is_terminal(), "the job has ended: {:?}", details.status);
            self.output.read()?;
            if holds(&self.output, &details) {
                return Ok(details);
            }
            ensure!(machine_time() < deadline, "waited in vain until {what}");
            pace(POLL).await;
        }
    }
}

fn program() -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("tidemill-bench-reshape-job"))
}

/// Submits the job at parallelism 2, with options and with the arguments that follow its folder.
pub(crate) async fn submit(
    cluster: &LocalCluster,
    folder: &Path,
    settings: &[String],
    words: &[String],
) -> Result<JobId> {
    let program = program()?;
    let mut command = Command::new(&program);
    command.args(["--detached", "-p", "2", "--coordinators", &cluster.addresses().join(",")]);
    command.args(settings.iter().flat_map(|setting| ["-D", setting]));
    command.arg("--").arg(folder).args(words);
    let ran = command.output().with_context(|| format!("run {}", program.display()))?;
    ensure!(ran.status.success(), "cannot submit the job: {}", String::from_utf8_lossy(&ran.stderr));
    let jobs = cluster.client().list_jobs().await?;
    Ok(jobs.iter().max_by_key(|job| job.submitted).context("find the submitted job")?.id)
}
