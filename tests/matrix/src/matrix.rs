//! Selects and runs the combinations of rows and settings.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, stream};
use tempfile::TempDir;
use tidemill::job_client::JobClient;
use tidemill_model::id::JobId;
use tidemill_model::reshape::ProgramChange;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::{ALWAYS_WARM, TestCluster};

use crate::halt::{HANDED_OVER, MidInputAction, RESTORED, WAITS};
use crate::job::{LAST, OUTPUT, WAITING};
use crate::program::{LaunchOptions, Program};
use crate::report::{Report, compare};
use crate::row::Row;
use crate::rows;
use crate::setting::{Deployment, ExecutionScenario, PARALLELISM_BETWEEN, RunConfiguration};

/// Number of concurrent jobs. Jobs spend most of their time waiting.
pub(crate) const AT_A_TIME: usize = 4;

/// Number of task managers and slots per task manager, enough for all concurrent jobs. At parallelism 3, a job needs
/// two task managers, so its records cross the network.
const TASK_MANAGERS: (u32, u32) = (6, 2);

/// Runs the combinations that match all `words`, or a sample of them.
pub(crate) async fn run(words: Vec<&str>, sample: bool) -> Result<ExitCode> {
    let mut combinations = Vec::new();
    for (number, row) in rows::all().enumerate() {
        let possible = RunConfiguration::all().into_iter().filter(|setting| row.forbids(*setting).is_none());
        let wanted = possible.filter(|setting| {
            let name = format!("{} {setting}", row.name);
            words.iter().all(|word| name.contains(word))
        });
        let wanted = wanted.collect::<Vec<_>>();
        let chosen = if sample { few(number, &wanted) } else { wanted };
        combinations.extend(chosen.into_iter().map(|setting| (row, setting)));
    }
    ensure!(!combinations.is_empty(), "no combination has all of the words {words:?}");
    // Outlives the cluster, which may still touch a job's checkpoint folder after the job has ended.
    let folders = tempfile::tempdir()?;
    let cluster = start_cluster().await?;
    let client = cluster.client();
    let coordinators = cluster.processes.addresses().join(",");
    let mut report = Report::new(&combinations);
    let run = |(row, setting)| {
        let combination = MatrixCase { row, setting, client: &client, coordinators: &coordinators, folders: &folders };
        async move { (row, setting, combination.run().await) }
    };
    let mut ended = stream::iter(combinations.into_iter().map(run)).buffer_unordered(AT_A_TIME);
    while let Some((row, setting, outcome)) = ended.next().await {
        report.add(row, setting, outcome);
    }
    Ok(report.end())
}

pub(crate) async fn start_cluster() -> Result<TestCluster> {
    TestCluster::start(1, TASK_MANAGERS.0, TASK_MANAGERS.1, &[ALWAYS_WARM]).await
}

/// Picks up to two settings for a row: an embedded failure, and a setting that varies by row.
fn few(number: usize, possible: &[RunConfiguration]) -> Vec<RunConfiguration> {
    let failures = possible
        .iter()
        .filter(|setting| setting.course == ExecutionScenario::Failure && setting.place == Deployment::Embedded);
    let failures = failures.copied().collect::<Vec<_>>();
    let mut few: Vec<RunConfiguration> = failures.get(number % failures.len().max(1)).copied().into_iter().collect();
    // Seven is coprime to the number of settings, so consecutive rows cover all settings.
    few.extend(possible.get(number * 7 % possible.len().max(1)).filter(|setting| !few.contains(setting)));
    few
}

struct MatrixCase<'a> {
    row: &'static Row,
    setting: RunConfiguration,
    client: &'a JobClient,
    coordinators: &'a str,
    folders: &'a TempDir,
}

