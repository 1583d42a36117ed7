//! Tests of the coordinator binary: ready line, signals and exit codes.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use tidemill_test_servers::eventually;

use crate::support::Cluster;

struct RunningCoordinator {
    child: Child,
    ready: String,
}

impl Drop for RunningCoordinator {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn command(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tidemill-coordinator"));
    command.arg("-D").arg(format!("coordinator.dir={}", dir.display()));
    for port in ["client", "raft", "http"] {
        command.arg("-D").arg(format!("coordinator.{port}.port=0"));
    }
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn start(command: &mut Command) -> RunningCoordinator {
    let mut child = command.stderr(Stdio::null()).spawn().expect("the program is built");
    let mut ready = String::new();
    let stdout = child.stdout.take().expect("piped");
    BufReader::new(stdout).read_line(&mut ready).expect("a line");
    RunningCoordinator { child, ready }
}

fn output(command: &mut Command) -> Output {
    command.output().expect("the program is built")
}

#[test]
fn coordinator_prints_its_addresses_and_exits_on_sigterm() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut running = start(&mut command(dir.path()));
    let ready = &running.ready;
    assert!(ready.starts_with("tidemill-coordinator ready name=127.0.0.1:"), "{ready}");
    assert!(ready.trim_end().ends_with(&format!("pid={}", running.child.id())), "{ready}");
    assert!(!ready.contains(":0 "), "the system's ports, not the wish: {ready}");

    let second = output(&mut command(dir.path()));
    assert!(!second.status.success());
    let reason = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(reason.contains("another process uses this data directory"), "{reason}");

    let killed = Command::new("kill").arg("-TERM").arg(running.child.id().to_string()).status().expect("kill");
    assert!(killed.success());
    assert_eq!(running.child.wait().expect("it ends").code(), Some(0));
}

#[tokio::test]
async fn a_planned_shutdown_hands_leadership_over() {
    let cluster = Cluster::of(3);
    let mut programs = Vec::new();
    for (index, place) in cluster.places.iter().enumerate() {
        // Only the first coordinator ever campaigns unasked, so only a transfer can replace it.
        let [min, max] = if index == 0 { ["3 s", "6 s"] } else { ["1 h", "2 h"] };
        let settings = [
            format!("client.port={}", place.port(0)),
            format!("raft.port={}", place.port(1)),
            format!("join={}", cluster.join().join(",")),
            format!("raft.election-timeout-min={min}"),
            format!("raft.election-timeout-max={max}"),
        ];
        programs
            .push(start(command(place.dir.path()).args(settings.map(|setting| format!("-Dcoordinator.{setting}")))));
    }
    cluster.init(0).await.expect("they all answer");
    let leader_seen_by = async |index| {
        let status = cluster.status(index).await.ok()?;
        let leader = status.nodes.iter().find(|node| node.leader)?;
        cluster.places.iter().position(|place| place.raft_address() == leader.raft_address)
    };
    for follower in [1, 2] {
        assert_eq!(eventually("a leader", async || leader_seen_by(follower).await).await, 0);
    }
    assert!(
        Command::new("kill").arg("-TERM").arg(programs[0].child.id().to_string()).status().expect("kill").success()
    );
    eventually("a successor", async || leader_seen_by(1).await.filter(|leader| *leader != 0)).await;
}

#[test]
fn a_closed_terminal_does_not_end_a_coordinator() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut child = command(dir.path()).spawn().expect("the program is built");
    let mut ready = String::new();
    BufReader::new(child.stdout.take().expect("piped")).read_line(&mut ready).expect("a line");
    // Closing the pipe makes every log write fail.
    drop(child.stderr.take());
    let mut running = RunningCoordinator { child, ready };
    for signal in ["-HUP", "-TERM"] {
        let sent = Command::new("kill").arg(signal).arg(running.child.id().to_string()).status().expect("kill");
        assert!(sent.success());
    }
    assert_eq!(running.child.wait().expect("it ends").code(), Some(0));
}

#[test]
fn wrong_settings_are_refused_with_the_reason() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let exposed = output(command(dir.path()).args(["-D", "coordinator.host=0.0.0.0"]));
    assert_eq!(exposed.status.code(), Some(1));
    let reason = String::from_utf8_lossy(&exposed.stderr).into_owned();
    assert!(reason.contains("set coordinator.host"), "{reason}");
    let unknown = output(command(dir.path()).args(["-D", "coordinator.prot=1"]));
    assert_eq!(unknown.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("coordinator.prot"));
}

#[test]
fn a_configuration_file_is_read() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let file = dir.path().join("coordinator.toml");
    std::fs::write(&file, "[coordinator]\nname = \"alpha\"\n").expect("writable");
    let mut child = command(&dir.path().join("data"));
    let mut child = child.arg("--config").arg(file).stderr(Stdio::null()).spawn().expect("the program is built");
    let mut ready = String::new();
    BufReader::new(child.stdout.take().expect("piped")).read_line(&mut ready).expect("a line");
    let running = RunningCoordinator { child, ready };
    assert!(running.ready.contains("name=alpha "), "{}", running.ready);
}
