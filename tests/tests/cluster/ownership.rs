//! Restored and copied clusters leave a running cluster's files alone.

use std::fs;
use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;
use tidemill::job_client::JobClient;
use tidemill_test_servers::poll;

use crate::JOB;
use crate::security::site::{REMOTE, TestDeployment, succeeded};

/// Takes a backup, and returns the phrase that confirms its restore.
fn back_up(site: &TestDeployment) -> Result<String> {
    let backup: Value = serde_json::from_str(&site.run("admin", "admin backup backup --json")?)?;
    Ok(format!(
        "new cluster from backup of {} at {}",
        backup["cluster"].as_str().context("an id")?,
        backup["log_index"]
    ))
}

/// Returns the words of a restore into `dir`. A cluster's only coordinator corrects its addresses.
fn restore_into(site: &TestDeployment, dir: &str) -> Result<String> {
    fs::create_dir_all(site.path(dir))?;
    fs::copy(site.path("c1/cluster.key"), site.path(dir).join("cluster.key"))?;
    Ok(format!("admin restore backup --dir {dir} --name {dir} --raft 127.0.0.1:1 --client 127.0.0.1:1"))
}

fn client_of(site: &TestDeployment, name: &str) -> Result<JobClient> {
    Ok(JobClient::new(vec![site.address(name, "client")]).with_token(&site.token("admin")?))
}

#[tokio::test]
async fn drills_and_copies_leave_the_running_job_alone() -> Result<()> {
    let mut site = TestDeployment::secured(1, 2, &[]).await?;
    let (job, host) = site.start_small_orders("admin", "").await?;
    back_up(&site)?;
    let restore = restore_into(&site, "c2")?;
    site.refused("admin", &restore, "coordinator c1 answers")?;
    // Without the key, only the storage shows that the cluster runs.
    site.refused("admin", &restore.replace("c2", "c3"), "keeps writing to")?;

    let report = site.run("admin", &format!("{restore} --rehearse"))?;
    assert!(report.contains("resumes from checkpoint") && report.contains("This is a rehearsal"), "{report}");
    site.start("c2", &[REMOTE]).await?;
    assert_eq!(client_of(&site, "c2")?.get_job(job).await?.status.name(), "FAILED");
    site.kill("c2");

    site.stop("c1").await?;
    succeeded(Command::new("cp").arg("-a").arg(site.path("c1")).arg(site.path("c4")).output()?)?;
    site.start("c1", &[REMOTE]).await?;
    site.until_checkpoint(job).await?;
    site.start("c4", &[REMOTE]).await?;
    site.until_logged("c4", "runs on a copy of a data directory").await?;
    site.kill("c4");

    site.kill(&host);
    assert!(site.until_checkpoint(job).await?.restored_checkpoint.is_some());
    site.finish_orders(job).await.map(drop)
}