impl MatrixCase<'_> {
    async fn run(&self) -> Result<()> {
        let folder = tempfile::tempdir_in(self.folders)?;
        (self.row.prepare)(folder.path(), self.setting)?;
        let savepoint = match self.setting.course {
            ExecutionScenario::Savepoint => Some(self.first_half(&folder).await.context("first half")?),
            ExecutionScenario::Batch
            | ExecutionScenario::Streaming
            | ExecutionScenario::Failure
            | ExecutionScenario::HandOver => None,
        };
        let program = Program::start(&LaunchOptions {
            row: self.row,
            setting: self.setting,
            parallelism: if savepoint.is_some() { self.setting.parallelism } else { self.setting.parallelism_before() },
            folder: folder.path(),
            stage: LAST,
            middle: match self.setting.course {
                ExecutionScenario::Failure => MidInputAction::Failure,
                ExecutionScenario::HandOver => MidInputAction::HandOvers,
                ExecutionScenario::Batch | ExecutionScenario::Streaming | ExecutionScenario::Savepoint => {
                    MidInputAction::Nothing
                }
            },
            savepoint: savepoint.as_deref(),
            coordinators: (self.setting.place == Deployment::Cluster).then_some(self.coordinators),
        })?;
        if self.setting.course == ExecutionScenario::HandOver
            && let Err(error) = self.hand_over_twice(&program, folder.path()).await
        {
            if let Some(job) = program.job() {
                // The job may have ended already.
                let _ = self.client.cancel_job(job).await;
            }
            return Err(error);
        }
        self.to_its_end(program, folder.path()).await?;
        if matches!(self.setting.course, ExecutionScenario::Failure | ExecutionScenario::Savepoint) {
            ensure!(folder.path().join(RESTORED).exists(), "it did not go on from the middle of its input");
        }
        check_output(folder.path(), self.row, self.setting)
    }

    /// Rescales the job at its first pause, and upgrades it to the same program at its second.
    async fn hand_over_twice(&self, program: &Program, folder: &Path) -> Result<()> {
        let (job, splits) = first_pause(program, folder).await?;
        let before = self.client.get_job(job).await?.graph.vertices;
        let executable = std::env::current_exe()?;
        let upgrade = |parallelism: u32| {
            let options = vec![format!("parallelism.default={parallelism}")];
            self.client.upgrade(job, &executable, ProgramChange { options, ..ProgramChange::default() })
        };
        let (rescale, is_dealt) = match self.client.rescale(job, PARALLELISM_BETWEEN).await {
            Err(error) if error.to_string().contains("lose their order") => (upgrade(PARALLELISM_BETWEEN).await?, true),
            rescaled => (rescaled.context("rescale")?, false),
        };
        let after = self.client.get_job(job).await?.graph.vertices;
        let has_same_chains = before.iter().map(|it| &it.operators).eq(after.iter().map(|it| &it.operators));
        let is_warm = rescale.cold_reason.is_none();
        ensure!(is_dealt || !has_same_chains || is_warm, "the rescale was cold: {:?}", rescale.cold_reason);
        fs::write(folder.join(HANDED_OVER[0]), "")?;
        poll("all sources wait again", || async { (program.has_ended() || paused(folder, 1) >= splits).then_some(()) })
            .await?;

        let chains_before = self.client.get_job(job).await?.graph.vertices.len();
        upgrade(self.setting.parallelism).await.context("upgrade")?;
        let details = self.client.get_job(job).await?;
        ensure!(details.restarts == 0, "the job has restarted: {:?}", details.history);
        // A job retains its newest savepoint. That is the upgrade's sample, unless the hold needed the savepoint form.
        let oldest =
            details.checkpoints.iter().flat_map(|checkpoints| &checkpoints.retained).map(|retained| retained.id).min();
        let has_other_chains = details.graph.vertices.len() != chains_before;
        // Only a savepoint has spilled records added by the program that took them.
        ensure!(
            has_other_chains || self.setting.spills || oldest < details.restored_checkpoint,
            "the unchanged program seemed to have other state"
        );
        Ok(fs::write(folder.join(HANDED_OVER[1]), "")?)
    }

    /// Waits for the job to end. Drains an endless cluster job, and cancels a cluster job after an error.
    async fn to_its_end(&self, program: Program, folder: &Path) -> Result<()> {
        if self.row.endless {
            let complete = || async {
                (program.has_ended() || check_output(folder, self.row, self.setting).is_ok()).then_some(())
            };
            // The caller's output check reports missing lines.
            let _ = poll("all has been written", complete).await;
            return match program.job() {
                Some(job) => Ok(self.client.drain_job(job).await.map(drop)?),
                None if program.has_ended() => program.end_well().await,
                // An embedded job ends when `program` is dropped.
                None => Ok(()),
            };
        }
        let ended = program.end_well().await;
        if let (true, Some(job)) = (ended.is_err(), program.job()) {
            // The job may have ended without its client reporting it.
            let _ = self.client.cancel_job(job).await;
        }
        ended
    }

    /// Runs the job to the midpoint, suspends it and returns the savepoint's path.
    async fn first_half(&self, folder: &TempDir) -> Result<String> {
        let folder = folder.path();
        let program = Program::start(&LaunchOptions {
            row: self.row,
            setting: self.setting,
            parallelism: self.setting.parallelism_before(),
            folder,
            stage: "first",
            middle: MidInputAction::Suspension,
            savepoint: None,
            coordinators: Some(self.coordinators),
        })?;
        let (job, _) = first_pause(&program, folder).await?;
        let savepoint = format!("{}/savepoint", folder.display());
        let taken = self.client.suspend_job(job, Some(&savepoint)).await;
        if taken.is_err() {
            // The job may have ended already. Its client's errors are reported below.
            let _ = self.client.cancel_job(job).await;
        }
        program.end().await?;
        taken.with_context(|| program.complaints())?;
        Ok(savepoint)
    }
}

/// Waits until all splits have paused at the midpoint. Returns the job and their number.
pub(crate) async fn first_pause(program: &Program, folder: &Path) -> Result<(JobId, usize)> {
    let all_paused = || {
        let splits = fs::read_to_string(folder.join(WAITING)).ok()?.parse().ok()?;
        (paused(folder, 0) >= splits).then_some((program.job()?, splits))
    };
    let waits = || async { if program.has_ended() { Some(None) } else { all_paused().map(Some) } };
    poll("all sources wait in the middle", waits)
        .await?
        .with_context(|| format!("it ended early: {}", program.complaints()))
}

/// Counts the splits that have reached a pause.
fn paused(folder: &Path, pause: usize) -> usize {
    let prefix = format!("{WAITS}{pause}-");
    let names = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes())).count()
}

/// Compares the output with the reference.
pub(crate) fn check_output(folder: &Path, row: &Row, setting: RunConfiguration) -> Result<()> {
    compare(&lines_below(&folder.join(OUTPUT))?, &(row.expected)(setting), row, setting)
}

/// Reads the lines of all non-hidden files, recursively.
fn lines_below(folder: &Path) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if entry.path().is_dir() {
            lines.extend(lines_below(&entry.path())?);
        } else {
            lines.extend(fs::read_to_string(entry.path())?.lines().map(str::to_owned));
        }
    }
    Ok(lines)
}
