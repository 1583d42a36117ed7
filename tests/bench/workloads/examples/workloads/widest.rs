//! The time until all subtasks of a wide job run, and the number of its checkpoints. The job must run embedded.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tidemill::{Environment, SinkAttempt, TransactionalSink, UserError};
use tidemill_workloads::options::Options;
use tidemill_workloads::report::{Report, monotonic};

use crate::running::count_twice;

/// Events per second, of all subtasks together.
pub(crate) const RATE: u64 = 10_000;

static BUILT_MS: AtomicU64 = AtomicU64::new(0);
static OPENED_MS: AtomicU64 = AtomicU64::new(0);
static COMMITS: AtomicU64 = AtomicU64::new(0);

fn now_ms() -> u64 {
    u64::try_from(monotonic().as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn build(env: &Environment, options: &Options) {
    BUILT_MS.store(now_ms(), Relaxed);
    let numbers = env.generate_sequence(0..RATE * options.seconds, Some(RATE));
    count_twice(numbers).sink_in_transactions(CommitCountingSink { is_first: false }).uid("commits");
}

pub(crate) fn add_figures(report: &mut Report) {
    report.add("start_ms", OPENED_MS.load(Relaxed) - BUILT_MS.load(Relaxed));
    report.add("checkpoints", COMMITS.load(Relaxed));
}

/// Notes the last opening of a subtask, and counts the first subtask's commits.
#[derive(Clone)]
struct CommitCountingSink {
    is_first: bool,
}

impl TransactionalSink<(u64, u64)> for CommitCountingSink {
    type Transaction = ();

    fn open(&mut self, attempt: SinkAttempt) -> Result<(), UserError> {
        self.is_first = attempt.subtask == 0;
        // The final commit opens the sink again.
        if COMMITS.load(Relaxed) == 0 {
            OPENED_MS.fetch_max(now_ms(), Relaxed);
        }
        Ok(())
    }

    fn begin(&mut self) -> Result<(), UserError> {
        Ok(())
    }

    fn write(&mut self, (): &mut (), _: (u64, u64), _: i64) -> Result<(), UserError> {
        Ok(())
    }

    fn prepare(&mut self, (): &mut ()) -> Result<(), UserError> {
        Ok(())
    }

    fn commit(&mut self, (): &()) -> Result<(), UserError> {
        COMMITS.fetch_add(self.is_first.into(), Relaxed);
        Ok(())
    }
}