#[tokio::test]
async fn restore_takes_over_a_job_that_was_upgraded_since() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[]).await?;
    let (job, _) = site.start_small_orders("admin", "").await?;
    let phrase = back_up(&site)?;
    site.start("w3", &[REMOTE, "-Dsecurity.join-file=taskmanager"]).await?;
    site.until_complete().await?;
    fs::copy(JOB, site.path("rebuilt"))?;
    fs::File::options().append(true).open(site.path("rebuilt"))?.write_all(b"another build")?;
    site.run("admin", &format!("upgrade {job} rebuilt --trial 1s"))?;
    let programs = site.client().programs().await?.programs;
    let rebuilt = programs.iter().find(|program| program.name == "rebuilt").context("the new program")?.id;
    let stored = site.path(&format!("checkpoints/{job}/_program-{rebuilt}"));
    poll("the program is stored", async || stored.exists().then_some(())).await?;
    site.until_checkpoint(job).await?;
    site.running.clear();

    let restore = restore_into(&site, "c2")? + " --confirm";
    succeeded(site.command("admin", &restore).arg(phrase).output()?)?;
    site.start("c2", &[REMOTE]).await?;
    // The backup does not know this task manager, and its join file is gone.
    site.start("w3", &[REMOTE, &format!("-Dcoordinator.addresses={}", site.address("c2", "client"))]).await?;
    site.until_checkpoint(job).await?;
    poll("w3 is enrolled", async || site.text("c2/audit.jsonl").contains(r#""Enroll","subject":"w3""#).then_some(()))
        .await?;
    assert!(site.client().programs().await?.programs.iter().any(|it| it.id == rebuilt && it.needed_by == [job]));

    // The lost cluster returns.
    site.start("c1", &[REMOTE]).await?;
    let old = client_of(&site, "c1")?;
    let ended = poll("its job ends", async || old.get_job(job).await.ok().filter(|it| it.status.is_terminal())).await?;
    assert!(format!("{:?}", ended.status).contains("has taken over"), "{:?}", ended.status);
    site.kill("c1");
    site.finish_orders(job).await.map(drop)
}

#[tokio::test]
async fn take_over_resumes_the_job_of_a_running_cluster() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[]).await?;
    let (job, _) = site.start_small_orders("admin", "").await?;
    let phrase = back_up(&site)?;
    let restore = restore_into(&site, "c2")? + " --take-over --confirm";
    succeeded(site.command("admin", &restore).arg(phrase).output()?)?;
    let old = client_of(&site, "c1")?;
    poll("the old job ends", async || old.get_job(job).await.ok().filter(|it| it.status.is_terminal())).await?;
    let status = site.command("admin", &format!("status {job}")).output()?.stdout;
    let status = String::from_utf8(status)?;
    assert!(status.contains("has taken over") && !status.contains("Go on"), "{status}");
    site.running.clear();

    site.start("c2", &[REMOTE]).await?;
    site.start("w1", &[REMOTE, &format!("-Dcoordinator.addresses={}", site.address("c2", "client"))]).await?;
    site.finish_orders(job).await.map(drop)
}

#[tokio::test]
async fn job_that_ended_before_a_backup_knew_a_checkpoint_is_not_repeated() -> Result<()> {
    let mut site = TestDeployment::secured(1, 0, &[]).await?;
    let folder = site.path("checkpoints");
    let options = format!("-Dexecution.checkpointing.interval=1h -Dexecution.checkpointing.dir={}", folder.display());
    site.run("admin", &format!("run --detached {options} JOB -- counting 100 out"))?;
    let job = site.newest_job().await?;
    back_up(&site)?;
    site.run("admin", &format!("cancel {job} --wait"))?;
    poll("the job's folder is gone", async || (!folder.join(job.to_string()).exists()).then_some(())).await?;
    site.kill("c1");

    let rehearsal = restore_into(&site, "c2")? + " --rehearse";
    site.refused("admin", &rehearsal, "NOT RESUMED: its checkpoints are gone")?;
    fs::remove_dir_all(folder)?;
    site.refused("admin", &rehearsal, "NOT RESUMED: its folder cannot be read")
}

#[tokio::test]
async fn rehearsal_fails_if_the_newest_checkpoint_is_damaged() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[]).await?;
    let (job, _) = site.start_small_orders("admin", "").await?;
    back_up(&site)?;
    site.until_checkpoint(job).await?;
    site.running.clear();
    for checkpoint in fs::read_dir(site.path(&format!("checkpoints/{job}")))? {
        let metadata = checkpoint?.path().join("_metadata");
        if metadata.exists() {
            fs::write(metadata, "damaged")?;
        }
    }
    site.refused("admin", &(restore_into(&site, "c2")? + " --rehearse"), "its folder holds none that is whole")
}

#[tokio::test]
async fn deleted_folder_is_named_until_it_has_its_owner_again() -> Result<()> {
    let site = TestDeployment::secured(1, 1, &[]).await?;
    let (job, _) = site.start_small_orders("admin", "").await?;
    let folder = site.path(&format!("checkpoints/{job}"));
    fs::rename(&folder, site.path("deleted"))?;
    site.until_alarm(&format!("job {job}: no checkpoint completes")).await?;
    let cluster = site.client().leader_status().await?.cluster;
    let reason = site.client().get_job(job).await?.waiting_reason.unwrap_or_default();
    assert!(reason.contains(&format!("write {cluster} into that file")), "{reason}");

    fs::create_dir_all(&folder)?;
    fs::write(folder.join("_owner"), cluster.to_string())?;
    site.until_no_alarm().await?;
    site.until_checkpoint(job).await.map(drop)
}
