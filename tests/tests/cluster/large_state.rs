//! State on disk: its figures, its mirrors through the loss of a task manager, and a disk that takes no more.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tidemill::job_client::{JobDetails, VertexFigures};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::{SubmittedProgram, TestCluster};
use tidemill_tests::spilling::{self, KEYS, LITTLE_MEMORY};

use crate::JOB;
use crate::local_recovery::files;

struct MirroredJob {
    cluster: TestCluster,
    submitted: SubmittedProgram,
    /// A task manager of the job.
    victim: ProcessName,
}

fn is_table(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "sst")
}

fn hosts(details: &JobDetails) -> Vec<ProcessName> {
    let runs = |process: &ProcessName| {
        details.attempts.iter().flat_map(|attempt| &attempt.task_manager).any(|name| name.0 == process.to_string())
    };
    (1..=4).map(ProcessName::TaskManager).filter(runs).collect()
}

fn figures(details: &JobDetails) -> impl Iterator<Item = VertexFigures> {
    let vertices = details.attempts_by_vertex().into_values();
    vertices.filter_map(|attempts| VertexFigures::of(attempts.iter().flat_map(|it| &it.figures)))
}

fn is_on_disk(figures: &VertexFigures) -> bool {
    figures.state.is_some_and(|it| it.memory_bytes > 0 && it.disk_bytes > 0)
}

impl MirroredJob {
    /// Runs the job on two task managers, until a checkpoint has its first half and the mirrors have its tables.
    async fn start(task_managers: u32) -> Result<Self> {
        let cluster = TestCluster::start(1, task_managers, 1, &["coordinator.slot-wait=1 h"]).await?;
        let [output, release, checkpoints] =
            ["out", "release", "checkpoints"].map(|it| cluster.path(it).display().to_string());
        let folder = format!("execution.checkpointing.dir={checkpoints}");
        let settings = [
            "state.mirror=true",
            "execution.runtime-mode=streaming",
            "execution.checkpointing.interval=500 ms",
            &folder,
        ];
        let mut arguments = vec!["-p", "2", "spilling", &output, &release];
        arguments.extend(settings.iter().chain(&LITTLE_MEMORY).flat_map(|setting| ["-D", *setting]));
        let submitted = cluster.submit(Path::new(JOB), &arguments).await?;
        let filled = cluster.until_flowing(submitted.job, KEYS + 100).await?;
        let is_later = |it: &JobDetails| it.checkpoints_completed >= filled.checkpoints_completed + 3;
        let victim = hosts(&cluster.until_job(submitted.job, "checkpoints complete", is_later).await?)[0];
        let job = Self { cluster, submitted, victim };
        poll("a mirror has tables", || async { job.mirrored().iter().any(|it| is_table(it)).then_some(()) }).await?;
        Ok(job)
    }

    /// Lists the mirrors' files on the task managers that survive.
    fn mirrored(&self) -> Vec<PathBuf> {
        let others = (1..=4).map(ProcessName::TaskManager).filter(|process| *process != self.victim);
        let all = others.flat_map(|process| files(&self.cluster.processes.process_dir(process)));
        all.filter(|file| file.components().any(|part| part.as_os_str() == "others")).collect()
    }

    /// Kills the victim, and checks the output. Returns the job's details after its first restart.
    async fn kill_and_finish(mut self) -> Result<JobDetails> {
        self.cluster.processes.kill(self.victim).await?;
        let is_back = |it: &JobDetails| {
            it.restarts > 0 && it.restored_checkpoint.is_some() && it.latest_checkpoint > it.restored_checkpoint
        };
        let restarted = self.cluster.until_job(self.submitted.job, "the job has restarted", is_back).await?;
        std::fs::write(self.cluster.path("release"), "")?;
        let Self { cluster, submitted, victim } = self;
        let exit = submitted.wait().await?;
        ensure!(exit.code == Some(0), "{exit:?}");
        let text: String = files(&cluster.path("out")).iter().map(std::fs::read_to_string).collect::<Result<_, _>>()?;
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        ensure!(lines == spilling::expected(), "{} lines", lines.len());
        let survivors = || (1..=4).map(ProcessName::TaskManager).filter(|process| *process != victim);
        let left = || survivors().flat_map(|it| files(&cluster.processes.process_dir(it).join("jobs"))).count();
        poll("no file of the job is left", || async { (left() == 0).then_some(()) }).await?;
        Ok(restarted)
    }

