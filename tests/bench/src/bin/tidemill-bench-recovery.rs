//! Measures recovery from task manager loss with a spare slot, savepoint throughput, and startup from a savepoint.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use clap::Parser;
use tidemill_benchmarks::control::figures::SortedSamples;
use tidemill_cli::local_cluster::ProcessName;
use tidemill_demo::observe::now;
use tidemill_model::id::{JobId, TaskManagerName};
use tidemill_test_servers::poll;
use tidemill_tests::cluster::{SubmittedProgram, TestCluster};

/// Runs a stateful job on two of three task managers and repeatedly kills one with SIGKILL. Prints the time until every
/// new subtask produces output. Then takes savepoints and starts jobs from them.
#[derive(Parser)]
struct Arguments {
    /// Number of kills. Half as many savepoints are taken.
    #[arg(long, default_value_t = 10)]
    repetitions: usize,
    /// Number of keys, each with one kilobyte of state.
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// `key=value` options for the job.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Number of subtasks that produce output.
const PARALLELISM: usize = 2;

struct Bench {
    cluster: TestCluster,
    program: PathBuf,
    arguments: Arguments,
    /// Number of jobs submitted so far.
    jobs: u32,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let program = std::env::current_exe()?.with_file_name("tidemill-test-job");
    let cluster = TestCluster::start(3, 3, 1, &[]).await?;
    let mut bench = Bench { cluster, program, arguments, jobs: 0 };
    let (submitted, output) = bench.submit(&[]).await?;
    bench.until_full(submitted.job).await?;
    let mut kills = SortedSamples::default();
    let mut savepoints = SortedSamples::default();
    let mut starts = SortedSamples::default();
    for kill in 1..=bench.arguments.repetitions {
        let took = bench.kill(submitted.job, &output).await?;
        println!("kill {kill}: output of all subtasks after {took:.0} ms");
        kills.add(took);
    }
    let mut bytes = 0;
    let repetitions = bench.arguments.repetitions.div_ceil(2);
    for number in 1..=repetitions {
        let folder = bench.text(&format!("savepoint-{number}"))?;
        let begin = now();
        bench.cluster.client().take_savepoint(submitted.job, &folder).await?;
        let took = begin.elapsed();
        bytes = bytes_of(Path::new(&folder))?;
        println!("savepoint {number}: {bytes} bytes in {} ms", took.as_millis());
        savepoints.add(rate(bytes, took));
    }
    bench.cancel(submitted.job).await?;
    let disk = disk_rate(&bench.cluster.path("disk"), bytes)?;
    for number in 1..=repetitions {
        let from = format!("execution.state-recovery.path={}", bench.text(&format!("savepoint-{number}"))?);
        let begin = bench.time()?;
        let (submitted, output) = bench.submit(&["-D", &from]).await?;
        let took = until_output(&output, &BTreeSet::new(), begin).await?;
        println!("start from savepoint {number}: output of all subtasks {took:.0} ms after the command");
        starts.add(took);
        bench.cancel(submitted.job).await?;
    }
    println!(
        "summary: state of {} MB; task manager killed -> output of all subtasks {kills} ms, {} kills; savepoint \
         {savepoints} MB/s (disk with fsync {disk:.0}); start from a savepoint -> output of all subtasks {starts} ms",
        bytes / 1_000_000,
        kills.count(),
    );
    Ok(())
}

impl Bench {
    fn text(&self, name: &str) -> Result<String> {
        Ok(self.cluster.path(name).to_str().context("a UTF-8 path")?.to_owned())
    }

    /// Starts the job. Returns the folder in which each executor creates a file on its first output.
    async fn submit(&mut self, more: &[&str]) -> Result<(SubmittedProgram, PathBuf)> {
        self.jobs += 1;
        let output = self.cluster.path(&format!("output-{}", self.jobs));
        std::fs::create_dir(&output)?;
        let path = output.to_str().context("a UTF-8 path")?;
        let keys = self.arguments.keys.to_string();
        let directory = format!("execution.checkpointing.dir={}", self.text("checkpoints")?);
        let mut arguments = vec!["large", &keys, path, "-p", "2", "-D", &directory];
        arguments.extend(["-D", "execution.runtime-mode=streaming", "-D", "execution.checkpointing.interval=1 s"]);
        arguments.extend(self.arguments.settings.iter().flat_map(|setting| ["-D", setting.as_str()]));
        arguments.extend(more);
        Ok((self.cluster.submit(&self.program, &arguments).await?, output))
    }

