//! One machine hangs, or loses the shared storage while its processes run. The chaos suite `sick` has the other faults.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tidemill::job_client::{CheckpointSettings, JobDetails};
use tidemill_model::execution::FailureKind;
use tidemill_model::mutant;
use tidemill_test_servers::{http, poll};
use tidemill_tests::cluster::sorted_lines;
use tidemill_tests::counting;
use tidemill_tests::load::waiting_job;
use tidemill_tests::skip::{is_root_or_skip, skip};

use crate::security::site::{TestDeployment, succeeded};
use crate::security::upgrade::start_open;

/// Returns `None` after a reported skip.
async fn start() -> Result<Option<TestDeployment>> {
    start_with(|_| Vec::new()).await
}

async fn start_with(options: impl Fn(&TestDeployment) -> Vec<String>) -> Result<Option<TestDeployment>> {
    let Some(mut site) = machines()? else { return Ok(None) };
    let options = options(&site);
    let options: Vec<&str> = options.iter().map(String::as_str).chain(["--insecure"]).collect();
    start_open(&mut site, &options).await?;
    Ok(Some(site))
}

/// Starts one coordinator instead of three, for faults that only task managers notice.
async fn start_workers() -> Result<Option<TestDeployment>> {
    let Some(mut site) = machines()? else { return Ok(None) };
    site.start("c1", &["--insecure"]).await?;
    site.run("admin", "cluster init")?;
    let addresses = format!("-Dcoordinator.addresses={}", site.address("c1", "client"));
    for name in ["w1", "w2"] {
        site.start(name, &["--insecure", &addresses]).await?;
    }
    site.until_complete().await?;
    Ok(Some(site))
}

/// Returns a deployment without servers, each of which will have its own mounts.
fn machines() -> Result<Option<TestDeployment>> {
    if !is_root_or_skip() {
        return Ok(None);
    }
    let mut site = TestDeployment::new()?;
    site.has_own_mounts = true;
    if let Ok(name) = std::env::var(mutant::VARIABLE) {
        site.write(mutant::VARIABLE, name)?;
    }
    fs::create_dir(site.path("checkpoints"))?;
    let tried = Command::new("unshare")
        .args(["--mount", "mount", "-t", "tmpfs", "none"])
        .arg(site.path("checkpoints"))
        .output()?;
    if let Err(error) = succeeded(tried) {
        skip(&format!("cannot mount: {error}"));
        return Ok(None);
    }
    Ok(Some(site))
}

/// Runs `mount` or `umount` on the checkpoint folder of one server's machine.
fn on_machine(site: &TestDeployment, name: &str, words: &str) -> Result<()> {
    let mut command = Command::new("nsenter");
    command.args(["--mount", "--target", &site.running[name].0.id().to_string()]).args(words.split(' '));
    succeeded(command.arg(site.path("checkpoints")).output()?).map(drop)
}

#[tokio::test]
async fn job_outlasts_the_lost_mounts_of_its_leader_and_a_worker() -> Result<()> {
    let Some(site) = start().await? else { return Ok(()) };
    let (job, host) = site.start_small_orders("admin", "").await?;
    let leader = site.leader().await?;
    on_machine(&site, &leader, "mount -t tmpfs none")?;
    site.until_alarm(&format!("coordinator {leader} cannot use checkpoint folder")).await?;
    assert_eq!(site.until_checkpoint(job).await?.restarts, 0);
    assert_ne!(site.leader().await?, leader);
    let address = site.address(&leader, "http");
    poll("it is not ready", async || http::get(&address, "/ready").await.ok().filter(|it| it.contains("cannot use")))
        .await?;

    on_machine(&site, &host, "mount -t tmpfs none")?;
    site.until_alarm(&format!("task manager {host} cannot use checkpoint folder")).await?;
    let moved = site.until_checkpoint(job).await?;
    assert!(moved.attempts.iter().all(|attempt| attempt.task_manager.as_ref().is_some_and(|name| name.0 != host)));

    on_machine(&site, &leader, "umount --lazy")?;
    on_machine(&site, &host, "umount --lazy")?;
    site.until_no_alarm().await?;
    let address = site.address(&host, "http");
    poll("the worker is ready again", async || http::body(http::get(&address, "/ready").await.ok()?).ok()).await?;
    site.finish_orders(job).await.map(drop)
}

