//! Tests of sink destinations that are unavailable during a job's final commits.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tempfile::TempDir;
use tidemill::{Environment, Error, SinkAttempt, TransactionalSink, UserError};

const NUMBERS: u64 = 300;

/// Sink that writes one file per transaction, hidden until committed.
#[derive(Clone)]
struct StagedFileSink {
    folder: PathBuf,
    name: String,
    count: u32,
    /// Number of times to fail the commit that contains the last record.
    refusals: Arc<AtomicU32>,
}

impl StagedFileSink {
    fn new(folder: &Path, refusals: u32) -> Self {
        let refusals = Arc::new(AtomicU32::new(refusals));
        Self { folder: folder.to_owned(), name: String::new(), count: 0, refusals }
    }
}

impl TransactionalSink<u64> for StagedFileSink {
    type Transaction = (String, String);

    fn open(&mut self, SinkAttempt { job, subtask, attempt, .. }: SinkAttempt) -> Result<(), UserError> {
        self.name = format!("{job}-{subtask}-{attempt}");
        Ok(())
    }

    fn begin(&mut self) -> Result<(String, String), UserError> {
        self.count += 1;
        Ok((format!("{}-{}", self.name, self.count), String::new()))
    }

    fn write(&mut self, (_, text): &mut (String, String), number: u64, _time: i64) -> Result<(), UserError> {
        *text += &format!("{number}\n");
        Ok(())
    }

    fn prepare(&mut self, (name, text): &mut (String, String)) -> Result<(), UserError> {
        fs::write(self.folder.join(format!(".{name}")), text)?;
        Ok(())
    }

    fn commit(&mut self, (name, text): &(String, String)) -> Result<(), UserError> {
        let last = text.lines().any(|line| line == (NUMBERS - 1).to_string());
        let refuse = |left: u32| left.checked_sub(1);
        if last && self.refusals.fetch_update(Ordering::SeqCst, Ordering::SeqCst, refuse).is_ok() {
            return Err("503 service unavailable".into());
        }
        let hidden = self.folder.join(format!(".{name}"));
        if hidden.exists() { Ok(fs::rename(hidden, self.folder.join(name))?) } else { Ok(()) }
    }
}

/// Writes numbers in transactions, with checkpoints beside the output.
fn run(folder: &Path, sink: StagedFileSink, settings: &[&str]) -> Result<(), Error> {
    let checkpoints = format!("execution.checkpointing.dir={}", folder.join("checkpoints").display());
    let usual = ["execution.runtime-mode=streaming", "execution.checkpointing.interval=20 ms", &checkpoints];
    let settings = usual.into_iter().chain(settings.iter().copied()).flat_map(|setting| ["-D", setting]);
    let env = Environment::with_arguments(settings)?;
    env.generate_sequence(0..NUMBERS, Some(2000)).uid("numbers").sink_in_transactions(sink).uid("files");
    env.execute("numbers").map(drop)
}

/// Returns the committed numbers, sorted.
fn visible(folder: &Path) -> Vec<u64> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let seen = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let texts = seen.filter(|entry| entry.path().is_file()).map(|entry| fs::read_to_string(entry.path()).unwrap());
    let mut numbers: Vec<u64> =
        texts.flat_map(|text| text.lines().map(|line| line.parse().unwrap()).collect::<Vec<_>>()).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
fn final_commit_is_retried_until_the_destination_returns() {
    let folder = TempDir::new().unwrap();
    // The failures outlast one commit's consecutive retries.
    run(
        folder.path(),
        StagedFileSink::new(folder.path(), 8),
        &["restart-strategy.exponential-delay.initial-backoff=10 ms"],
    )
    .unwrap();
    assert_eq!(visible(folder.path()), (0..NUMBERS).collect::<Vec<_>>());
}

#[test]
fn restored_program_publishes_the_unpublished_output() {
    let folder = TempDir::new().unwrap();
    let once = ["restart-strategy.type=none"];
    let failure = run(folder.path(), StagedFileSink::new(folder.path(), u32::MAX), &once).unwrap_err().to_string();
    assert!(failure.contains("503 service unavailable; no further retry"), "{failure}");
    assert!(visible(folder.path()).last() < Some(&(NUMBERS - 1)));
    let (_, way_on) = failure.split_once("start the corrected program with `-D ").unwrap();
    run(folder.path(), StagedFileSink::new(folder.path(), 0), &[way_on.trim_end_matches('`')]).unwrap();
    assert_eq!(visible(folder.path()), (0..NUMBERS).collect::<Vec<_>>());
}