    /// Deletes the stored tables that a mirror has, so that only local copies can restore them.
    async fn delete_stored_tables(&self) -> Result<()> {
        // After a compaction, a mirror has none of the stored tables until its next download.
        poll("a mirror has a stored table", || async { (self.delete_mirrored_tables() > 0).then_some(()) }).await
    }

    fn delete_mirrored_tables(&self) -> usize {
        let mirrored: Vec<PathBuf> = self.mirrored().into_iter().filter(|file| is_table(file)).collect();
        let name = |file: &Path| file.iter().rev().take(2).map(ToOwned::to_owned).collect::<Vec<_>>();
        let mut stored = files(&self.cluster.path("checkpoints"));
        stored.retain(|file| mirrored.iter().any(|copy| name(copy) == name(file)));
        stored.iter().filter(|file| std::fs::remove_file(file).is_ok()).count()
    }
}

#[tokio::test]
async fn lost_subtask_restarts_at_its_mirror_among_spare_task_managers() -> Result<()> {
    let job = MirroredJob::start(4).await?;
    let has_all = |it: &VertexFigures| is_on_disk(it) && it.total.state_misses > 0;
    let shows_all = |details: &JobDetails| figures(details).filter(has_all).count() == 3;
    job.cluster.until_job(job.submitted.job, "each keyed operator shows memory, disk and misses", shows_all).await?;
    job.delete_stored_tables().await?;
    let restarted = job.kill_and_finish().await?;
    ensure!(hosts(&restarted).len() == 2, "{restarted:?}");
    Ok(())
}

#[tokio::test]
async fn spilled_state_and_its_figures_survive_a_rescale() -> Result<()> {
    let mut job = MirroredJob::start(4).await?;
    job.cluster.client().rescale(job.submitted.job, 3).await?;
    let shows_all = |it: &JobDetails| hosts(it).len() == 3 && figures(it).filter(is_on_disk).count() == 3;
    job.victim = hosts(&job.cluster.until_job(job.submitted.job, "the state is still shown", shows_all).await?)[0];
    job.kill_and_finish().await.map(drop)
}

#[tokio::test]
async fn without_a_free_slot_the_job_doubles_up_at_its_mirror_at_once() -> Result<()> {
    let job = MirroredJob::start(2).await?;
    job.delete_stored_tables().await?;
    let restarted = job.kill_and_finish().await?;
    ensure!(hosts(&restarted).len() == 1, "{restarted:?}");
    Ok(())
}

#[tokio::test]
async fn damaged_mirror_is_replaced_from_the_checkpoint_storage() -> Result<()> {
    let job = MirroredJob::start(3).await?;
    for file in job.mirrored().iter().filter_map(|path| std::fs::File::options().write(true).open(path).ok()) {
        file.write_all_at(b"damaged", file.metadata()?.len() / 3)?;
    }
    job.kill_and_finish().await.map(drop)
}

#[test]
fn disk_that_takes_no_more_fails_the_job_and_leaves_no_file() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut job = std::process::Command::new("sh");
    job.args(["-c", "trap '' XFSZ; ulimit -f 100; exec \"$@\"", "sh", JOB, "spilling"]).env("TMPDIR", folder.path());
    job.arg(folder.path().join("out")).arg(folder.path());
    let ran = job.args(["-Dstate.memory.fixed-per-slot=100kb", "-Drestart-strategy.type=none"]).output()?;
    let error = String::from_utf8(ran.stderr).context("an error in UTF-8")?;
    ensure!(!ran.status.success() && error.contains("cannot spill state to") && error.contains("make room"), "{error}");
    ensure!(files(folder.path()).is_empty(), "{:?}", files(folder.path()));
    Ok(())
}

#[test]
fn spilling_into_memory_is_warned_of() -> Result<()> {
    let (folder, memory) = (tempfile::tempdir()?, tempfile::tempdir_in("/dev/shm")?);
    let mut job = std::process::Command::new(JOB);
    job.arg("spilling").arg(folder.path().join("out")).arg(folder.path()).env("TMPDIR", memory.path());
    let ran = job.arg("-Dstate.memory.fixed-per-slot=100kb").output()?;
    let log = String::from_utf8(ran.stderr).context("a log in UTF-8")?;
    ensure!(ran.status.success() && log.matches("warning: state spills into memory").count() == 1, "{log}");
    Ok(())
}