#[tokio::test]
async fn first_job_starts_under_a_leader_without_the_mount() -> Result<()> {
    for (mode, options) in [("rw", ""), ("ro", "--key orders ")] {
        let Some(site) = start().await? else { return Ok(()) };
        let leader = site.leader().await?;
        on_machine(&site, &leader, &format!("mount -t tmpfs -o {mode} none"))?;
        let (job, _) = site.start_small_orders("admin", options).await?;
        site.until_alarm(&format!("coordinator {leader} cannot use checkpoint folder")).await?;
        assert_eq!(site.finish_orders(job).await?.restarts, 0);
    }
    Ok(())
}

#[tokio::test]
async fn no_row_is_lost_with_the_mount_of_the_output() -> Result<()> {
    let Some(site) = start_workers().await? else { return Ok(()) };
    // The sink's folder is the mount point, which stays writable.
    let output = site.path("checkpoints");
    let options = format!(
        "-Dexecution.checkpointing.interval=200ms -Dexecution.checkpointing.dir={}",
        site.path("state").display()
    );
    site.run("admin", &format!("run --detached -p 1 {options} JOB -- counting 100 {}", output.display()))?;
    let job = site.newest_job().await?;
    let before = site.until_checkpoint(job).await?;
    let host = before.attempts[0].task_manager.clone().context("a task manager")?;

    on_machine(&site, &host.0, "mount -t tmpfs none")?;
    let client = site.client();
    poll("the job restarts", async || client.get_job(job).await.ok().filter(|job| job.restarts > 0)).await?;
    let moved = site.until_checkpoint(job).await?;
    let other = moved.attempts[0].task_manager.clone().context("a task manager")?;
    assert_ne!(other, host);

    on_machine(&site, &host.0, "umount --lazy")?;
    on_machine(&site, &other.0, &format!("mount --bind -o ro {}", output.display()))?;
    let has_returned = |job: &JobDetails| job.attempts.iter().all(|it| it.task_manager.as_ref() == Some(&host));
    poll("the job leaves the read-only mount", async || client.get_job(job).await.ok().filter(has_returned)).await?;
    site.until_checkpoint(job).await?;
    client.drain_job(job).await?;
    assert!(counting::check(&output, 1)? > 0);
    Ok(())
}

#[tokio::test]
async fn submission_gets_past_a_first_coordinator_that_hangs() -> Result<()> {
    let site = TestDeployment::secured(3, 1, &["-Dparallelism.default=2"]).await?;
    site.run("admin", "cluster transfer-leader c2")?;
    kill_process(Pid::from_child(&site.running["c1"].0), Signal::STOP)?;
    site.run("admin", &format!("run --coordinators {} JOB -- numbers 10 1000 out", site.coordinators().join(",")))
        .map(drop)
}

#[tokio::test]
async fn rest_stop_under_a_leader_without_the_mount_leaves_a_savepoint() -> Result<()> {
    let Some(site) = start().await? else { return Ok(()) };
    let options = format!(
        "-Dexecution.checkpointing.interval=200ms -Dexecution.checkpointing.dir={}",
        site.path("state").display()
    );
    site.run("admin", &format!("run --detached -p 1 {options} JOB -- counting 100 out"))?;
    let job = site.newest_job().await?;
    site.until_checkpoint(job).await?;
    let leader = site.leader().await?;
    on_machine(&site, &leader, "mount -t tmpfs none")?;

    let savepoints = site.path("checkpoints");
    let body = serde_json::json!({ "targetDirectory": savepoints }).to_string();
    let address = site.address(&leader, "http");
    let stop = || http::send(&address, &format!("POST /jobs/{job}/stop"), body.as_bytes());
    let until_refused = async |answer: &str, reason: &str| {
        let path = format!("/jobs/{job}/savepoints/{}", answer.rsplit('"').nth(1).context("a request id")?);
        poll(reason, async || http::get(&address, &path).await.ok().filter(|it| it.contains(reason))).await
    };
    // One follower's word against the leader's decides nothing.
    let follower = Pid::from_child(&site.running[if leader == "c3" { "c2" } else { "c3" }].0);
    kill_process(follower, Signal::STOP)?;
    until_refused(&stop()?, "one does not answer").await?;
    site.until_checkpoint(job).await?;

    kill_process(follower, Signal::CONT)?;
    poll("it answers", async || site.run("admin", "cluster status").ok().filter(|it| it.contains("3 of 3"))).await?;
    let other = if leader == "c1" { "c2" } else { "c1" };
    on_machine(&site, other, "mount -t tmpfs none")?;
    until_refused(&stop()?, "do not share that folder").await?;
    on_machine(&site, other, "umount --lazy")?;
    assert!(stop()?.starts_with("HTTP/1.1 202"));
    poll("the job's checkpoints are moved", async || (!site.path(&format!("state/{job}")).exists()).then_some(()))
        .await?;
    assert!(fs::read_dir(savepoints)?.flatten().any(|savepoint| savepoint.path().join("_metadata").exists()));
    Ok(())
}

