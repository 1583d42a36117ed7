//! Checkpoints and savepoints of released connectors still restore, with their unwritten output.
//!
//! `golden/RELEASE/CASE` has what a job left after 20 of 30 numbers:
//!
//! | entry | content |
//! | --- | --- |
//! | `checkpoint/N`, `savepoint` | the snapshots; a sink with marks has all 20 numbers in them |
//! | `destination` | the first 10 numbers and their marks, as if the job had died before it learnt of that write |
//! | `input` | the files, if the source reads files |
//! | `postgres.tar.xz`, `../kafka.tar.xz` | the source's server, since a position is refused on any other |

mod destination;
mod input;
mod record;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use tidemill_test_servers::{Folder, Process, output, until};

use self::destination::SinkDestination;
use self::input::Input;
use crate::{JOB, sorted};

const WRITTEN: i64 = 10;
const EMITTED: i64 = 20;
const ALL: i64 = 30;

#[derive(Clone, Serialize, Deserialize)]
struct Number {
    number: i64,
}

/// The kinds of a job's source and sink, as `src/stored.rs` names them.
#[derive(Clone, Copy)]
struct SourceAndSinkKinds {
    source: &'static str,
    sink: &'static str,
}

impl SourceAndSinkKinds {
    fn name(self) -> String {
        format!("{}-to-{}", self.source, self.sink)
    }
}

macro_rules! cases {
    ($($test:ident: $source:literal to $sink:literal,)*) => {
        const CASES: &[SourceAndSinkKinds] = &[$(SourceAndSinkKinds { source: $source, sink: $sink }),*];
        $(#[test] fn $test() { restore_releases(SourceAndSinkKinds { source: $source, sink: $sink }); })*
    };
}

cases! {
    kafka_source_and_sink_restore: "kafka" to "kafka",
    postgres_copy_and_sink_restore: "postgres-copy" to "postgres",
    postgres_changes_and_immediate_kafka_sink_restore: "postgres-changes" to "kafka-at-least-once",
    parquet_source_and_sink_restore: "parquet" to "parquet",
    avro_source_and_sink_restore: "avro" to "avro",
    lines_source_and_sink_restore: "lines" to "lines",
    http_sink_restores: "kafka" to "http",
    redis_sink_restores: "kafka" to "redis",
    nats_sink_restores: "kafka" to "nats",
}

fn restore_releases(case: SourceAndSinkKinds) {
    let releases = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("golden"));
    assert!(!releases.is_empty());
    for release in releases {
        let folder = Folder::default();
        let stored = release.join(case.name());
        let snapshots = PathBuf::from(folder.path("stored"));
        copy(&stored, &snapshots);
        restore(case, &stored, &newest_checkpoint(&snapshots), 2);
        restore(case, &stored, &snapshots.join("savepoint"), 3);
    }
}

/// Restores a job against new servers. The destination must end up with each missing number once.
fn restore(case: SourceAndSinkKinds, stored: &Path, snapshot: &Path, parallelism: u32) {
    let input = Input::for_restore(case.source, stored);
    let mut destination = SinkDestination::new(case.sink);
    destination.load(&stored.join("destination"));
    let folder = Folder::default();
    let words = embedded_job(snapshot, parallelism, &folder, &input.words, &destination.words());
    // `timeout` passes the signal on to its whole process group. The shell waits while the job writes its last checkpoint.
    let script = "trap : TERM; \"$@\"; echo \"the job ended with $?\"";
    let shell = ["timeout", "--kill-after=5", "1h", "sh", "-c", script, "sh"].map(str::to_owned);
    let job = Process::start(&[&shell[..], &words].concat(), &folder.path("log"), "TERM");
    let expected = Vec::from_iter(if destination.has_marks() { 0 } else { EMITTED }..ALL);
    let mut numbers = Vec::new();
    until("the numbers arrive", || {
        let log = job.log();
        numbers = sorted(destination.numbers());
        log.contains("the job ended with") || expected.iter().all(|number| numbers.contains(number))
    });
    assert_eq!(numbers, expected, "restored from {}", snapshot.display());
}

/// Returns the command that restores a job in its own process.
fn embedded_job(snapshot: &Path, parallelism: u32, folder: &Folder, source: &str, sink: &str) -> Vec<String> {
    let settings = [
        format!("parallelism.default={parallelism}"),
        format!("execution.state-recovery.path={}", snapshot.display()),
        format!("execution.checkpointing.dir={}", folder.path("checkpoints")),
        "execution.checkpointing.interval=200 ms".to_owned(),
        "execution.runtime-mode=streaming".to_owned(),
        "restart-strategy.type=none".to_owned(),
    ];
    let settings = settings.into_iter().flat_map(|setting| ["-D".to_owned(), setting]);
    [JOB.to_owned()].into_iter().chain(settings).chain(["stored", "", source, sink].map(str::to_owned)).collect()
}

fn newest_checkpoint(stored: &Path) -> PathBuf {
    let mut folders = entries(&stored.join("checkpoint")).into_iter();
    folders.find(|folder| folder.join("_metadata").exists()).unwrap()
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    sorted(fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()))
}

fn files(folder: &Path) -> Vec<String> {
    let listed = output(Command::new("find").arg(folder).args(["-type", "f", "-printf", "%P\\n"]));
    sorted(listed.lines().map(str::to_owned))
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    output(Command::new("cp").arg("-RT").args([from, to]));
}

/// Returns a name for a topic that no other test uses.
fn unique(prefix: &str) -> String {
    static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    format!("{prefix}-{:04}", NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed))
}
