//! Throttles a source that cannot pause, until the job has been interrupted and restored.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use tidemill::{Collector, Data, ProcessContext, ProcessFunction, Subtask, UserError};

use crate::halt::{MidInputAction, MidInputPause};

/// The delay per record grows by one millisecond after this many records. Early barriers thus pass quickly, and the
/// input lasts even on a slow machine.
const RECORDS_PER_MILLISECOND: u32 = 16;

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