/// Restarts a task manager on a machine that a shell command has prepared.
async fn restart_after(site: &mut TestDeployment, name: &str, preparation: &str, options: &str) -> Result<()> {
    let script = format!("{name}.sh");
    let program = std::mem::replace(&mut site.programs.task_manager, PathBuf::from(format!("./{script}")));
    site.write(&script, format!("#!/bin/sh -e\n{preparation}\nexec {} \"$@\"\n", program.display()))?;
    fs::set_permissions(site.path(&script), fs::Permissions::from_mode(0o755))?;
    let addresses = format!("-Dcoordinator.addresses={}", site.coordinators().join(","));
    let options: Vec<&str> = ["--insecure", &addresses].into_iter().chain(options.split(' ')).collect();
    site.start(name, &options).await?;
    site.programs.task_manager = program;
    site.until_complete().await
}

#[tokio::test]
async fn first_batch_job_avoids_a_new_worker_without_the_default_folder() -> Result<()> {
    let default = |site: &TestDeployment| {
        vec![format!("-Dexecution.checkpointing.dir={}", site.path("checkpoints/state").display())]
    };
    let Some(mut site) = start_with(default).await? else { return Ok(()) };
    // It has the most free slots, and its second error comes after the submission.
    let options = "-Dtaskmanager.numberOfTaskSlots=8 -Dhealth.check-interval=10s -Dhealth.check-timeout=1min";
    restart_after(&mut site, "w1", "mount -t tmpfs none checkpoints", options).await?;
    let output = site.path("checkpoints/out");
    site.run("admin", &format!("run -p 2 JOB -- numbers 10 1000 {}", output.display()))?;
    assert_eq!(sorted_lines(&output)?.len(), 26);
    assert_eq!(site.client().get_job(site.newest_job().await?).await?.restarts, 0);
    site.until_alarm("task manager w1 cannot use checkpoint folder").await?;

    // Without a fit task manager, only jobs that write elsewhere run.
    site.stop("w2").await?;
    let client = site.client();
    poll("w2 is gone", async || client.leader_status().await.ok().filter(|it| it.task_managers.len() == 1)).await?;
    site.run("admin", "run JOB -- numbers 10 1000 elsewhere")?;
    let run = format!("run -Drestart-strategy.type=none JOB -- numbers 10 1000 {}", output.display());
    site.refused("admin", &run, "_owner, which others share; mount the shared file system")
}

#[tokio::test]
async fn job_with_its_own_folder_keeps_off_an_idle_worker_without_the_mount() -> Result<()> {
    let Some(mut site) = start().await? else { return Ok(()) };
    // It has the most free slots.
    restart_after(&mut site, "w1", "mount -t tmpfs none checkpoints", "-Dtaskmanager.numberOfTaskSlots=8").await?;
    let folder = |name: &str| site.path("checkpoints").join(name).display().to_string();
    for name in ["first", "second", "third"] {
        let mut job = waiting_job();
        job.settings.checkpointing = Some(CheckpointSettings { directory: folder(name), ..Default::default() });
        site.client().submit_job(&job).await?;
    }
    site.until_alarm(&format!("task manager w1 cannot use checkpoint folder {}", folder("second"))).await?;
    let address = site.address("w1", "http");
    poll("it is avoided", async || http::get(&address, "/ready").await.ok().filter(|it| it.contains("cannot use")))
        .await?;

    let options = format!("-Dexecution.checkpointing.interval=200ms -Dexecution.checkpointing.dir={}", folder("own"));
    site.run("admin", &format!("run --detached -p 1 {options} JOB -- counting 100 out"))?;
    let job = site.until_checkpoint(site.newest_job().await?).await?;
    assert_eq!(job.restarts, 0);
    assert!(job.attempts.iter().all(|attempt| attempt.task_manager.as_ref().is_some_and(|name| name.0 == "w2")));
    Ok(())
}

