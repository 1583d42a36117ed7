//! All tests of the connectors, in one binary so that they share servers and link once.

#![expect(clippy::unwrap_used, reason = "what a test's helper cannot do fails the test")]

mod by_hand;
mod cluster;
mod files;
mod formats;
mod kafka;
mod ordeal;
mod postgres;
mod requests;
mod stored;

use tidemill::Environment;

/// The program with the tests' jobs.
const JOB: &str = env!("CARGO_BIN_EXE_tidemill-connector-job");

/// Creates an embedded environment in which the first failure ends the job.
fn embedded(parallelism: u32) -> Environment {
    Environment::with_arguments(["-p", &parallelism.to_string(), "-D", "restart-strategy.type=none"]).unwrap()
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl ToString>, parts: &[&str]) {
    let error = result.err().expect("a failure").to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{parts:?} in: {error}");
}

fn sorted<T: Ord>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort();
    items
}

#[test]
fn connectors_use_only_the_public_api() {
    for manifest in
        std::fs::read_dir("..").unwrap().flat_map(|entry| std::fs::read_to_string(entry?.path().join("Cargo.toml")))
    {
        let mut own = manifest.lines().take_while(|line| !["[dev-dependencies]", "publish = false"].contains(line));
        assert_eq!(own.find(|line| line.starts_with("tidemill-")), None);
    }
}
