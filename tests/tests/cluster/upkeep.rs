//! What a cluster does unattended: it replaces dead voters, takes backups, and bounds its programs.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use tidemill::job_client::{Consistency, JobClient};
use tidemill_model::job::{ArtifactProgram, JobSpec, Program};
use tidemill_test_servers::{http, poll};
use tidemill_tests::load::waiting_job;

use crate::security::site::{REMOTE, TestDeployment};

#[tokio::test]
async fn commands_work_beside_a_dead_voter_until_it_is_replaced() -> Result<()> {
    let option = "-Dcoordinator.replace-dead-after=4s";
    let mut site = TestDeployment::secured(3, 2, &[option]).await?;
    site.kill("c3");
    let (job, _) = site.start_small_orders("admin", "--key orders ").await?;
    site.run("admin", &format!("rescale {job} -p 3"))?;
    site.finish_orders(job).await?;
    site.until_alarm("coordinator c3 has not answered the leader").await?;
    assert!(site.run("admin", "cluster status")?.contains("of 3 voters answer: the cluster tolerates no further"));

    site.write("lasting", site.run("admin", "security join-token coordinator --valid-for 90d")?)?;
    site.start("c4", &[REMOTE, option, "-Dsecurity.join-file=lasting"]).await?;
    let is_healed =
        |text: &String| text.contains("3 of 3 voters answer: the cluster tolerates 1") && text.contains("\nc4 ");
    poll("c4 has replaced c3", async || site.run("admin", "cluster status").ok().filter(is_healed)).await?;

    // The removed coordinator answers, but knows no leader.
    site.start("c3", &[REMOTE]).await?;
    let addresses = ["c3", "c1", "c2"].map(|name| site.address(name, "client")).join(",");
    site.run(
        "admin",
        &format!("run --detached --coordinators {addresses} JOB -- orders in 5000 other release first 0"),
    )?;
    Ok(())
}

#[tokio::test]
async fn worker_finds_a_leader_that_joined_after_its_start() -> Result<()> {
    let mut site = TestDeployment::new()?;
    site.start("c1", &["--insecure"]).await?;
    site.run("admin", "cluster init")?;
    site.start("w1", &["--insecure", &format!("-Dcoordinator.addresses={}", site.address("c1", "client"))]).await?;
    site.start("c2", &["--insecure"]).await?;
    site.run("admin", &format!("cluster add {}", site.address("c2", "raft")))?;
    site.until_logged("w1", &site.address("c2", "client")).await?;
    site.change_members("admin", "cluster remove c1").await?;
    site.kill("c1");
    site.start("c2", &["--insecure"]).await?;
    site.until_complete().await
}

#[tokio::test]
async fn own_user_reads_stale_from_the_asked_coordinator() -> Result<()> {
    let site = TestDeployment::secured(2, 0, &["-Dsecurity.trust-own-user=true"]).await?;
    let mut answering = BTreeSet::new();
    for address in site.coordinators() {
        answering.insert(JobClient::new(vec![address]).read_jobs(Consistency::Stale).await?.freshness.node);
    }
    assert_eq!(answering.len(), 2);
    Ok(())
}

