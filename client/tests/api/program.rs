//! Tests of how an interrupted embedded program exits and cleans up.

use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tidemill::{Collector, Environment, ProcessContext, ProcessFunction, UserError};
use tokio::signal::unix::{SignalKind, signal};

use crate::support::names;

/// Selects the child's program. Like `OUTPUT_VARIABLE`, set only in the child process.
const CHILD_VARIABLE: &str = "TIDEMILL_TEST_CHILD_PROGRAM";
const OUTPUT_VARIABLE: &str = "TIDEMILL_TEST_CHILD_OUTPUT";

/// Exit code of the program that handles signals itself.
const ENDED_BY_ITSELF: i32 = 7;

#[derive(Clone)]
struct FailOnceFunction;

impl ProcessFunction<u64> for FailOnceFunction {
    type Out = u64;

    fn process(&mut self, number: u64, _: &mut ProcessContext<'_>, out: &mut Collector<u64>) -> Result<(), UserError> {
        static HAS_FAILED: AtomicBool = AtomicBool::new(false);
        if !HAS_FAILED.swap(true, Ordering::Relaxed) {
            return Err("this happens once".into());
        }
        out.emit(number);
        Ok(())
    }
}

/// Entry point of the child process. Does nothing unless `CHILD_VARIABLE` is set.
#[test]
fn child_process_entry_point() {
    let Some(program) = std::env::var_os(CHILD_VARIABLE) else { return };
    let output = std::env::var_os(OUTPUT_VARIABLE).unwrap();
    let env = Environment::with_arguments(["-p", "1"]).unwrap();
    let long = || env.generate_sequence(0..u64::MAX, Some(50_000));
    match program.to_str().unwrap() {
        "writes long" => drop(long().write_as_text(output)),
        "prints long" => {
            long().print();
            long().write_as_text(output);
        }
        "handles signals" => {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
            let mut signals = runtime.block_on(async { signal(SignalKind::terminate()) }).unwrap();
            runtime.spawn(async move {
                signals.recv().await;
                std::process::exit(ENDED_BY_ITSELF)
            });
            long().write_as_text(output);
            env.execute("numbers").unwrap();
        }
        "fails once" => drop(env.generate_sequence(0..3, None).process(FailOnceFunction).write_as_text(output)),
        _ => drop(env.generate_sequence(0..3, None).write_as_text(output)),
    }
    env.execute("numbers").unwrap();
}

fn start(program: &str, folder: &Path) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "program::child_process_entry_point", "--nocapture"])
        .env(CHILD_VARIABLE, program)
        .env(OUTPUT_VARIABLE, folder.join("out"))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// Sends a signal once output is staged, and returns the exit status.
fn end(mut child: Child, folder: &Path, signal: Signal) -> std::process::ExitStatus {
    let is_staged = || names(folder).iter().any(|name| name.ends_with("-0"));
    while !is_staged() {
        assert!(child.try_wait().unwrap().is_none(), "it ended too early");
        std::thread::yield_now();
    }
    kill_process(Pid::from_child(&child), signal).unwrap();
    child.wait().unwrap()
}

#[test]
fn a_program_that_is_terminated_leaves_nothing_staged() {
    let folder = TempDir::new().unwrap();
    let ended = end(start("writes long", folder.path()), folder.path(), Signal::TERM);
    assert_eq!(ended.code(), Some(143));
    assert_eq!(names(folder.path()), [""; 0]);
}

#[test]
fn programs_own_signal_handler_is_kept() {
    let folder = TempDir::new().unwrap();
    let ended = end(start("handles signals", folder.path()), folder.path(), Signal::TERM);
    assert_eq!(ended.code(), Some(ENDED_BY_ITSELF));
}

#[test]
fn next_run_removes_a_killed_programs_staged_output() {
    let folder = TempDir::new().unwrap();
    let ended = end(start("writes long", folder.path()), folder.path(), Signal::KILL);
    assert_eq!(ended.signal(), Some(Signal::KILL.as_raw()));
    assert_ne!(names(folder.path()), [""; 0]);
    assert!(start("writes", folder.path()).wait_with_output().unwrap().status.success());
    assert_eq!(names(folder.path()), ["out"]);
}

#[test]
fn closed_stdout_ends_the_program_quietly() {
    let folder = TempDir::new().unwrap();
    let mut child = start("prints long", folder.path());
    let mut printed = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(printed.any(|line| line == "7"));
    drop(printed);
    let ended = child.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(141));
    assert_eq!(String::from_utf8(ended.stderr).unwrap(), "");
    assert_eq!(names(folder.path()), [""; 0]);
}

#[test]
fn restart_is_reported_with_its_cause() {
    let folder = TempDir::new().unwrap();
    let ended = start("fails once", folder.path()).wait_with_output().unwrap();
    let told = String::from_utf8(ended.stderr).unwrap();
    assert!(ended.status.success() && told.contains("is restarted after a failure: "), "{told}");
    assert_eq!(told.matches("this happens once").count(), 1, "{told}");
    assert_eq!(names(folder.path()), ["out"]);
}