#[tokio::test]
async fn first_job_of_a_new_cluster_refuses_a_worker_without_the_mount() -> Result<()> {
    let Some(mut site) = machines()? else { return Ok(()) };
    let default = format!("-Dexecution.checkpointing.dir={}", site.path("checkpoints/state").display());
    site.start("c1", &["--insecure", &default]).await?;
    site.run("admin", "cluster init")?;
    site.start("c2", &["--insecure", &default]).await?;
    site.run("admin", &format!("cluster add {}", site.address("c2", "raft")))?;
    restart_after(&mut site, "w1", "mount -t tmpfs none checkpoints", "-Dtaskmanager.numberOfTaskSlots=2").await?;
    let output = site.path("checkpoints/out");
    let run = format!("run -p 1 -Drestart-strategy.type=none JOB -- numbers 10 1000 {}", output.display());
    site.refused("admin", &run, "_owner, which others share")
}

#[tokio::test]
async fn no_sink_writes_below_a_mount_that_is_missing() -> Result<()> {
    let Some(mut site) = start_workers().await? else { return Ok(()) };
    site.kill("w2");
    let mount = site.path("checkpoints");
    let required = format!("-Dtaskmanager.required-mounts={}", mount.display());
    restart_after(&mut site, "w1", "", &required).await?;
    site.until_alarm("is not mounted (taskmanager.required-mounts); mount it").await?;
    for sink in ["numbers 10 1000", "counting 100", "marking"] {
        let options = "-Drestart-strategy.type=none -Dexecution.checkpointing.interval=1s";
        let state = format!("-Dexecution.checkpointing.dir={}", site.path("state").display());
        let run = format!("run -p 1 {options} {state} JOB -- {sink} {}/out", mount.display());
        site.refused("admin", &run, "is not mounted; mount it, or remove it from taskmanager.required-mounts")?;
    }
    assert_eq!(fs::read_dir(&mount)?.count(), 0);

    fs::create_dir(site.path("share"))?;
    on_machine(&site, "w1", &format!("mount --bind {}", site.path("share").display()))?;
    site.until_no_alarm().await?;
    site.run("admin", &format!("run -p 2 JOB -- numbers 10 1000 {}/out", mount.display()))?;
    assert_eq!(sorted_lines(&site.path("share/out"))?.len(), 26);
    Ok(())
}

#[tokio::test]
async fn job_leaves_a_worker_whose_fstab_mount_has_failed() -> Result<()> {
    let Some(mut site) = start_workers().await? else { return Ok(()) };
    let mount = site.path("checkpoints");
    fs::create_dir(site.path("etc"))?;
    site.write("etc/fstab", format!("files:/out {} nfs4 nofail 0 0\n", mount.display()))?;
    let with_fstab = "mount -t tmpfs none /etc; cp etc/fstab /etc";
    restart_after(&mut site, "w1", with_fstab, "-Dtaskmanager.numberOfTaskSlots=8").await?;
    site.run("admin", &format!("run -p 1 JOB -- numbers 10 1000 {}/out", mount.display()))?;
    let job = site.client().get_job(site.newest_job().await?).await?;
    let cause = job.history.iter().find_map(|entry| entry.cause.as_ref()).context("a failure")?;
    assert!(cause.message.contains("remove it from /etc/fstab"), "{}", cause.message);
    assert!(job.attempts.iter().all(|attempt| attempt.task_manager.as_ref().is_some_and(|name| name.0 == "w2")));
    Ok(())
}

