//! Limits, rights and clean-up of the processes that a job starts.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use tidemill_proto::pb;
use tidemill_proto::pb::execution_state::State;
use tidemill_test_servers::eventually;

use super::standin::{Agent, Coordinator, Session, fake_executor, runs};
use super::{EPOCH, JOB, attempt, deploy, release, run, running, spec};

pub(super) async fn first_line(agent: &Agent) -> String {
    let log = agent.log_folder(JOB).join("0/stdout.0.log");
    eventually("the job has written a line", async || {
        Some(fs::read_to_string(&log).ok()?.split_once('\n')?.0.to_owned())
    })
    .await
}

pub(super) async fn failure_of(session: &mut Session) -> pb::Failure {
    loop {
        if let State::Failed(failure) = session.state_of(&attempt(0)).await {
            return failure;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn daemonized_child_dies_with_its_executor() {
    let (_leader, agent, session, _, _) = running("sh setsid sh -c 'echo $$; exec sleep 1000' &").await;
    let daemon: u32 = first_line(&agent).await.parse().expect("a process number");
    assert!(runs(daemon));
    session.send(EPOCH, release()).await;
    eventually("the daemon is reaped", async || (!fs::exists(format!("/proc/{daemon}")).ok()?).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn children_die_with_a_killed_agent() {
    let (_leader, mut agent, _session, _, _) = running("sh sleep 1000 >/dev/null 2>&1 & echo $!").await;
    let child: u32 = first_line(&agent).await.parse().expect("a process number");
    assert!(runs(child));
    agent.kill();
    eventually("the child is gone", async || (!runs(child)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_count_all_processes_of_a_job() {
    // Each `dd` fills a buffer of 30 MB, and waits for its reader.
    let script = "sh for n in 1 2 3; do dd if=/dev/zero bs=30M count=1 | sleep 1000 & done";
    for (option, words) in [
        ("taskmanager.memory.process.size=128 mb", "reached its memory limit of 64 mb"),
        ("taskmanager.executor.max-threads=6", "threads with its children, and 6 are allowed"),
    ] {
        let mut leader = Coordinator::leader().await;
        let spec = spec(leader.put(fake_executor()), script);
        let _agent = Agent::start(&[&leader.address], &[option]);
        let mut session = leader.session().await;
        session.register(EPOCH).await;
        session.send(EPOCH, deploy(&session, &spec, 0)).await;
        let failure = failure_of(&mut session).await;
        assert!(failure.message.contains(words), "{}", failure.message);
    }
}

/// In a container or a chroot, not even root gets mounts of its own.
fn obstacle_to_mounting() -> Option<&'static str> {
    if !rustix::process::geteuid().is_root() {
        return Some("not root");
    }
    let probe = std::process::Command::new("unshare").args(["--mount", "true"]).output().expect("unshare starts");
    (!probe.status.success()).then_some("no mount namespace")
}

#[tokio::test(flavor = "multi_thread")]
async fn executor_has_its_users_groups_and_permissions() {
    if let Some(reason) = obstacle_to_mounting() {
        // The test harness would hide `eprintln!`.
        let line = format!("SKIPPED: an executor's user: {reason}\n");
        return drop(std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()));
    }
    let closed = tempfile::tempdir().expect("a folder");
    let inner = closed.path().join("raft");
    fs::create_dir(&inner)
        .and_then(|()| fs::set_permissions(closed.path(), PermissionsExt::from_mode(0o700)))
        .expect("made");
    let groups = closed.path().join("group");
    fs::write(&groups, "data:x:4711:daemon\n").expect("written");
    let mount = format!("mount --bind {} /etc/group && exec \"$@\"", groups.display());
    let rights = "+setuid,+setgid,+kill,+chown,+dac_override";
    let ordinary =
        ["setpriv", "--reuid=4242", "--regid=4242", "--clear-groups", "--inh-caps", rights, "--ambient-caps", rights];
    let wrapper = [&["unshare", "--mount", "sh", "-c", &mount, "sh"][..], &ordinary].concat();

    let mut leader = Coordinator::leader().await;
    let mut spec = spec(leader.put(fake_executor()), "sh echo $(id -G) $(readlink /proc/self/cwd)");
    spec.program.as_mut().expect("a program").working_directory = inner.display().to_string();
    let agent = Agent::start_through(&wrapper, &[&leader.address], &["taskmanager.executor.user=daemon"]);
    let mut session = leader.session().await;
    session.register(EPOCH).await;
    run(&mut session, &spec, 0).await;
    let line = first_line(&agent).await;
    assert!(line.contains(&format!(" 4711 {}", agent.job_folder(JOB).display())), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn job_runs_with_a_file_lock_rlimit_of_zero() {
    let mut leader = Coordinator::leader().await;
    let spec = spec(leader.put(fake_executor()), "run");
    let _agent = Agent::start_through(&["prlimit", "--locks=0"], &[&leader.address], &[]);
    let mut session = leader.session().await;
    session.register(EPOCH).await;
    assert!(runs(run(&mut session, &spec, 0).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn orphaned_processes_of_a_running_job_are_reaped() {
    let (_leader, agent, _session, _, executor) = running("sh sh -c 'sleep 0.2; echo $$' &").await;
    let orphan = first_line(&agent).await;
    eventually("the orphan is reaped", async || (!fs::exists(format!("/proc/{orphan}")).ok()?).then_some(())).await;
    assert!(runs(executor));
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_daemon_survives_another_executors_exit() {
    let (_leader, agent, mut session, spec, _) = running("sh env -i setsid sh -c 'echo $$; exec sleep 1000' &").await;
    let daemon: u32 = first_line(&agent).await.parse().expect("a process number");
    let other = rustix::process::Pid::from_raw(run(&mut session, &spec, 1).await.cast_signed()).expect("a number");
    rustix::process::kill_process(other, rustix::process::Signal::KILL).expect("it runs");
    while !matches!(session.state_of(&attempt(1)).await, State::Failed(_)) {}
    assert!(runs(daemon));
    // Without the test's environment, nothing else would find it.
    let daemon = rustix::process::Pid::from_raw(daemon.cast_signed()).expect("a number");
    rustix::process::kill_process(daemon, rustix::process::Signal::KILL).expect("it runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_shared_between_forks_counts_once() {
    // The shell holds 8 MB. Each of its twelve forks differs a little, and lives for two seconds.
    let script = "sh x=$(head -c 8000000 /dev/zero | tr '\\0' x); \
                  for n in $(seq 12); do (y=$(seq ${n}00000 | head -c ${n}00000); sleep 2; :) & done; wait";
    let mut leader = Coordinator::leader().await;
    let spec = spec(leader.put(fake_executor()), script);
    let _agent = Agent::start(&[&leader.address], &["taskmanager.memory.process.size=160 mb"]);
    let mut session = leader.session().await;
    session.register(EPOCH).await;
    run(&mut session, &spec, 0).await;
}
