//! Tests that a task manager survives a closed terminal, and warns once about an unreachable cluster.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tidemill_test_servers::eventually;

use super::standin::{Coordinator, command};

fn signal(child: &std::process::Child, signal: Signal) {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).expect("a process number");
    kill_process(pid, signal).expect("it runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_terminal_does_not_end_a_task_manager() {
    let mut leader = Coordinator::leader().await;
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut command = command(folder.path(), &[&leader.address]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the task manager starts");
    let session = leader.session().await;
    // Make all further log writes fail.
    drop(child.stderr.take());
    signal(&child, Signal::HUP);
    // Losing the session triggers a log write.
    drop(session);
    leader.session().await;
    signal(&child, Signal::TERM);
    let ended = eventually("it has exited", async || child.try_wait().expect("it can be waited for")).await;
    assert_eq!(ended.code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_leader_is_logged_once() {
    // Bind without listening: the port stays reserved and refuses connections.
    let reserved = tokio::net::TcpSocket::new_v4().expect("a socket");
    reserved.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let dead = reserved.local_addr().expect("bound").to_string();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut command = command(folder.path(), &[&dead]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the task manager starts");
    let mut log = BufReader::new(child.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let line = log.find(|line| line.contains("no leader found")).expect("it says so");
    assert!(line.contains(&dead) && !line.contains("orphan-timeout"), "{line}");
    signal(&child, Signal::TERM);
    let more: Vec<String> = log.filter(|line| line.contains("leader")).collect();
    assert_eq!(more, [] as [&str; 0]);
    assert!(child.wait().expect("it can be waited for").success());
}
