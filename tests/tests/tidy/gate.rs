//! The gate's own scripts fail when they must.

use std::process::{Command, Output};

use tidemill_test_servers::{Turn, until};
use tidemill_tests::cluster::is_alive;

use super::root;

pub(super) fn bash(script: &str) -> (bool, String) {
    let mut command = Command::new("bash");
    let Output { status, stdout, .. } = command.args(["-euc", script]).current_dir(root()).output().expect("bash");
    (status.success(), String::from_utf8_lossy(&stdout).into_owned())
}

#[test]
fn only_allowlisted_skip_reasons_pass() {
    let passes = |log: &str| bash(&format!("scripts/check_skips.sh <(printf '{log}')")).0;
    assert!(passes("test a ... ok\\n9 passed, 0 failed, 0 skipped\\n"));
    assert!(passes("SKIPPED: a::b: not root\\n"));
    assert!(!passes("SKIPPED: a::b: not root\\ntest c ... SKIPPED: a::c: cannot mount: no tmpfs\\n"));
    assert!(!passes("skipped  V1 power-loss: no loop device\\n"));
    assert!(passes("skipped a record for topic orders: too large\\n"));
    assert!(!bash("scripts/check_skips.sh absent.log").0);
}

#[test]
fn failed_ci_step_fails_the_run_but_lets_other_steps_finish() {
    let run = |first: &str| bash(&format!("source scripts/steps.sh; step one {first} & step two echo ran; finish"));
    let (passed, output) = run("false");
    assert!(!passed && output.contains("\nran\n") && output.ends_with("FAILED: one\n"), "{output}");
    assert!(run("true").0);
    assert!(!run("eval 'read -r _ _ _ up _ </proc/self/stat; kill -9 $up'").0, "the step's shell died");
}

#[test]
fn summary_names_a_hanging_test() {
    let log = "printf 'test %s has been running for over 60 seconds\\n' slow stuck; echo 'test slow ... ok'";
    let (_, summary) = bash(&format!("source scripts/steps.sh; excerpt <({log})"));
    assert_eq!(summary, "error: the test stuck did not end\n");
}

#[test]
fn each_test_belongs_to_its_first_matching_rule() {
    let select = |suite: &str, tests: &str| {
        let rules = "core: a description\\nrepeats a slow::\\ncore a\\nextended *\\n";
        bash(&format!("awk -v suites={suite} -f scripts/select_tests.awk <(printf '{rules}') <(printf '{tests}')"))
    };
    let tests = "a-1f slow::x\\na-1f not::slow::x\\nab-2e slow::x\\n";
    assert_eq!(select("repeats", tests), (true, "a-1f slow::x\n".to_owned()));
    assert_eq!(select("core", tests), (true, "a-1f not::slow::x\n".to_owned()));
    assert_eq!(select("extended", tests), (true, "ab-2e slow::x\n".to_owned()));
    assert!(!select("repeats", "a-1f renamed::x\\n").0);
}

/// Runs a script under `contain.sh`, which must leave no file. Returns whether it passed, and its output.
fn contained(script: &str) -> (bool, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = format!("TMPDIR='{}' TIDEMILL_LINGER_SECONDS=0", folder.path().display());
    let ended = bash(&format!("{settings} setsid --wait scripts/contain.sh --strict bash -c '{script}' 2>&1"));
    assert_eq!(std::fs::read_dir(&folder).expect("the folder").count(), 0);
    ended
}

#[test]
fn leftovers_fail_a_test_and_are_removed() {
    assert!(contained("rmdir $(mktemp -d)").0);
    assert!(!contained("false").0);
    let (passed, output) = contained("mkdir $TMPDIR/forgotten");
    assert!(!passed && output.contains("/forgotten"), "{output}");

    let server = "read -r id < <(setsid bash -c \"echo \\$\\$; tail -f /dev/null >/dev/null; :\" 2>&-); echo $id";
    for ending in ["", "mktemp -d; kill -TERM 0"] {
        let (passed, output) = contained(&format!("{server}; {ending}"));
        let id: u32 = output.lines().next().unwrap().parse().unwrap();
        assert!(!passed && !is_alive(id), "{output}");
    }
}

#[test]
fn missing_tools_are_named_in_one_message() {
    let folder = tempfile::tempdir().unwrap();
    let tools = "bash dirname sed sort uniq grep cut id";
    let (passed, output) = bash(&format!(
        "export HOME='{}'; ln -s $(type -P {tools}) \"$HOME\"; PATH=$HOME scripts/requirements.sh all 2>&1",
        folder.path().display()
    ));
    assert!(!passed && output.matches("setup: ").count() == 1, "{output}");
    for name in ["Rust 1.", "g++", "maven", "python3-venv", "micromamba"] {
        assert!(output.contains(name), "{name} is not in: {output}");
    }
}

#[test]
fn rocksdb_build_knows_each_feature_of_the_crate() {
    assert!(bash("source scripts/build_rocksdb.sh; rocksdb_flags").0);
}

#[test]
fn turns_are_limited_until_one_is_returned() {
    let name = format!("tidemill-test-turns-{}", std::process::id());
    let first = Turn::try_take(&name, 2).unwrap();
    let _second = Turn::try_take(&name, 2).unwrap();
    assert!(Turn::try_take(&name, 2).is_none());
    drop(first);
    // A child that another test starts holds the socket until it runs its program.
    until("the turn is free", || Turn::try_take(&name, 2).is_some());
}