#[tokio::test]
async fn scheduled_backups_are_retained_and_raise_an_alarm() -> Result<()> {
    let mut site = TestDeployment::new()?;
    let dir = format!("-Dcoordinator.backup.dir={}", site.path("backups").display());
    site.start("c1", &["--insecure", &dir, "-Dcoordinator.backup.interval=1s", "-Dcoordinator.backup.num-retained=2"])
        .await?;
    let cluster = site.client().init_cluster().await?;
    site.start("w1", &["--insecure", &format!("-Dcoordinator.addresses={}", site.address("c1", "client"))]).await?;
    site.until_alarm("cannot write an overdue backup").await?;
    let folder = site.path(&format!("backups/{cluster}"));
    fs::create_dir(site.path("backups"))?;
    site.until_no_alarm().await?;
    assert_eq!(fs::metadata(&folder)?.permissions().mode() & 0o777, 0o700);
    // An operator's own backups, and one from a wrong clock.
    let others =
        ["20261230.backup", "20261230120000.backup", "scheduled-99999999999999.backup"].map(|name| folder.join(name));
    for other in &others {
        fs::write(other, "")?;
    }
    let backups = || -> BTreeSet<_> {
        let files = fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path());
        files.filter(|path| path.extension().is_some_and(|it| it == "backup") && !others.contains(path)).collect()
    };
    let first = backups().pop_first().context("a backup")?;
    poll("two later ones remain", async || (!first.exists() && backups().len() == 2).then_some(())).await?;
    assert!(others.iter().all(|other| other.exists()));
    site.kill("c1");
    let newest = backups().pop_last().context("a backup")?;
    site.run(
        "admin",
        &format!(
            "admin restore {} --dir c2 --name c2 --raft 127.0.0.1:1 --client 127.0.0.1:1 --rehearse",
            newest.display()
        ),
    )
    .map(drop)
}

#[tokio::test]
async fn follower_writes_the_backup_of_a_leader_without_the_folder() -> Result<()> {
    let mut site = TestDeployment::new()?;
    fs::create_dir(site.path("backups"))?;
    for (name, folder) in [("c1", "unmounted"), ("c2", "backups")] {
        let dir = format!("-Dcoordinator.backup.dir={}", site.path(folder).display());
        site.start(name, &["--insecure", &dir, "-Dcoordinator.backup.interval=1s"]).await?;
    }
    let cluster = JobClient::new(vec![site.address("c1", "client")]).init_cluster().await?;
    site.run("admin", &format!("cluster add {}", site.address("c2", "raft")))?;
    let folder = site.path(&format!("backups/{cluster}"));
    let is_backup = |entry: &fs::DirEntry| entry.path().extension().is_some_and(|it| it == "backup");
    poll("a backup", async || fs::read_dir(&folder).ok()?.flatten().find(is_backup)).await?;
    site.run("admin", "cluster transfer-leader c1")?;
    site.until_alarm("coordinator c1 cannot write an overdue backup").await
}

/// Uploads an executable of 2 MiB, and submits a job that waits for slots.
async fn submit_build(client: &JobClient, build: u8) -> Result<JobSpec> {
    let mut bytes = fs::read("/bin/true")?;
    bytes.resize(2 << 20, build);
    let program = ArtifactProgram {
        artifact: client.put_blob(bytes.into()).await?,
        name: format!("build-{build}"),
        args: Vec::new(),
        environment: [].into(),
        working_directory: "/".to_owned(),
        execute_index: 0,
        earlier_results: Vec::new(),
    };
    let spec = JobSpec { program: Program::Artifact(program), ..waiting_job() };
    client.submit_job(&spec).await?;
    Ok(spec)
}

#[tokio::test]
async fn programs_stay_within_their_budget() -> Result<()> {
    let mut site = TestDeployment::new()?;
    site.start("c1", &["--insecure", "-Dblob.total-size=5mb"]).await?;
    let client = site.client();
    client.init_cluster().await?;
    let active = submit_build(&client, 0).await?.artifact().context("a program")?;
    for build in 1..=3 {
        let job = submit_build(&client, build).await?.id;
        let refusal = submit_build(&client, 9).await.err().context("a refusal")?.to_string();
        assert!(refusal.contains("exceed the budget of 5 MiB"), "{refusal}");
        site.run("admin", &format!("cancel {job} --wait"))?;
    }
    let list = site.run("admin", "program list")?;
    assert!(list.contains("build-0") && list.contains("build-3") && !list.contains("build-2"), "{list}");
    assert!(http::get(&site.address("c1", "http"), "/v1/tidemill/programs").await?.contains("build-3"));
    site.refused("admin", &format!("program delete {:.8}", active.to_string().to_uppercase()), "needs the program")?;
    assert!(site.run("admin", "program delete --unused")?.starts_with("deleted 1 program,"));
    poll("the files are gone", async || (fs::read_dir(site.path("c1/blobs")).ok()?.count() == 1).then_some(())).await
}