    /// Waits for a checkpoint after each key has been seen.
    async fn until_full(&self, job: JobId) -> Result<()> {
        let keys = self.arguments.keys;
        let full = self.cluster.until_job(job, "all keys were seen", |details| details.records_in >= 2 * keys).await?;
        self.until_checkpoint(job, full.latest_checkpoint).await
    }

    /// Waits for two more checkpoints, since the first may have been triggered before the call.
    async fn until_checkpoint(&self, job: JobId, after: Option<tidemill_model::id::CheckpointId>) -> Result<()> {
        let mut latest = after;
        for _ in 0..2 {
            let newer =
                self.cluster.until_job(job, "a checkpoint", |details| details.latest_checkpoint > latest).await?;
            latest = newer.latest_checkpoint;
        }
        Ok(())
    }

    /// Kills one of the job's task managers. Returns the milliseconds until all new subtasks produce output.
    async fn kill(&mut self, job: JobId, output: &Path) -> Result<f64> {
        let details = self.cluster.client().get_job(job).await?;
        let victim = details.attempts.first().and_then(|attempt| attempt.task_manager.clone());
        let victim = process_of(&victim.context("a task manager")?)?;
        let known = processes(output)?;
        let begin = self.time()?;
        self.cluster.processes.kill(victim).await?;
        let took = until_output(output, &known, begin).await?;
        self.cluster.processes.start_process(victim).await?;
        let details = self.cluster.client().get_job(job).await?;
        self.until_checkpoint(job, details.latest_checkpoint).await?;
        let client = self.cluster.client();
        poll("a spare slot", || async {
            let status = client.leader_status().await.ok()?;
            (status.task_managers.len() == 3).then_some(())
        })
        .await?;
        Ok(took)
    }

    /// Reads the file system's clock.
    fn time(&self) -> Result<SystemTime> {
        let path = self.cluster.path("clock");
        std::fs::write(&path, "tick")?;
        Ok(std::fs::metadata(path)?.modified()?)
    }

    async fn cancel(&self, job: JobId) -> Result<()> {
        self.cluster.client().cancel_job(job).await?;
        self.cluster.until_job(job, "it has ended", |details| details.status.is_terminal()).await?;
        Ok(())
    }
}

fn process_of(name: &TaskManagerName) -> Result<ProcessName> {
    let found = (1..=3).map(ProcessName::TaskManager).find(|process| process.to_string() == name.0);
    found.with_context(|| format!("which process is {name}?"))
}

/// Lists the marker files of executors that have produced output.
fn processes(output: &Path) -> Result<BTreeSet<PathBuf>> {
    std::fs::read_dir(output)?.map(|entry| Ok(entry?.path())).collect()
}

/// Returns the milliseconds from `begin` until all new executors have produced output.
async fn until_output(output: &Path, known: &BTreeSet<PathBuf>, begin: SystemTime) -> Result<f64> {
    let all = poll("output of all", || async {
        let new: Vec<PathBuf> = processes(output).ok()?.difference(known).cloned().collect();
        (new.len() >= PARALLELISM).then_some(new)
    })
    .await?;
    let mut last = begin;
    for path in all {
        last = last.max(std::fs::metadata(path)?.modified()?);
    }
    Ok(last.duration_since(begin)?.as_secs_f64() * 1e3)
}

fn bytes_of(folder: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        bytes += if entry.file_type()?.is_dir() { bytes_of(&entry.path())? } else { entry.metadata()?.len() };
    }
    if bytes == 0 {
        bail!("{} is empty", folder.display());
    }
    Ok(bytes)
}

/// Returns megabytes per second.
#[expect(clippy::cast_precision_loss, reason = "a rate")]
fn rate(bytes: u64, took: Duration) -> f64 {
    bytes as f64 / 1e6 / took.as_secs_f64()
}

/// Measures disk throughput by writing and syncing one file.
fn disk_rate(path: &Path, bytes: u64) -> Result<f64> {
    let content = vec![7u8; usize::try_from(bytes)?];
    let begin = now();
    let mut file = std::fs::File::create(path)?;
    file.write_all(&content)?;
    file.sync_all()?;
    Ok(rate(bytes, begin.elapsed()))
}
