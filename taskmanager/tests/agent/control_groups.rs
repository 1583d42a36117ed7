//! Executors in a delegated control group. `make verify-all PARTS=test-cgroups` runs these tests in a virtual machine.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, setxattr};
use tidemill_test_servers::eventually;

use super::process_trees::{failure_of, first_line};
use super::standin::{Agent, Coordinator, Session, fake_executor, runs};
use super::{EPOCH, deploy, release, spec};

/// Names a group in which the tests may create groups with the controllers `memory`, `pids` and `cpu`.
const PARENT: &str = "TIDEMILL_TEST_CGROUP";

/// Creates a group. Returns `None` after reporting the test as skipped.
fn group(name: &str) -> Option<PathBuf> {
    let Some(parent) = std::env::var_os(PARENT) else {
        // The test harness would hide `eprintln!`.
        let line = format!("SKIPPED: control groups: {PARENT} is not set\n");
        return std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).ok().and(None);
    };
    let folder = Path::new(&parent).join(name);
    fs::create_dir(&folder).expect("a new group");
    Some(folder)
}

/// Marks a new group as systemd does for `Delegate=yes`.
fn delegated(name: &str) -> Option<PathBuf> {
    group(name).inspect(|folder| setxattr(folder, "user.delegate", b"1", XattrFlags::empty()).expect("a mark"))
}

fn sub_groups(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("a group").flatten().filter(|entry| entry.path().is_dir());
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Starts a task manager in `folder`, and deploys a job that runs `script` first.
async fn start(folder: &Path, script: &str, options: &[&str]) -> (Coordinator, Agent, Session) {
    let mut leader = Coordinator::leader().await;
    let spec = spec(leader.put(fake_executor()), &format!("sh {script}"));
    let enter = format!("echo 0 >{}/cgroup.procs && exec \"$@\"", folder.display());
    let agent = Agent::start_through(&["sh", "-c", &enter, "sh"], &[&leader.address], options);
    // An emulated machine may miss the task manager's first timeouts.
    let session = loop {
        let mut session = leader.session().await;
        session.welcome(EPOCH).await;
        if session.next().await.is_some() {
            break session;
        }
    };
    session.send(EPOCH, deploy(&session, &spec, 0)).await;
    (leader, agent, session)
}

#[tokio::test(flavor = "multi_thread")]
async fn executors_cgroup_is_removed_on_exit() {
    let Some(folder) = delegated("release") else { return };
    let (_leader, agent, session) = start(&folder, "cat /proc/self/cgroup", &[]).await;
    assert!(first_line(&agent).await.contains("/release/executor-"));
    session.send(EPOCH, release()).await;
    eventually("only the agent's group is left", async || (sub_groups(&folder) == ["agent"]).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cgroups_weigh_executors_by_their_slots() {
    let Some(folder) = delegated("weights") else { return };
    let (_leader, agent, _session) =
        start(&folder, "cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/cpu.weight", &[]).await;
    assert_eq!(first_line(&agent).await.trim(), "10");
    assert_eq!(fs::read_to_string(folder.join("agent/cpu.weight")).expect("a weight").trim(), "10000");
}

#[tokio::test(flavor = "multi_thread")]
async fn cgroups_enforce_executor_limits() {
    // No process has these files in its memory, so the watcher cannot see them.
    let files = "dd if=/dev/zero of=/dev/shm/limits bs=1M count=100";
    let threads = "for n in 1 2 3 4 5 6 7 8; do sleep 1000 & done";
    for (name, script, option, words) in [
        ("memory", files, "taskmanager.memory.process.size=128 mb", "reached its memory limit of 64 mb"),
        ("threads", threads, "taskmanager.executor.max-threads=6", "7 threads with its children, and 6 are allowed"),
    ] {
        let Some(folder) = delegated(name) else { return };
        let (_leader, _agent, mut session) = start(&folder, script, &[option]).await;
        let failure = failure_of(&mut session).await;
        assert!(failure.message.contains(words), "{}", failure.message);
        assert_eq!(sub_groups(&folder), ["agent"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn task_manager_restart_kills_leftover_job_daemons() {
    let Some(folder) = delegated("restart") else { return };
    let (_leader, mut agent, _session) = start(&folder, "env -i setsid sh -c 'echo $$; exec sleep 1000' &", &[]).await;
    let daemon: u32 = first_line(&agent).await.parse().expect("a process number");
    agent.kill();
    assert!(runs(daemon));
    let _next = start(&folder.join("agent"), "true", &[]).await;
    assert!(!runs(daemon));
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_or_undelegated_cgroups_are_not_modified() {
    let (Some(foreign), Some(shared)) = (group("foreign"), delegated("shared")) else { return };
    let mut neighbour = std::process::Command::new("sleep").arg("1000").spawn().expect("a process");
    fs::write(shared.join("cgroup.procs"), neighbour.id().to_string()).expect("moved");
    for folder in [foreign, shared] {
        let (_leader, agent, _session) = start(&folder, "echo started", &[]).await;
        assert_eq!((first_line(&agent).await.as_str(), sub_groups(&folder)), ("started", Vec::new()));
    }
    neighbour.kill().and_then(|()| neighbour.wait()).expect("ended");
}
