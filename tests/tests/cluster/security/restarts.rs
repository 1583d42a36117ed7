//! Planned restarts: `cluster may-stop`, task managers that drain themselves, and the manual's rolling upgrade.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use tidemill_cli::local_cluster::Programs;
use tidemill_model::release::OLDEST_PEER;
use tidemill_proto::version::RELEASE;
use tidemill_test_servers::{KillOnDrop, poll};

use super::site::{REMOTE, TestDeployment, causes, previous_release};

const DRAINS: &str = "-Dtaskmanager.drain-timeout=10 min";

#[tokio::test]
async fn may_stop_command_refuses_if_quorum_or_jobs_are_at_risk() -> Result<()> {
    let mut site = TestDeployment::secured(3, 1, &[DRAINS]).await?;
    let (job, _) = site.start_small_orders("admin", "").await?;
    site.start("w2", &[REMOTE, "-Dsecurity.join-file=taskmanager"]).await?;
    site.until_complete().await?;
    site.refused("admin", "cluster may-stop c9", "no member, host or zone")?;
    site.run("admin", "cluster may-stop --wait c2")?;
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
    site.refused("admin", &format!("cluster may-stop {}", machine.trim()), "the quorum is 2, and 0 would remain")?;
    site.stop("c2").await?;
    let host = site.host("c3");
    site.refused("admin", &format!("cluster may-stop {host}"), "c2 is down")?;
    site.run("admin", "cluster may-stop --wait c2")?;

    site.run("admin", "cluster may-stop --wait w1")?;
    site.stop("w1").await?;
    site.until_checkpoint(job).await?;
    site.refused("admin", "cluster may-stop w2 --json", "need 2 slots, and 0 are free")?;
    site.start("w1", &[REMOTE, DRAINS]).await?;
    site.until_complete().await?;
    // Unlike w1, it would not drain itself.
    poll("w2 needs a drain", async || site.refused("admin", "cluster may-stop w2", "taskmanager drain w2").ok())
        .await?;
    assert_eq!(causes(&site.finish_orders(job).await?), [], "the drain hands over, although c2 is down");
    Ok(())
}

#[tokio::test]
async fn the_last_task_manager_stops_without_waiting_for_slots() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[DRAINS]).await?;
    site.run("admin", "run -d JOB -- sequence 100000 10 out")?;
    site.run("admin", "run JOB -- collect 1")?;
    site.refused("admin", "cluster may-stop w1", "would start over")?;
    site.stop("w1").await?;
    site.until_logged("w1", "lack 1 slots").await
}

#[tokio::test]
async fn the_manuals_commands_upgrade_the_last_release_during_a_job() -> Result<()> {
    let Some((released, old)) = previous_release()? else { return Ok(()) };
    let mut site = TestDeployment::secured_with(old, 3, 2, &[]).await?;
    std::os::unix::fs::symlink(released.path().join("tidemill-test-job"), site.path("old-job"))?;
    let job = site.start_orders("admin", "old-job", "").await?;
    assert_eq!(site.run("admin", "cluster members")?.matches(OLDEST_PEER).count(), 5);
    site.programs = Programs::find()?;

    let section =
        include_str!("../../../../docs/maintenance.md").split_once("\n## Upgrades\n").context("the section")?.1;
    let commands = section.split("```").nth(1).and_then(|block| block.split_once("\n\n")).context("the commands")?.1;
    // The test gives its own names, and restarts each server in place of ssh and systemd.
    let prelude = "coordinators='c1 c2 c3' taskmanagers='w1 w2'
        tidemill() { \"$0\" \"$@\"; }
        ssh() { echo \"restart $1\"; read -r; }";
    let tidemill = site.command("admin", "");
    let mut shell = Command::new("bash");
    shell.args(["-c", &format!("{prelude}\n{commands}")]).arg(tidemill.get_program());
    shell.envs(tidemill.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut shell = KillOnDrop(shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    for line in BufReader::new(shell.0.stdout.take().context("a pipe")?).lines() {
        if let Some(name) = line?.strip_prefix("restart ") {
            site.stop(name).await?;
            site.start(name, &[REMOTE]).await?;
            writeln!(shell.0.stdin.as_ref().context("a pipe")?)?;
        }
    }
    assert!(shell.0.wait()?.success());
    site.until_complete().await?;
    let members = site.run("admin", "cluster members")?;
    assert_eq!(members.lines().filter(|line| line.ends_with(RELEASE)).count(), 5, "{members}");
    let is_warned = async || site.run("admin", &format!("status {job}")).ok().filter(|it| it.contains("will refuse"));
    let status = poll("the status warns of the job's program", is_warned).await?;
    assert!(status.contains(&format!("built with release {OLDEST_PEER}")), "{status}");
    assert_eq!(causes(&site.finish_orders(job).await?), [], "the drains hand over");
    Ok(())
}
