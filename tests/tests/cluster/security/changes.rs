//! Changes of users, tokens and keys reach what is already running.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;
use tidemill::job_client::JobClient;
use tidemill_test_servers::{WAIT_LIMIT, pace, poll};
use tidemill_tests::cluster::is_alive;
use tidemill_tests::skip::is_root_or_skip;

use super::probes::CallerCredentials;
use super::site::{REMOTE, TestDeployment, succeeded};

#[tokio::test]
async fn revoking_access_lists_affected_jobs_and_ends_streams_and_executors() -> Result<()> {
    let mut site = TestDeployment::secured(1, 2, &[]).await?;
    site.add_user("ann", "submitter")?;
    site.add_user("bob", "submitter")?;
    site.set_secret("ann", "db", "sesame-4711")?;
    for how in ["panic", "exit"] {
        site.refused("ann", &format!("run -Drestart-strategy.type=none JOB -- spill db {how}"), "pg://ann:***@db")?;
    }
    assert!(!site.text("c1.log").contains("sesame"));

    let (job, host) = site.start_small_orders("ann", "").await?;
    assert!(
        site.run("bob", "list")?.contains(" ann\n")
            && site.run("bob", &format!("status {job}"))?.contains("Owner       ann")
    );
    site.refused("admin", "user remove ann", &job.to_string())?;
    let given = site.command("admin", &format!("job give {job} bob")).output()?;
    assert!(String::from_utf8(given.stderr)?.contains("bob, who lacks db"));

    let anns = JobClient::new(site.coordinators()).with_token(&site.token("ann")?);
    let mut removed = false;
    let remove = |_: &_| assert!(std::mem::replace(&mut removed, true) || site.run("admin", "user remove ann").is_ok());
    assert!(anns.watch_job(job, remove).await.is_err_and(|error| error.to_string().contains("token is not accepted")));

    let attempts = site.client().get_job(job).await?.attempts;
    let executor = attempts[0].process_id.context("an executor")?;
    site.run("admin", &format!("security revoke {host}"))?;
    site.until_logged(&host, "the cluster refuses this task manager: its key was revoked").await?;
    assert!(!is_alive(executor) && site.run("admin", "security status")?.contains(&format!("revoked  {host}")));
    site.kill(&host);
    site.finish_orders(job).await?;

    site.write("token", site.run("admin", "user reset bob --valid 1d")?)?;
    site.run("bob", "login token")?;
    site.write("token", site.run("admin", "user reset bob --valid 0s")?)?;
    site.refused("bob", "login token", "the token has expired")?;
    assert!(
        String::from_utf8(site.command("admin", "user remove admin").output()?.stderr)?
            .contains("no administrator is left")
    );
    Ok(())
}

async fn rotate(site: &TestDeployment) -> Result<()> {
    poll("the rotation ends", || async { site.run("admin", "security rotate-ca").ok() }).await.map(drop)
}

