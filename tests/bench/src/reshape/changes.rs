//! The changes that the benchmark makes to its job. Each returns once the new subtasks have a checkpoint.

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use tidemill::job_client::{JobDetails, ReshapePhase, ReshapeTarget, reshape_request};
use tidemill_cli::local_cluster::ProcessName;

use super::job::BenchJob;

pub(super) const PHASES: [ReshapePhase; 4] =
    [ReshapePhase::Checking, ReshapePhase::Preparing, ReshapePhase::Switching, ReshapePhase::Starting];

impl BenchJob<'_> {
    pub(super) async fn rescale(&mut self, parallelism: u32) -> Result<()> {
        Ok(self.client.rescale(self.id, parallelism).await.map(drop)?)
    }

    /// Kills the leader once a rescale has reached a phase. Returns the phase last seen, which may be a later phase.
    pub(super) async fn rescale_and_kill(
        &mut self,
        parallelism: u32,
        leader: ProcessName,
        phase: ReshapePhase,
    ) -> Result<ReshapePhase> {
        let mut reshape =
            self.client.reshape(self.id, &reshape_request(ReshapeTarget::Parallelism(parallelism))).await?;
        while !reshape.phase.has_ended() && !PHASES.iter().skip_while(|it| **it != phase).any(|it| *it == reshape.phase)
        {
            reshape = self.client.get_job(self.id).await?.reshapes.pop().context("find the rescale")?;
        }
        self.cluster.kill(leader).await?;
        self.until_completed(reshape.number).await?;
        Ok(reshape.phase)
    }

    pub(super) async fn drain(&mut self, task_manager: ProcessName) -> Result<()> {
        let number = self.next_reshape().await?;
        self.client.drain(&task_manager.to_string()).await?;
        self.until_completed(number).await
    }

    /// Copies the program, with further bytes that give it another hash.
    pub(super) fn next_version(&self) -> Result<PathBuf> {
        let path = self.folder.join("next-version");
        std::fs::copy(&self.program, &path)?;
        std::fs::File::options().append(true).open(&path)?.write_all(uuid::Uuid::new_v4().as_bytes())?;
        Ok(path)
    }

    pub(super) async fn stop_and_start(&mut self, savepoint: &str) -> Result<()> {
        self.client.suspend_job(self.id, Some(savepoint)).await?;
        self.submit(Some(savepoint)).await?;
        self.until("the new job has a checkpoint", |_, details| details.checkpoints_completed > 0).await.map(drop)
    }

    pub(super) async fn kill(&mut self, task_manager: ProcessName) -> Result<()> {
        let restarts = self.client.get_job(self.id).await?.restarts;
        self.cluster.kill(task_manager).await?;
        self.until("the job restarts", |_, details| details.restarts > restarts).await?;
        self.until_checkpoints(1).await.map(drop)
    }

    pub(super) async fn spread_to(&mut self, task_manager: ProcessName) -> Result<()> {
        let number = self.next_reshape().await?;
        self.cluster.start_process(task_manager).await?;
        self.until_completed(number).await
    }

    /// Returns a task manager that runs a part of the job.
    pub(super) async fn worker(&self) -> Result<ProcessName> {
        let details = self.client.get_job(self.id).await?;
        let name = details.attempts.iter().rev().find_map(|attempt| attempt.task_manager.as_ref());
        let is_named = |process: &ProcessName| name.is_some_and(|name| name.0 == process.to_string());
        (1..=3).map(ProcessName::TaskManager).find(is_named).context("find a task manager of the job")
    }

    pub(super) async fn next_reshape(&self) -> Result<u32> {
        Ok(self.client.get_job(self.id).await?.reshapes.last().map_or(1, |last| last.number + 1))
    }

    async fn until_completed(&mut self, number: u32) -> Result<()> {
        let has_begun = |details: &JobDetails| details.reshapes.iter().any(|reshape| reshape.number == number);
        self.until("the reshape begins", |_, details| has_begun(details)).await?;
        let ended = self.client.wait_for_reshape(self.id, number, |_| ()).await?;
        ensure!(ended.phase == ReshapePhase::Completed, "the reshape did not complete: {ended:?}");
        Ok(())
    }
}
