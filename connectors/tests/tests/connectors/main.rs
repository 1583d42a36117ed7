//! All tests of the connectors, in one binary so that they share servers and link once.

#![expect(clippy::unwrap_used, reason = "what a test's helper cannot do fails the test")]

mod certificates;
mod cluster;
mod contract;
mod debezium;
mod files;
mod formats;
mod frozen;
mod kafka;
mod manual;
mod postgres;
mod requests;
mod sink_contract;
mod slow;
mod stored;
mod types;

use tidemill::{Data, Environment, Error, MarkedSink, Source};
use tidemill_contract::first_splits;

const JOB: &str = env!("CARGO_BIN_EXE_tidemill-connector-job");

/// Creates an embedded environment in which the first failure ends the job.
fn embedded(parallelism: u32) -> Environment {
    Environment::with_arguments(["-p", &parallelism.to_string(), "-D", "restart-strategy.type=none"]).unwrap()
}

/// Runs a job that reads a bounded source.
fn read<S: Source>(source: S) -> Result<Vec<S::Out>, Error> {
    let env = embedded(2);
    let records = env.from_source(source).collect();
    env.execute("read")?.collected(&records)
}

/// Runs a job that writes records in order.
fn write<T: Data>(sink: impl MarkedSink<T>, records: Vec<T>) -> Result<(), Error> {
    let env = embedded(1);
    env.from_collection(records).sink_with_marks(sink);
    env.execute("write").map(drop)
}

/// Opens a source's first split without a job.
fn open<S: Source>(source: &S) -> S::Reader {
    source.reader(first_splits(source).remove(0)).unwrap()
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
        let is_library = |line: &str| ["tidemill-types", "tidemill-storage"].iter().any(|name| line.starts_with(name));
        assert_eq!(own.find(|line| line.starts_with("tidemill-") && !is_library(line)), None);
    }
}
