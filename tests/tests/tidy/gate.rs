//! The gate's own scripts fail when they must.

use std::process::{Command, Output};

use super::root;

fn bash(script: &str) -> (bool, String) {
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
