//! Joining, renewal, rotation and restoration of the cluster's own certificates.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec};
use tidemill_security::Token;
use tidemill_test_servers::poll;

use super::probes::CallerCredentials;
use super::site::{REMOTE, TestDeployment};

const BRIEF: &str = "-Dsecurity.certificate-lifetime=5s";

#[tokio::test]
async fn init_creates_the_ca_and_machines_join_with_its_tokens() -> Result<()> {
    let mut site = TestDeployment::new()?;
    site.start("c1", &["-Dcoordinator.bind-host=0.0.0.0"]).await?;
    let first = format!("--coordinators {}", site.address("c1", "client"));
    let made: Value = serde_json::from_str(&site.run("own", "cluster init --json")?)?;
    for (role, names) in [("coordinator", ["c2", "c3"]), ("taskmanager", ["w1", "w2"])] {
        site.write(role, made["join_tokens"][role].as_str().context("a token")?)?;
        for name in names {
            site.start(name, &[REMOTE, &format!("-Dsecurity.join-file={role}")]).await?;
        }
    }
    site.until_complete().await?;
    site.change_members("own", &format!("{first} cluster transfer-leader c2")).await?;
    assert_eq!(site.run("own", &format!("{first} run -p 4 JOB -- collect 3"))?, "[0, 1, 4]\n");
    site.add_user("admin", "admin")?;

    // The tokens name only c1.
    site.kill("c1");
    site.start("w1", &[REMOTE]).await?;
    site.until_complete().await?;
    assert!(site.run("admin", "audit")?.lines().any(|line| line.contains(" local ") && line.contains("SubmitJob")));

    site.write("coordinator", site.run("admin", "security join-token taskmanager")?)?;
    site.start("c4", &["-Dsecurity.join-file=coordinator"]).await?;
    site.until_logged("c4", "for another role").await?;
    site.refused("own", &format!("cluster init --coordinators {}", site.address("c4", "client")), "join token")
}

#[tokio::test]
async fn a_local_cluster_with_tls_needs_no_login_and_starts_again() -> Result<()> {
    let site = TestDeployment::new()?;
    for _ in 0..2 {
        let spec = LocalClusterSpec { kill_on_drop: true, ..LocalClusterSpec::new(site.path("local"))? };
        let cluster = LocalCluster::start(spec.with_tls()?).await?;
        let status: Value = serde_json::from_str(&site.run("own", "security status --json --dir local")?)?;
        assert_eq!((&status["state"], &status["joined"][1]), (&"closed".into(), &"taskmanager-2".into()));
        let run = format!("--coordinators {} run -p 4 JOB -- collect 3", cluster.addresses().join(","));
        assert_eq!(site.run("own", &run)?, "[0, 1, 4]\n");
    }
    Ok(())
}

#[tokio::test]
async fn certificates_renew_during_a_job_and_after_a_long_outage() -> Result<()> {
    let mut site = TestDeployment::secured(3, 2, &[BRIEF]).await?;
    let job = site.start_orders("admin", "JOB", "-Dstate.backend.type=rocksdb ").await?;
    let expiring = CallerCredentials::worker(&site, "w9").await?;
    let refused =
        || async { expiring.page(&site, "w1", "/metrics").await.ok().filter(|page| page.contains("expired")) };
    poll("a certificate that is not renewed expires", refused).await?;
    assert_eq!(site.until_checkpoint(job).await?.restarts, 0);

    site.running.clear();
    tidemill_test_servers::pace(Duration::from_secs(20)).await;
    // No process has a join file any more.
    for name in ["w1", "w2", "c1", "c2", "c3"] {
        site.start(name, &[REMOTE, BRIEF]).await?;
    }
    site.until_complete().await?;
    assert_eq!(expiring.get(&site, "c1", "/metrics").await?, 401);
    assert!(expiring.enroll(&site, "w1", &[]).await.is_err());
    expiring.enroll(&site, "w9", &[]).await?;
    assert!(site.finish_orders(job).await?.restored_checkpoint.is_some());
    Ok(())
}