/// A shell command that adds a network file system at `checkpoints` to the kernel's table. It has no server.
const NETWORK_MOUNT: &str =
    "mount -i -t fuse.ceph -o fd=3,rootmode=40000,user_id=0,group_id=0 files checkpoints 3<>/dev/fuse";

#[tokio::test]
async fn no_sink_writes_where_another_worker_has_had_a_mount() -> Result<()> {
    let Some(mut site) = start().await? else { return Ok(()) };
    let mount = site.path("checkpoints");
    let tried = Command::new("unshare").args(["-m", "sh", "-c", NETWORK_MOUNT]).current_dir(site.path("")).output()?;
    if let Err(error) = succeeded(tried) {
        skip(&format!("cannot use FUSE: {error}"));
        return Ok(());
    }
    restart_after(&mut site, "w2", NETWORK_MOUNT, "-Dtaskmanager.numberOfTaskSlots=2").await?;
    // Its first heartbeat has arrived once a job has run there.
    site.run("admin", "run -p 4 JOB -- numbers 10 1000 elsewhere")?;
    site.stop("w2").await?;
    let client = site.client();
    poll("w2 is gone", async || client.leader_status().await.ok().filter(|it| it.task_managers.len() == 1)).await?;
    let run = format!("run -p 1 -Drestart-strategy.type=none JOB -- numbers 10 1000 {}/out", mount.display());
    let reason = "is on this machine's own disk, although a task manager has had a network file system there";
    site.refused("admin", &run, reason)?;
    on_machine(&site, "w1", "mount -t tmpfs none")?;
    site.refused("admin", &run, reason)?;

    // Neither the next leader nor the next task manager has heard from a machine with the mount.
    site.stop("w1").await?;
    let follower = if site.leader().await? == "c1" { "c2" } else { "c1" };
    site.run("admin", &format!("cluster transfer-leader {follower}"))?;
    let addresses = format!("-Dcoordinator.addresses={}", site.coordinators().join(","));
    site.start("w3", &["--insecure", &addresses]).await?;
    site.refused("admin", &run, reason)?;
    assert_eq!(fs::read_dir(&mount)?.count(), 0);

    site.stop("w3").await?;
    site.start("w3", &["--insecure", &addresses, &format!("-Dtaskmanager.local-folders={}", mount.display())]).await?;
    site.run("admin", &run)?;
    assert_eq!(sorted_lines(&mount.join("out"))?.len(), 26);
    Ok(())
}

#[tokio::test]
async fn subtask_restarts_when_a_mount_hides_its_open_file() -> Result<()> {
    let Some(site) = start_workers().await? else { return Ok(()) };
    let options = format!(
        "-Dexecution.runtime-mode=streaming -Dexecution.checkpointing.interval=200ms -Dexecution.checkpointing.dir={}",
        site.path("state").display()
    );
    let client = site.client();
    for kind in ["staged", ""] {
        let output = site.path(&format!("checkpoints/out{kind}"));
        site.run(
            "admin",
            format!("run --detached -p 1 {options} JOB -- numbers 100000 10 {} {kind}", output.display()).trim(),
        )?;
        let job = site.newest_job().await?;
        let host = site.until_checkpoint(job).await?.attempts[0].task_manager.clone().context("a task manager")?;
        on_machine(&site, &host.0, "mount -t tmpfs none")?;
        let failed = async || client.get_job(job).await.ok().filter(|job| job.restarts > 0);
        let history = poll("the subtask fails", failed).await?.history;
        let cause = history.iter().find_map(|entry| entry.cause.as_ref()).context("a failure")?;
        assert!(cause.message.contains("no longer the folder"), "{}", cause.message);
        on_machine(&site, &host.0, "umount --lazy")?;
        site.until_checkpoint(job).await?;
        site.run("admin", &format!("cancel {job} --wait"))?;
    }
    Ok(())
}

