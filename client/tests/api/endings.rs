//! Tests of the warning when a program exits without executing its data flow.

use std::process::Command;

use tidemill::Environment;

/// Selects the child's program. Set only in the child process.
const CHILD_VARIABLE: &str = "TIDEMILL_TEST_CHILD_PROGRAM";

/// Entry point of the child process. Does nothing unless `CHILD_VARIABLE` is set.
#[test]
fn child_process_entry_point() {
    let Some(program) = std::env::var_os(CHILD_VARIABLE) else { return };
    let env = Environment::with_arguments(["-p", "1"]).unwrap();
    let numbers = env.generate_sequence(0..10, None);
    match program.to_str().unwrap() {
        "forgets" => drop(numbers.discard()),
        "executes" => {
            drop(numbers.discard());
            env.execute("numbers").unwrap();
        }
        "panics" => {
            drop(numbers.discard());
            panic!("for a reason of its own");
        }
        _ => drop(numbers),
    }
}

/// Runs the child program and returns its standard error.
fn complaints(program: &str) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "endings::child_process_entry_point", "--nocapture"]).env(CHILD_VARIABLE, program);
    String::from_utf8(command.output().unwrap().stderr).unwrap()
}

#[test]
fn missing_execute_call_causes_a_warning() {
    let complaint = complaints("forgets");
    assert!(complaint.contains("without running its job") && complaint.contains("env.execute("), "{complaint}");
    for program in ["executes", "panics", "describes nothing"] {
        let complaint = complaints(program);
        assert!(!complaint.contains("env.execute("), "{program}: {complaint}");
    }
}