#[tokio::test]
async fn the_ca_is_rotated_under_a_running_job_across_a_leader_change() -> Result<()> {
    let mut site = TestDeployment::secured(3, 3, &["-Dcoordinator.raft.snapshot-every=20"]).await?;
    site.run("admin", "taskmanager drain w3")?;
    site.kill("w3");
    let job = site.start_orders("admin", "JOB", "").await?;
    let old = CallerCredentials::worker(&site, "w9").await?;
    let first_ca = site.run("admin", "security ca")?;

    let stopped = site.leader().await?;
    site.kill(&stopped);
    site.leader().await?;
    site.refused("admin", "security rotate-ca --timeout 1s", &format!("waiting for {stopped}"))?;
    assert_eq!(old.get(&site, "w1", "/metrics").await?, 200, "both CAs are trusted");
    site.change_members("admin", "cluster transfer-leader").await?;
    site.start(&stopped, &[REMOTE]).await?;
    site.run("admin", "security rotate-ca")?;
    site.run("admin", "security rotate-ca")?;

    assert!(!site.run("admin", "security ca")?.contains(&first_ca));
    for server in ["c1", "w1"] {
        assert_eq!(old.get(&site, server, "/metrics").await?, 401, "{server} has retired the first CA");
    }
    // w3 has missed the rotations, and the token of w4 is older than they are.
    site.start("w3", &[REMOTE]).await?;
    site.start("w4", &[REMOTE, "-Dsecurity.join-file=taskmanager"]).await?;
    site.until_complete().await?;
    site.run("admin", &format!("savepoint {job} {}", site.path("saved").display()))?;
    assert_eq!(site.finish_orders(job).await?.restarts, 0);
    Ok(())
}

#[tokio::test]
async fn backup_restores_ca_and_secrets_only_with_the_cluster_key() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[]).await?;
    site.set_secret("admin", "db", "sesame-4711")?;
    let backup: Value = serde_json::from_str(&site.run("admin", "admin backup backup --json")?)?;
    assert!(!String::from_utf8_lossy(&fs::read(site.path("backup"))?).contains("sesame-4711"));
    let key = site.text("c1/cluster.key");
    let phrase = format!(
        "new cluster from backup of {} at {}",
        backup["cluster"].as_str().context("an id")?,
        backup["log_index"]
    );
    let restore = |site: &mut TestDeployment, key: Option<&str>| -> Result<String> {
        site.running.clear();
        fs::remove_dir_all(site.path("c1"))?;
        fs::create_dir(site.path("c1"))?;
        key.map(|key| site.write("c1/cluster.key", key)).transpose()?;
        let [raft, client] = ["raft", "client"].map(|port| site.address("c1", port));
        let words = format!("admin restore backup --dir c1 --name c1 --raft {raft} --client {client} --confirm");
        super::site::succeeded(site.command("own", &words).arg(&phrase).output()?)
    };
    let wrong = restore(&mut site, Some(&format!("{}=", "A".repeat(43))));
    assert!(wrong.is_err_and(|error| error.to_string().contains("cluster.key is the wrong key")));

    restore(&mut site, Some(&key))?;
    site.start("c1", &[REMOTE]).await?;
    site.start("w1", &[REMOTE]).await?;
    assert!(site.run("admin", "run JOB -- secret db")?.contains("1174-emases"));

    assert!(restore(&mut site, None)?.contains("a new CA is created"));
    site.start("c1", &[]).await?;
    let old = site.token("admin")?;
    site.write("token", site.run("own", "user reset admin")?)?;
    assert_ne!(Token::read(&site.path("token"))?.trust, old.trust);
    site.run("admin", "login token")?;
    site.write("taskmanager", site.run("admin", "security join-token taskmanager")?)?;
    site.start("w1", &[REMOTE, "-Dsecurity.join-file=taskmanager"]).await?;
    assert!(site.run("admin", "run JOB -- secret db")?.contains("has no secret with this name"));
    Ok(())
}