#[tokio::test]
async fn read_only_worker_costs_a_job_two_restarts_at_most() -> Result<()> {
    let Some(site) = start().await? else { return Ok(()) };
    let strategy = ["type=fixed-delay", "fixed-delay.attempts=2", "fixed-delay.delay=1ms"];
    let strategy = strategy.map(|option| format!("-Drestart-strategy.{option}")).join(" ");
    let options = format!(
        "-Dexecution.checkpointing.interval=100ms -Dexecution.checkpointing.dir={}",
        site.path("checkpoints/state").display()
    );
    site.run("admin", &format!("run --detached -p 1 {strategy} {options} JOB -- counting 1000 out"))?;
    let job = site.newest_job().await?;
    let host = site.until_checkpoint(job).await?.attempts[0].task_manager.clone().context("a task manager")?;
    on_machine(&site, &host.0, "mount -t tmpfs -o ro none")?;
    let client = site.client();
    poll("the job restarts", async || client.get_job(job).await.ok().filter(|job| job.restarts > 0)).await?;
    site.until_checkpoint(job).await.map(drop)
}

#[tokio::test]
async fn worker_fetches_a_damaged_program_again() -> Result<()> {
    let site = TestDeployment::secured(1, 1, &[]).await?;
    site.run("admin", "run JOB -- numbers 10 1000 first")?;
    let cached = site.path(&format!("w1/artifacts/{}", site.client().programs().await?.programs[0].id));
    fs::remove_file(&cached)?;
    fs::write(&cached, "damaged")?;
    site.run("admin", "run JOB -- numbers 10 1000 second")?;
    fs::set_permissions(&cached, fs::Permissions::from_mode(0o644))?;
    site.run("admin", "run JOB -- numbers 10 1000 third").map(drop)
}

#[tokio::test]
async fn subtask_that_a_rescale_adds_refuses_another_output_folder() -> Result<()> {
    let Some(site) = start_workers().await? else { return Ok(()) };
    let options = format!(
        "-Dexecution.checkpointing.interval=200ms -Dexecution.checkpointing.dir={}",
        site.path("state").display()
    );
    site.run(
        "admin",
        &format!("run --detached -p 1 {options} JOB -- marking {}", site.path("checkpoints/out").display()),
    )?;
    let job = site.newest_job().await?;
    let host = site.until_checkpoint(job).await?.attempts[0].task_manager.clone().context("a task manager")?;
    let other = if host.0 == "w1" { "w2" } else { "w1" };
    on_machine(&site, other, "mount -t tmpfs none")?;

    site.run("admin", &format!("rescale {job} -p 4 --detached"))?;
    let client = site.client();
    let failed = async || client.get_job(job).await.ok().filter(|job| job.restarts > 0);
    let history = poll("a subtask fails", failed).await?.history;
    let cause = history.iter().find_map(|entry| entry.cause.as_ref().filter(|cause| cause.kind == FailureKind::Io));
    let message = &cause.context("a failure")?.message;
    assert!(
        message.starts_with(&format!("on task manager {other}")) && message.contains("not the folder"),
        "{message}"
    );
    Ok(())
}

#[tokio::test]
async fn staged_output_in_two_folders_completes_no_checkpoint() -> Result<()> {
    let Some(site) = start_workers().await? else { return Ok(()) };
    on_machine(&site, "w1", "mount -t tmpfs none")?;
    let options = format!(
        "-Dexecution.runtime-mode=streaming -Drestart-strategy.type=none -Dexecution.checkpointing.interval=200ms \
         -Dexecution.checkpointing.dir={}",
        site.path("state").display()
    );
    let run = format!("run -p 4 {options} JOB -- numbers 100000 10 {} staged", site.path("checkpoints/out").display());
    site.refused("admin", &run, "see different folders there")
}

#[tokio::test]
async fn short_job_leaves_a_bad_worker_before_its_first_checkpoint() -> Result<()> {
    let Some(mut site) = start().await? else { return Ok(()) };
    // It has the most free slots.
    restart_after(&mut site, "w1", "", "-Dtaskmanager.numberOfTaskSlots=8").await?;
    on_machine(&site, "w1", "mount -t tmpfs none")?;
    let output = site.path("checkpoints/out");
    let options = format!(
        "-Dexecution.checkpointing.interval=1h -Dexecution.checkpointing.dir={}",
        site.path("checkpoints").display()
    );
    site.run(
        "admin",
        &format!("run -p 2 -Dexecution.runtime-mode=streaming {options} JOB -- numbers 10 1000 {}", output.display()),
    )?;
    assert_eq!(sorted_lines(&output)?.len(), 26);
    Ok(())
}
