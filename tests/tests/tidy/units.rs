//! `make verify-all` resumes and reports retries, and a mutant counts only if its test passes without it.

use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;

use super::gate::bash;
use super::root;

/// A checkout with three units. Each notes its run in `target/ran`, and fails while `target/NAME-fails` exists.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir().expect("a folder"));
        let files = "scripts/{verify_all,steps,check_skips}.sh tests/allowed-skips.txt";
        let folder = checkout.0.path().display();
        assert!(bash(&format!("cp --parents {files} '{folder}' && cd '{folder}' && mkdir target && git init -q")).0);
        checkout.write(".gitignore", "target\n");
        checkout.write(
            "tests/units.txt",
            "# A comment.\nfirst/a make a\nfirst/b make b\nsecond make c # reads the manual\n",
        );
        checkout.write(
            "Makefile",
            "a b c:\n\t@printf $@ >>target/ran; cat target/$@-prints || true; [ ! -e target/$@-fails ]\n",
        );
        checkout.write("scripts/parts.sh", "#!/bin/sh\nprintf \"($1)\" >>target/ran; [ $1 != third ]\n");
        assert!(bash(&format!("chmod +x '{folder}/scripts/parts.sh'")).0);
        checkout
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("a file");
    }

    /// Returns whether the script passed, the units that ran, and its output.
    fn run(&self, arguments: &str, variables: &str) -> (bool, String, String) {
        self.write("target/ran", "");
        // The call of make that runs this test exports its own variables.
        let mut command = Command::new("env");
        command.arg("-i").arg(format!("PATH={}", env::var("PATH").expect("PATH"))).args(variables.split_whitespace());
        command.arg("bash").arg(self.0.path().join("scripts/verify_all.sh")).args(arguments.split(' '));
        let output = command.output().expect("bash");
        let ran = fs::read_to_string(self.0.path().join("target/ran")).expect("the units that ran");
        (output.status.success(), ran, String::from_utf8_lossy(&output.stdout).into_owned())
    }

    #[track_caller]
    fn assert_runs(&self, arguments: &str, variables: &str, passes: bool, units: &str) -> String {
        let (passed, ran, output) = self.run(arguments, variables);
        assert_eq!((passed, ran.as_str()), (passes, units), "{output}");
        output
    }
}

#[test]
fn verify_all_resumes_and_reports_a_second_try() {
    let checkout = Checkout::new();
    checkout.write("target/b-fails", "");
    checkout.assert_runs("run", "", false, "abc");
    checkout.assert_runs("check", "", false, "");

    fs::remove_file(checkout.0.path().join("target/b-fails")).unwrap();
    let output = checkout.assert_runs("run", "", true, "b");
    assert!(output.contains("first/b: passed ONLY AT TRY 2\n") && output.contains("first/a: passed\n"), "{output}");
    checkout.assert_runs("run", "", true, "");
    checkout.assert_runs("check", "", true, "");

    checkout.write("new.rs", "");
    checkout.assert_runs("check", "", false, "");
    checkout.assert_runs("run first", "", true, "ab");
    checkout.assert_runs("run third", "", false, "(third)");
}

#[test]
fn named_part_runs_again_unless_a_time_limit_resumes_it() {
    let checkout = Checkout::new();
    checkout.assert_runs("run", "", true, "abc");
    let output = checkout.assert_runs("run second", "", true, "c");
    assert!(output.contains("second: passed\n"), "{output}");
    checkout.assert_runs("run second", "MINUTES=10", true, "");

    checkout.write("target/c-fails", "");
    checkout.assert_runs("run second", "", false, "c");
    checkout.assert_runs("check", "", false, "");
    checkout.assert_runs("run", "", false, "c");
}

#[test]
fn filtered_part_and_part_without_units_leave_no_record() {
    let checkout = Checkout::new();
    checkout.assert_runs("run", "FILTER=join", false, "");
    checkout.assert_runs("run first", "FILTER=join", true, "(first)");
    checkout.assert_runs("run fourth second", "", true, "(fourth)c");
    checkout.assert_runs("run", "", true, "ab");
}

#[test]
fn changed_page_repeats_only_the_units_that_read_it() {
    let checkout = Checkout::new();
    checkout.assert_runs("run", "", true, "abc");
    checkout.write("README.md", "A new page.\n");
    checkout.assert_runs("check", "", false, "");
    checkout.assert_runs("run", "", true, "c");
    checkout.assert_runs("check", "", true, "");
}

#[test]
fn time_limit_starts_with_the_units_that_passed_longest_ago() {
    let checkout = Checkout::new();
    fs::create_dir(checkout.0.path().join("target/verify-all")).unwrap();
    checkout.write("target/verify-all/results", "old first/a passed 20 5 5\nold first/b passed 10 900 5\n");
    let output = checkout.assert_runs("run", "MINUTES=10", true, "ca");
    assert!(output.contains("first/b: not run\n") && output.contains("2 of 3 units"), "{output}");
    checkout.assert_runs("run", "MINUTES=10", true, "b");
    checkout.assert_runs("run", "MINUTES=half", false, "");
}

#[test]
fn unit_with_an_unlisted_skip_fails() {
    let checkout = Checkout::new();
    checkout.write("target/c-prints", "SKIPPED: a::b: no reason\n");
    checkout.assert_runs("run second", "", false, "c");
}

#[test]
fn each_unit_is_a_target_of_make_or_a_part() {
    let read = |name: &str| fs::read_to_string(root().join(name)).unwrap();
    for unit in read("tests/units.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let command: Vec<_> = unit.split_whitespace().skip(1).filter(|word| !word.contains('=')).collect();
        let is_defined = match command[0] {
            "make" => read("Makefile").contains(&format!("\n{}:", command[1])),
            script => read(script).contains(&format!("\n  {}) ## ", command[1])),
        };
        assert!(is_defined, "{unit}");
    }
}

#[test]
fn mutant_counts_only_if_its_test_passes_without_it() {
    let is_found = |without: &str, with: &str| {
        let tests = format!("run_tests() {{ if [ -z \"${{TIDEMILL_MUTANT:-}}\" ]; then {without}; else {with}; fi; }}");
        bash(&format!("source scripts/mutant_test.sh; {tests}; is_found_by bug name")).0
    };
    let passes = "echo 'test result: ok. 1 passed'";
    let fails = "echo 'test result: FAILED. 0 passed'; false";
    assert!(is_found(passes, fails));
    assert!(!is_found(passes, passes));
    assert!(!is_found(fails, fails));
    assert!(!is_found("echo 'test result: ok. 0 passed'", fails));
    assert!(!is_found(passes, "echo 'error: could not compile'; false"));
    assert!(!is_found(passes, &format!("echo 'cannot find mutant'; {fails}")));
}
