//! A sink that reports its thread's CPU time after each block of records, and waits if the receiver lags.

use std::hint::black_box;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use tidemill_dataflow::record::Timestamp;
use tidemill_dataflow::sink::{SinkFunction, UserError};

use crate::cpu;

/// Records per block, enough to make the reporting cost negligible.
pub(crate) const BLOCK: u64 = 1 << 18;

/// Each sink subtask has its own clone.
#[derive(Clone)]
pub(crate) struct ThroughputSink {
    taken: u64,
    before: Duration,
    blocks: Sender<Duration>,
}

/// Returns a meter and the receiver of its measurements. Dropping the receiver fails the job.
pub(crate) fn meter() -> (ThroughputSink, Receiver<Duration>) {
    let (blocks, heard) = bounded(1);
    (ThroughputSink { taken: 0, before: Duration::ZERO, blocks }, heard)
}

impl<T> SinkFunction<T> for ThroughputSink {
    #[inline]
    fn write(&mut self, record: T, _time: Timestamp) -> Result<(), UserError> {
        black_box(record);
        self.taken += 1;
        if self.taken == BLOCK { self.tell() } else { Ok(()) }
    }
}

impl ThroughputSink {
    #[cold]
    #[inline(never)]
    fn tell(&mut self) -> Result<(), UserError> {
        let now = cpu::of_thread();
        self.blocks.send(now - self.before)?;
        self.taken = 0;
        self.before = cpu::of_thread();
        Ok(())
    }
}
