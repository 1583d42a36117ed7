//! This build takes over from the previous release: its running processes, folders, savepoints and backups.
//!
//! The release's own programs write the data during each test. `make verify-all PARTS=test-upgrade` provides them.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;
use tempfile::TempDir;
use tidemill_cli::local_cluster::Programs;
use tidemill_model::id::JobId;
use tidemill_test_servers::{http, poll};

use crate::security::site::{TestDeployment, previous_release, succeeded};
use crate::security::upgrade::start_open;

const COORDINATORS: [&str; 3] = ["c1", "c2", "c3"];
const WORKERS: [&str; 2] = ["w1", "w2"];

const INSECURE: &str = "--insecure";

/// A cluster of the release's processes with a running job. Each server that starts later is of this build.
struct ReleasedCluster {
    site: TestDeployment,
    job: JobId,
    /// The option that names the coordinators to a task manager.
    addresses: String,
    programs: TempDir,
}

impl ReleasedCluster {
    /// Returns `None` after a reported skip.
    async fn start(job_options: &str) -> Result<Option<Self>> {
        let Some((programs, servers)) = previous_release()? else { return Ok(None) };
        let mut site = TestDeployment::new()?;
        std::os::unix::fs::symlink(programs.path().join("tidemill-test-job"), site.path("old-job"))?;
        site.programs = servers;
        let addresses = start_open(&mut site, &[INSECURE]).await?;
        let job = site.start_orders("admin", "old-job", job_options).await?;
        site.programs = Programs::find()?;
        Ok(Some(Self { site, job, addresses, programs }))
    }

    /// Runs the release's command line.
    fn run_old(&self, words: &[&str]) -> Result<String> {
        let mut command = Command::new(self.programs.path().join("tidemill"));
        command.args(words).args(["--coordinators", &self.site.coordinators().join(",")]);
        succeeded(command.current_dir(self.site.path("")).env("XDG_CONFIG_HOME", self.site.path("home")).output()?)
    }

    async fn start_workers(&mut self) -> Result<()> {
        for name in WORKERS {
            self.site.start(name, &[INSECURE, &self.addresses]).await?;
        }
        self.site.until_complete().await
    }

    /// Kills all servers, and starts those of this build on their folders.
    async fn replace_all(&mut self) -> Result<()> {
        self.site.running.clear();
        for name in COORDINATORS {
            self.site.start(name, &[INSECURE]).await?;
        }
        self.start_workers().await
    }

    /// Checks that the job has restored a checkpoint, and writes each result once.
    async fn finish(&self) -> Result<()> {
        assert!(self.site.until_checkpoint(self.job).await?.restored_checkpoint.is_some());
        self.site.finish_orders(self.job).await.map(drop)
    }
}

#[tokio::test]
async fn job_survives_a_rolling_upgrade() -> Result<()> {
    let Some(mut old) = ReleasedCluster::start("").await? else { return Ok(()) };
    for name in COORDINATORS {
        old.site.start(name, &[INSECURE]).await?;
        assert_eq!(old.site.until_checkpoint(old.job).await?.restarts, 0, "coordinators restart no job");
    }
    let cluster = old.site.client().leader_status().await?.cluster;
    assert_eq!(old.site.text(&format!("checkpoints/{}/_owner", old.job)).trim(), cluster.to_string());
    for name in WORKERS {
        old.site.start(name, &[INSECURE, &old.addresses]).await?;
        old.site.until_complete().await?;
        old.site.until_checkpoint(old.job).await?;
    }
    old.finish().await
}

/// Reads a number from a coordinator's page `/raft`.
async fn raft_index(site: &TestDeployment, name: &str, field: &str) -> Option<u64> {
    let page = http::body(http::get(&site.address(name, "http"), "/raft").await.ok()?).ok()?;
    serde_json::from_str::<Value>(&page).ok()?[field].as_u64()
}

