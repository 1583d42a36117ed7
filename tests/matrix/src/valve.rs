//! Throttles a source that cannot pause, until the job has been interrupted and restored.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use tidemill::{Collector, Data, ProcessContext, ProcessFunction, Subtask, UserError};

use crate::halt::{MidInputAction, MidInputPause};
use crate::setting::{ExecutionScenario, RunConfiguration};

/// The delay per record grows by one millisecond after this many records. Early barriers thus pass quickly, and the
/// input lasts even on a slow machine.
const RECORDS_PER_MILLISECOND: u32 = 16;

/// The records of a throttled source. They last until its interruption.
pub(crate) const COUNT: u64 = 2_000;

/// The same for two hand-overs. Each has many barriers, and a source emits dozens of records between two of them.
const HAND_OVER_COUNT: u64 = 10_000;

/// Returns the number of records that a job's throttled source emits.
pub(crate) fn emitted_count(middle: MidInputAction) -> u64 {
    if middle == MidInputAction::HandOvers { HAND_OVER_COUNT } else { COUNT }
}

/// Returns the same number for the reference.
pub(crate) fn expected_count(setting: RunConfiguration) -> u64 {
    if setting.course == ExecutionScenario::HandOver { HAND_OVER_COUNT } else { COUNT }
}

#[derive(Clone)]
pub(crate) struct MidInputThrottle {
    halt: MidInputPause,
    is_open: bool,
    passed: u32,
    barriers: Arc<AtomicU32>,
}

impl MidInputThrottle {
    pub(crate) fn new(halt: MidInputPause) -> Self {
        let is_open = halt.middle == MidInputAction::Nothing;
        Self { halt, is_open, passed: 0, barriers: Arc::default() }
    }
}

impl<T: Data> ProcessFunction<T> for MidInputThrottle {
    type Out = T;
    const SHARES_SNAPSHOTS: bool = true;

    fn open(&mut self, _subtask: Subtask) -> Result<(), UserError> {
        // Each subtask counts its own barriers.
        self.barriers = Arc::default();
        Ok(())
    }

    fn process(&mut self, record: T, _: &mut ProcessContext<'_>, out: &mut Collector<T>) -> Result<(), UserError> {
        if !self.is_open && self.passed > 0 && self.halt.holds(0, self.barriers.load(Ordering::Relaxed))? {
            thread::sleep(Duration::from_millis(u64::from(self.passed / RECORDS_PER_MILLISECOND + 1)));
        }
        self.passed += 1;
        out.emit(record);
        Ok(())
    }

    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        if self.passed > 0 {
            self.barriers.fetch_add(1, Ordering::Relaxed);
        }
        Ok((self.passed > 0).then(Vec::new))
    }

    fn restore(&mut self, _snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        self.is_open = self.halt.middle != MidInputAction::HandOvers;
        self.halt.restored()
    }
}
