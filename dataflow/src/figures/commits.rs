//! When a sink's destination last took output, and how long it has kept the sink waiting.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tidemill_model::status::CommitFigures;

use super::meter::{lock, millis};
use crate::support::clock::Stopwatch;

/// Shared by a sink's task and the threads that write for it.
#[derive(Debug)]
pub(crate) struct CommitMeter {
    gathering: Option<Duration>,
    is_endless: bool,
    last: Mutex<Option<Stopwatch>>,
    /// The write that each lane waits for.
    writes: Mutex<BTreeMap<usize, Stopwatch>>,
    /// The duration of the last completed write.
    previous_write: Mutex<Duration>,
}

impl CommitMeter {
    /// `gathering` is the longest time for which the sink holds output back. `None`: until the job's end.
    pub(crate) fn new(gathering: Option<Duration>, is_endless: bool) -> Self {
        Self {
            gathering,
            is_endless,
            last: Mutex::default(),
            writes: Mutex::default(),
            previous_write: Mutex::default(),
        }
    }

    /// Notes the start of a write beside the task's thread.
    pub(crate) fn begin_write(&self, lane: usize) {
        lock(&self.writes).insert(lane, Stopwatch::start());
    }

    /// Notes that such a write has succeeded. One that fails ends the task.
    pub(crate) fn end_write(&self, lane: usize) {
        if let Some(write) = lock(&self.writes).remove(&lane) {
            *lock(&self.previous_write) = write.elapsed();
        }
        self.committed();
    }

    pub(crate) fn committed(&self) {
        *lock(&self.last) = Some(Stopwatch::start());
    }

    pub(super) fn read(&self) -> CommitFigures {
        let writing = lock(&self.writes).values().map(Stopwatch::elapsed).max();
        CommitFigures {
            age_ms: lock(&self.last).as_ref().map(|watch| millis(watch.elapsed())),
            writing_ms: writing.map_or(0, millis),
            previous_write_ms: millis(*lock(&self.previous_write)),
            gathering_ms: self.gathering.map(millis),
            is_endless: self.is_endless,
        }
    }
}

#[cfg(test)]
mod tests {
    use tidemill_test_servers::until;

    use super::*;

    #[test]
    fn duration_of_a_write_is_retained_during_the_next() {
        let meter = CommitMeter::new(None, true);
        meter.begin_write(0);
        until("the write has taken a while", || meter.read().writing_ms >= 20);
        assert_eq!(meter.read().previous_write_ms, 0);
        meter.end_write(0);
        meter.begin_write(0);
        assert!(meter.read().previous_write_ms >= 20);
    }
}