async fn transfer_to(site: &TestDeployment, name: &str) -> Result<()> {
    // The leader refuses a successor that it has not heard yet.
    let is_done = async || site.run("admin", &format!("cluster transfer-leader {name}")).ok();
    poll(&format!("{name} takes over"), is_done).await.map(drop)
}

#[tokio::test]
async fn mixed_cluster_works_under_either_release() -> Result<()> {
    const OPTIONS: [&str; 2] = [INSECURE, "-Dcoordinator.raft.snapshot-every=10"];
    let Some((_programs, released)) = previous_release()? else { return Ok(()) };
    let mut site = TestDeployment::new()?;
    site.programs = released.clone();
    start_open(&mut site, &OPTIONS).await?;
    let programs_of = |name: &str| if name == "c2" { Programs::find() } else { Ok(released.clone()) };
    site.programs = programs_of("c2")?;
    site.start("c2", &OPTIONS).await?;
    for (leader, follower) in [("c1", "c2"), ("c2", "c1")] {
        transfer_to(&site, follower).await?;
        transfer_to(&site, leader).await?;

        // The follower misses entries that the leader then discards, so only a snapshot can help it.
        site.kill(follower);
        let missed = site.client().leader_status().await?.last_log_index + 1;
        poll("the leader discards the entries", async || {
            site.client().drain("w1").await.ok()?;
            raft_index(&site, leader, "purged_index").await.filter(|purged| *purged > missed)
        })
        .await?;

        // The restarted leader must campaign. It needs the other release's vote, and then its acknowledgements.
        for name in COORDINATORS {
            site.kill(name);
        }
        for name in [leader, follower] {
            site.programs = programs_of(name)?;
            site.start(name, &OPTIONS).await?;
        }
        site.until_complete().await?;
        site.client().drain("w1").await?;
        assert!(raft_index(&site, follower, "snapshot_index").await > Some(missed));
        site.programs = programs_of("c3")?;
        site.start("c3", &OPTIONS).await?;
    }
    Ok(())
}

#[tokio::test]
async fn killed_cluster_continues_its_job() -> Result<()> {
    let Some(mut old) = ReleasedCluster::start("").await? else { return Ok(()) };
    old.replace_all().await?;
    old.finish().await
}

#[tokio::test]
async fn rebuilt_job_continues_from_a_savepoint() -> Result<()> {
    for backend in ["heap", "rocksdb"] {
        let options = format!("-Dstate.backend.type={backend} ");
        let Some(mut old) = ReleasedCluster::start(&options).await? else { return Ok(()) };
        let savepoint = format!("file://{}", old.site.path("savepoint").display());
        old.run_old(&["stop", &old.job.to_string(), &savepoint])?;
        old.replace_all().await?;
        let job = old.site.submit_orders("admin", "JOB", &format!("{options}-s {savepoint} ")).await?;
        old.site.finish_orders(job).await?;
    }
    Ok(())
}

#[tokio::test]
async fn restored_backup_continues_its_job() -> Result<()> {
    let Some(mut old) = ReleasedCluster::start("").await? else { return Ok(()) };
    for name in WORKERS {
        old.site.kill(name);
    }
    let client = old.site.client();
    let is_down = async || client.get_job(old.job).await.ok().filter(|job| job.restarts > 0);
    poll("the job has lost its workers", is_down).await?;
    let backup: Value = serde_json::from_str(&old.run_old(&["admin", "backup", "backup", "--json"])?)?;
    old.site.running.clear();
    fs::remove_dir_all(old.site.path("c1"))?;

    let raft = old.site.address("c1", "raft");
    let client = old.site.address("c1", "client");
    let words = format!("admin restore backup --dir c1 --name c1 --raft {raft} --client {client} --confirm");
    let cluster = backup["cluster"].as_str().context("the backup names no cluster")?;
    let phrase = format!("new cluster from backup of {cluster} at {}", backup["log_index"]);
    succeeded(old.site.command("admin", &words).arg(phrase).output()?)?;
    old.site.start("c1", &[INSECURE]).await?;
    old.start_workers().await?;
    old.finish().await
}