#[tokio::test]
async fn fresh_join_token_replaces_outdated_credentials() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[]).await?;
    let backup: Value = serde_json::from_str(&site.run("admin", "admin backup backup --json")?)?;
    assert_eq!(fs::metadata(site.path("backup"))?.permissions().mode() & 0o777, 0o600);
    let stored = fs::read(site.path("w1/credentials"))?;
    rotate(&site).await?;
    let first_ca = site.token("admin")?.trust.authorities.remove(0);
    let has_first = |bytes: &[u8]| bytes.windows(first_ca.len()).any(|part| part == first_ca);
    assert!(has_first(&stored));
    poll("w1 drops the first CA", || async {
        fs::read(site.path("w1/credentials")).ok().filter(|now| !has_first(now))
    })
    .await?;

    let key = site.text("c1/cluster.key");
    site.running.clear();
    fs::remove_dir_all(site.path("c1")).and_then(|()| fs::create_dir(site.path("c1")))?;
    site.write("c1/cluster.key", key)?;
    let [raft, client] = ["raft", "client"].map(|port| site.address("c1", port));
    let phrase = format!(
        "new cluster from backup of {} at {}",
        backup["cluster"].as_str().context("an id")?,
        backup["log_index"]
    );
    let words = format!("admin restore backup --dir c1 --name c1 --raft {raft} --client {client} --confirm");
    succeeded(site.command("own", &words).arg(phrase).output()?)?;
    site.start("c1", &[REMOTE]).await?;
    site.write("taskmanager", site.run("admin", "security join-token taskmanager")?)?;
    site.start("w1", &[REMOTE, "-Dsecurity.join-file=taskmanager"]).await?;
    site.until_complete().await?;
    site.until_logged("w1", "run `chmod 600`").await?;

    let refusal = site.start("c2", &[REMOTE, "-Dsecurity.join-file=absent"]).await.err().context("c2 has no keys")?;
    assert!(refusal.to_string().contains("join-token coordinator"), "{refusal}");

    // The prepared folder holds the first CA, which the cluster now leaves behind.
    rotate(&site).await?;
    site.start("c2", &[REMOTE, "-Dsecurity.join-file=keys"]).await?;
    site.write("coordinator", site.run("admin", "security join-token coordinator")?)?;
    site.start("c2", &[REMOTE, "-Dsecurity.join-file=coordinator"]).await?;
    let add = format!("cluster add {}", site.address("c2", "raft"));
    poll("c2 is added", || async { site.run("admin", &add).ok() }).await?;
    site.until_complete().await
}

#[tokio::test]
async fn unmapped_uid_in_a_user_namespace_is_no_administrator() -> Result<()> {
    if !is_root_or_skip() {
        return Ok(());
    }
    let mut site = TestDeployment::new()?;
    let script = format!("#!/bin/sh\nexec unshare --map-user=65534 {} \"$@\"\n", site.programs.coordinator.display());
    site.write("rootless.sh", script)?;
    // A file that this process has written may still be open in another test's fork, and then cannot be executed.
    succeeded(std::process::Command::new("install").args([site.path("rootless.sh"), site.path("rootless")]).output()?)?;
    site.programs.coordinator = site.path("rootless");
    site.start("c1", &[]).await?;
    site.until_logged("c1", "cannot recognize this process's own user").await?;
    let mut init = std::process::Command::new("setpriv");
    init.args(["--reuid=4242", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"])
        .arg(site.command("", "").get_program());
    let output = init
        .args(["cluster", "init", "--coordinators", &site.address("c1", "client")])
        .stdin(Stdio::null())
        .output()?;
    assert!(String::from_utf8_lossy(&output.stderr).contains("access denied"), "{output:?}");
    Ok(())
}

#[tokio::test]
async fn coordinator_keeps_answering_while_its_key_file_hangs() -> Result<()> {
    let mut site = TestDeployment::secured(3, 0, &[]).await?;
    let follower = if site.leader().await? == "c3" { "c2" } else { "c3" };
    // Reading a pipe without a writer blocks, as a hanging disk does.
    let key = site.path(follower).join("cluster.key");
    fs::remove_file(&key)?;
    assert!(std::process::Command::new("mkfifo").arg(&key).status()?.success());
    site.add_user("ann", "viewer")?;
    pace(Duration::from_secs(2)).await;
    let probe = CallerCredentials::user(&site.token("admin")?);
    assert_eq!(tokio::time::timeout(WAIT_LIMIT, probe.get(&site, follower, "/health")).await??, 200);
    site.kill(follower);
    Ok(())
}

#[test]
fn repeated_prepare_keeps_the_tokens_after_the_keyring_is_deleted() -> Result<()> {
    let site = TestDeployment::new()?;
    site.run("admin", "security prepare keys")?;
    let token = site.text("keys/admin.token");
    fs::remove_file(site.path("keys/coordinator.join"))?;
    site.run("admin", "security prepare keys")?;
    assert!(site.text("keys/admin.token") == token && !site.path("keys/coordinator.join").exists());
    site.write("keys/.incomplete", "")?;
    site.run("admin", "security prepare keys")?;
    assert!(site.text("keys/admin.token") != token && site.path("keys/coordinator.join").exists());
    Ok(())
}
