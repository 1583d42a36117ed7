//! Builds stay small: they share their crates, and a job compiles cold code once.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use tidemill_test_servers::output;

use super::{report, root};

/// The functions of `dataflow` in a debug build of the word count. It had about a tenth fewer when this was set.
const WORD_COUNT_FUNCTIONS_MAX: usize = 10_400;

/// Functions that must not depend on a job's types, as they end in a symbol.
const COMPILED_ONCE: [&str; 4] =
    ["Cache>::evict", "trial::round_trip", "trial::trip", "RocksTableSnapshot::encode_group"];

/// Returns each crate of a build with its features.
fn crates(selection: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--prefix", "none", "--format", "{p} with {f}"]).args(selection.split_whitespace());
    output(cargo.current_dir(root())).lines().map(|line| line.trim_end_matches(" (*)").trim_end().to_owned()).collect()
}

fn cargo_selection(name: &str) -> String {
    let script = format!("source scripts/cargo_settings.sh; echo \"${{{name}[*]}}\"");
    output(Command::new("bash").args(["-c", &script]).current_dir(root()))
}

#[test]
fn core_build_is_part_of_the_full_build() {
    let whole = crates(&cargo_selection("WORKSPACE"));
    let mut violations = Vec::new();
    for build in ["CORE", "EVERYTHING"] {
        for own in crates(&cargo_selection(build)).difference(&whole) {
            let name = own.split(" with").next().unwrap_or_default();
            let others: Vec<_> = whole.iter().filter(|other| other.starts_with(name)).collect();
            violations.push(format!("{build} has {own}, and the workspace {others:?}; add the rest to tests/features"));
        }
    }
    report(&violations);
}

#[test]
fn word_count_builds_no_dependency_of_tests() {
    let names =
        |selection| crates(selection).iter().filter_map(|line| line.split(' ').next().map(str::to_owned)).collect();
    let own: BTreeSet<String> = names("-p tidemill-word-count");
    let needed: BTreeSet<String> = names("-p tidemill --edges no-dev");
    assert_eq!(Vec::from_iter(own.difference(&needed)), ["tidemill-word-count"]);
}

#[test]
fn job_compiles_cold_code_once() {
    let job = Path::new(env!("CARGO_BIN_EXE_tidemill-test-job")).with_file_name("examples/word_count");
    let symbols = output(Command::new("nm").args(["--defined-only", "--demangle"]).arg(job));
    let is_function = |line: &&str| line.contains(" t ") || line.contains(" T ");
    let functions: Vec<&str> =
        symbols.lines().filter(is_function).filter(|line| line.contains("tidemill_dataflow")).collect();
    for name in COMPILED_ONCE {
        assert_eq!(functions.iter().filter(|line| line.ends_with(name)).count(), 1, "copies of {name}");
    }
    assert!(functions.len() <= WORD_COUNT_FUNCTIONS_MAX, "{} functions; is cold code generic?", functions.len());
}
