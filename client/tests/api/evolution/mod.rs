//! Tests of restoring a savepoint after a program changes its windows, time to live or kind of state.

mod aggregates;
mod event_time;
mod paths;
mod snapshots;
mod states;
mod windows;

use std::sync::Arc;

use tempfile::TempDir;
use tidemill::testing::{TestInput, TestJob, TestOutput, TestStream};
use tidemill::{Data, DataStream, Error, Pipe};

const BACKENDS: &[&str] = if cfg!(feature = "rocksdb") { &["heap", "rocksdb"] } else { &["heap"] };

/// A shop and a price. Other tests have records of this type too, so their tables are compiled once.
type Sale = (i64, i64);

const A: i64 = 1;
const B: i64 = 2;

fn shop(sale: &Sale) -> i64 {
    sale.0
}

/// Returns the changes of backend and parallelism to test.
fn places() -> impl Iterator<Item = RestoreSetup> {
    let pairs = BACKENDS.iter().flat_map(|before| BACKENDS.iter().map(move |after| (*before, *after)));
    pairs.flat_map(|backends| [(1, 1), (1, 3), (3, 2)].map(|parallelism| RestoreSetup::new(backends, parallelism)))
}

/// A savepoint folder, with the backend and parallelism before and after the restore.
struct RestoreSetup {
    folder: TempDir,
    backends: (&'static str, &'static str),
    parallelism: (u32, u32),
}

struct SingleInputTestJob<T, U> {
    job: TestJob,
    input: TestInput<T>,
    output: TestOutput<U>,
}

impl RestoreSetup {
    fn new(backends: (&'static str, &'static str), parallelism: (u32, u32)) -> Self {
        Self { folder: TempDir::new().unwrap(), backends, parallelism }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn job<T: Data, P: Pipe>(
        (parallelism, backend): (u32, &str),
        settings: &[String],
        build: impl FnOnce(TestStream<T>) -> DataStream<P>,
    ) -> SingleInputTestJob<T, P::Out> {
        let settings = settings.iter().flat_map(|setting| ["-D".to_owned(), setting.clone()]);
        let own = ["-p".to_owned(), parallelism.to_string(), format!("-Dstate.backend.type={backend}")];
        let mut job = TestJob::with_arguments(own.into_iter().chain(settings)).unwrap();
        let (input, stream) = job.input();
        let output = job.output(build(stream));
        SingleInputTestJob { job, input, output }
    }

    /// Builds the job that takes the savepoint.
    fn before<T: Data, P: Pipe>(
        &self,
        build: impl FnOnce(TestStream<T>) -> DataStream<P>,
    ) -> SingleInputTestJob<T, P::Out> {
        let folder = format!("execution.checkpointing.dir={}", self.path("checkpoints"));
        let settings = [folder, "execution.checkpointing.interval=1 h".to_owned()];
        Self::job((self.parallelism.0, self.backends.0), &settings, build)
    }

    /// Builds the job that restores the savepoint.
    fn after<T: Data, P: Pipe>(
        &self,
        settings: &[&str],
        build: impl FnOnce(TestStream<T>) -> DataStream<P>,
    ) -> SingleInputTestJob<T, P::Out> {
        let from = format!("execution.state-recovery.path={}", self.path("savepoint"));
        let settings: Vec<_> = settings.iter().map(|setting| (*setting).to_owned()).chain([from]).collect();
        Self::job((self.parallelism.1, self.backends.1), &settings, build)
    }

    fn save<T, U>(&self, mut job: SingleInputTestJob<T, U>) {
        job.job.save(&self.path("savepoint")).unwrap();
    }
}

impl<T: Data, U: Data + Ord> SingleInputTestJob<T, U> {
    fn push(&mut self, records: impl IntoIterator<Item = (i64, T)>) {
        records.into_iter().for_each(|(time, record)| self.job.push(&self.input, record, time).unwrap());
    }

    fn watermark(&mut self, time: i64) {
        self.job.watermark(&self.input, time).unwrap();
    }

    /// Returns the sorted output.
    fn records(&self) -> Vec<U> {
        let mut records = self.output.records();
        records.sort();
        records
    }

    /// Expects the submission to fail and returns the message.
    fn refused(&mut self) -> String {
        match self.job.set_processing_time(0) {
            Err(Error::Submission(error)) => error.to_string(),
            other => panic!("it is refused: {other:?}"),
        }
    }
}

#[test]
fn test_helper_waits_for_the_job_to_end() {
    for backend in BACKENDS {
        let held = Arc::new(());
        let inside = Arc::clone(&held);
        let mut job = RestoreSetup::job((2, backend), &[], |numbers: TestStream<u64>| {
            let numbers = numbers.map(move |number| if Arc::strong_count(&inside) > 0 { number } else { 0 });
            numbers.key_by(|number| *number).sum(|number| number)
        });
        job.push([(0, 1)]);
        drop(job);
        assert_eq!(Arc::strong_count(&held), 1, "nothing of it runs");
    }
}
