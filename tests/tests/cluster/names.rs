//! Misconfigured names and addresses of manually started servers.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use tidemill::job_client::JobClient;
use tidemill_cli::local_cluster::{ProcessName, Programs};
use tidemill_test_servers::{KillOnDrop, poll};
use tidemill_tests::cluster::TestCluster;

/// Starts a server. Its log goes to `DIR.log`, and the ready line with its addresses to `DIR.out`.
fn start(program: &Path, dir: &Path, settings: &[String]) -> Result<KillOnDrop> {
    let mut command = Command::new(program);
    for setting in settings {
        command.arg("-D").arg(setting);
    }
    command.stdout(File::create(dir.with_extension("out"))?).stderr(File::create(dir.with_extension("log"))?);
    Ok(KillOnDrop(command.stdin(Stdio::null()).spawn().with_context(|| format!("start {}", program.display()))?))
}

fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[tokio::test]
async fn newer_task_manager_wins_a_duplicate_name() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 2, &[]).await?;
    let serving = async |process: u32| {
        poll("one task manager, and which", || async {
            let status = cluster.client().leader_status().await.ok()?;
            let [only] = &status.task_managers[..] else { return None };
            (only.process_id == process && only.free_slots == 2).then_some(())
        })
        .await
    };
    let first = cluster.processes.layout().process(ProcessName::TaskManager(1)).context("it runs")?.pid;
    serving(first).await?;
    let dir = cluster.path("newer");
    let settings = [
        "taskmanager.resource-id=taskmanager-1".to_owned(),
        format!("taskmanager.dir={}", dir.display()),
        format!("coordinator.addresses={}", cluster.processes.addresses().join(",")),
        "taskmanager.numberOfTaskSlots=2".to_owned(),
        "taskmanager.data.port=0".to_owned(),
        "taskmanager.http.port=0".to_owned(),
    ];
    let newer = start(&Programs::find()?.task_manager, &dir, &settings)?;
    serving(newer.0.id()).await?;
    let log = cluster.processes.dir().join("logs/taskmanager-1.log");
    let refused = "also has the name taskmanager-1";
    poll("the former one is told why", || async { text(&log).contains(refused).then_some(()) }).await?;
    serving(newer.0.id()).await?;
    assert_eq!(text(&log).matches(refused).count(), 1, "told once");
    drop(newer);
    serving(first).await
}

#[tokio::test]
async fn init_fails_if_a_target_is_missing_from_the_join_list() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let program = Programs::find()?.coordinator;
    let mut servers = Vec::new();
    let mut addresses = Vec::new();
    for name in ["c1", "c2"] {
        let folder = dir.path().join(name);
        let settings = [
            format!("coordinator.name={name}"),
            format!("coordinator.dir={}", folder.display()),
            "coordinator.client.port=0".to_owned(),
            "coordinator.raft.port=0".to_owned(),
            "coordinator.http.port=0".to_owned(),
        ];
        servers.push(start(&program, &folder, &settings)?);
        let address = poll("its address", || async {
            let ready = text(&folder.with_extension("out"));
            ready.lines().next()?.split(' ').find_map(|word| word.strip_prefix("client=")).map(str::to_owned)
        });
        addresses.push(address.await?);
    }
    let error = JobClient::new(addresses.clone()).init_cluster().await.expect_err("two were given");
    let error = error.to_string();
    assert!(error.contains("2 coordinators were given") && error.contains("coordinator.join: not set"), "{error}");
    let alone = JobClient::new(addresses[..1].to_vec());
    alone.init_cluster().await?;
    assert!(alone.init_cluster().await.is_ok(), "a cluster that is made is one");
    Ok(())
}
