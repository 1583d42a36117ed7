//! Watermark alignment across task managers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_model::id::JobId;
use tidemill_test_servers::{KillOnDrop, poll};
use tidemill_tests::aligned::{DRIFT_MS, STEP_MS, time_in};
use tidemill_tests::cluster::TestCluster;

use crate::JOB;
use crate::security::site::is_stored;

/// A time that the fast split reaches only if the slow split does not hold it back.
const FAR: i64 = 50_000;

/// The folder whose files steer the job's splits.
struct Splits(PathBuf);

impl Splits {
    async fn submit(&self, cluster: &TestCluster, options: &[&str]) -> Result<JobId> {
        let arguments = [&["aligned", self.0.to_str().context("a UTF-8 path")?, "-p", "1"], options].concat();
        Ok(cluster.submit(Path::new(JOB), &arguments).await?.job)
    }

    fn allow(&self, split: &str, time: i64) -> Result<()> {
        Ok(fs::write(self.0.join(split).with_extension("limit"), time.to_string())?)
    }

    /// Waits until a split has reached `time`, and checks that it has not passed it.
    async fn until_at(&self, split: &str, time: i64) -> Result<()> {
        let file = self.0.join(split).with_extension("time");
        let has_reached = async || Some(time_in(&file)).filter(|now| *now >= time);
        let reached = poll(&format!("the {split} split reaches {time}"), has_reached).await?;
        ensure!(reached == time, "the {split} split is at {reached} instead of {time}");
        Ok(())
    }

    async fn advance_both(&self, time: i64) -> Result<()> {
        self.allow("slow", time)?;
        self.allow("fast", time)?;
        self.until_at("slow", time).await?;
        self.until_at("fast", time).await
    }

    /// Moves the slow split on from `start`, and checks that the fast split pauses one record beyond the drift.
    async fn check_aligned(&self, start: i64) -> Result<()> {
        self.allow("fast", start + FAR)?;
        for time in [start + 2 * DRIFT_MS, start + 4 * DRIFT_MS] {
            self.allow("slow", time)?;
            self.until_at("slow", time).await?;
            self.until_at("fast", time + DRIFT_MS + STEP_MS).await?;
        }
        Ok(())
    }

    async fn check_region_restart(&self) -> Result<()> {
        self.advance_both(STEP_MS).await?;
        fs::remove_file(self.0.join("slow.time"))?;
        fs::write(self.0.join("slow.fail"), "")?;
        self.until_at("slow", STEP_MS).await?;
        self.advance_both(5_000).await?;
        self.check_aligned(5_000).await
    }
}

async fn until_warning(folder: &Path, reason: &str) -> Result<()> {
    let warning = format!("cannot align the watermarks of group \"pair\" across task managers: {reason}");
    poll(&warning, async || is_stored(folder, &warning).then_some(())).await
}

#[tokio::test]
async fn fast_split_waits_only_for_an_active_remote_split() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 1, &[]).await?;
    let splits = Splits(cluster.path(""));
    splits.allow("fast", FAR)?;
    splits.submit(&cluster, &[]).await?;
    splits.until_at("fast", STEP_MS).await?;
    splits.check_aligned(0).await?;

    fs::write(cluster.path("slow.idle"), "")?;
    splits.until_at("fast", FAR).await?;
    fs::remove_file(cluster.path("slow.idle"))?;
    splits.advance_both(FAR + 5_000).await?;

    splits.allow("fast", 2 * FAR)?;
    fs::write(cluster.path("slow.end"), "")?;
    splits.until_at("fast", 2 * FAR).await
}

#[tokio::test]
async fn sources_go_on_without_a_leader_and_align_under_the_next() -> Result<()> {
    let mut cluster = TestCluster::start(1, 2, 1, &[]).await?;
    let splits = Splits(cluster.path(""));
    let job = splits.submit(&cluster, &[]).await?;
    splits.check_aligned(0).await?;

    cluster.processes.kill(ProcessName::Coordinator(1)).await?;
    splits.until_at("fast", FAR).await?;
    until_warning(&splits.0, "no leader answers").await?;

    cluster.processes.start_process(ProcessName::Coordinator(1)).await?;
    // Nothing else shows when the new leader's first answer has arrived.
    let is_aligned = async || {
        let start = time_in(&cluster.path("fast.limit"));
        splits.advance_both(start).await.ok()?;
        splits.check_aligned(start).await.ok()
    };
    poll("the splits are aligned again", is_aligned).await?;
    assert_eq!(cluster.client().get_job(job).await?.restarts, 0);
    Ok(())
}

#[tokio::test]
async fn frozen_task_manager_is_not_waited_for() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 1, &["heartbeat.timeout=60 s"]).await?;
    let splits = Splits(cluster.path(""));
    splits.submit(&cluster, &[]).await?;
    splits.check_aligned(0).await?;
    cluster.processes.pause(ProcessName::TaskManager(1))?;
    until_warning(&splits.0, "some subtasks do not report").await?;
    splits.until_at("fast", FAR).await
}

#[tokio::test]
async fn alignment_outlasts_a_rescale() -> Result<()> {
    let cluster = TestCluster::start(1, 4, 1, &[]).await?;
    let splits = Splits(cluster.path(""));
    let folder = format!("execution.checkpointing.dir={}", cluster.path("checkpoints").display());
    let job = splits.submit(&cluster, &["-D", &folder, "-D", "execution.checkpointing.interval=300ms"]).await?;
    splits.check_aligned(0).await?;
    cluster.client().rescale(job, 2).await?;
    splits.check_aligned(5_000).await
}

#[tokio::test]
async fn restarted_region_rejoins_its_group() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 1, &[]).await?;
    let splits = Splits(cluster.path(""));
    let job = splits.submit(&cluster, &[]).await?;
    splits.check_region_restart().await?;
    let attempts = cluster.client().get_job(job).await?.attempts;
    assert!(attempts.iter().any(|it| it.report.attempt.attempt.0 == 0), "one region has not restarted");
    Ok(())
}

#[tokio::test]
async fn restarted_region_rejoins_its_group_when_embedded() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let options = ["-p", "1", "-D", "restart-strategy.type=fixed-delay"];
    let _job = KillOnDrop(Command::new(JOB).arg("aligned").arg(folder.path()).args(options).spawn()?);
    Splits(folder.path().to_owned()).check_region_restart().await
}
