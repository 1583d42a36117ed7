//! Tests that event time survives a failure, so late records stay late.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::id::CheckpointId;
use tidemill_model::job::RuntimeMode;

use super::checkpoints::{acknowledged, command};
use super::*;
use crate::engine::window::{Assigner, PaneSharingMode, TimeWindow, WindowDefinition};
use crate::operator::window::{AggregateWindow, NoSessionGap, ReduceAggregator, Window};
use crate::push::Push;
use crate::record::{ControlElement, Timestamp};
use crate::source::{Reading, SplitlessReader, SplitlessSource, StartPosition};

/// The records' timestamps. The second record closes the first record's window.
const TIMES: [Timestamp; 4] = [500, 2_500, 600, 3_500];

/// Number of records before the failure.
const BEFORE: usize = 2;

/// A source that emits `TIMES`, each followed by a watermark. It pauses after `BEFORE` records until released.
#[derive(Clone)]
struct PausingTimestampSource {
    next: usize,
    released: Arc<AtomicBool>,
}

impl SplitlessSource for PausingTimestampSource {
    type Out = Timestamp;
    type Reader = Self;

    fn open(&self, _context: &TaskContext, begin: StartPosition<usize>) -> Result<Self, Failure> {
        let next = match begin {
            StartPosition::Resumed(next) => next,
            StartPosition::New | StartPosition::Rescaled(_) => 0,
        };
        Ok(Self { next, released: Arc::clone(&self.released) })
    }
}

impl SplitlessReader<Timestamp> for PausingTimestampSource {
    type Position = usize;

    fn position(&self) -> usize {
        self.next
    }

    fn read<N: Push<Timestamp>>(&mut self, next: &mut N, _context: &TaskContext) -> Result<Reading, TaskStopped> {
        let Some(&time) = TIMES.get(self.next) else { return Ok(Reading::Ended) };
        if self.next == BEFORE && !self.released.load(Ordering::Acquire) {
            next.flush()?;
            return Ok(Reading::Wait(Duration::from_millis(1)));
        }
        next.push(time, time)?;
        next.control(ControlElement::Watermark(time - 1))?;
        self.next += 1;
        Ok(Reading::More)
    }
}

/// Builds a flow that appends each fired window's start to `fired`.
fn windows(released: &Arc<AtomicBool>, fired: &Arc<Mutex<Vec<Timestamp>>>) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let source = builder.add_vertex(1);
    let operator = builder.add_operator(source, "Source", Vec::new());
    builder.mark_assigns_time(operator);
    let times = FromSource::new(PausingTimestampSource { next: 0, released: Arc::clone(released) });
    // The first window has its own key, which holds no state after the window fires.
    let key = ComputedKey::new(|time: &Timestamp| u8::from(*time >= 1_000));
    let keyed = builder.add_vertex(1);
    builder.exchange_hashed(source, times, key.clone(), keyed);
    let operator = builder.add_operator(keyed, "Window", Vec::new());
    builder.mark_needs_time(operator);
    let windowing =
        WindowDefinition::new(Assigner::tumbling(1_000, 0).unwrap(), None, 0, PaneSharingMode::Panes).unwrap();
    let begin = |_: &u8, window: TimeWindow, _: Timestamp| window.start;
    let function = AggregateWindow::new(ReduceAggregator(|_: &mut Timestamp, _: Timestamp| ()), begin);
    let window = Window::new(key, (windowing, NoSessionGap), function, None, operator);
    let map = builder.add_operator(keyed, "Map", Vec::new());
    let fired = Arc::clone(fired);
    let told = Map::new(window, move |begin: Timestamp| fired.lock().unwrap().push(begin), map);
    builder.add_operator(keyed, "Sink", Vec::new());
    builder.end_in_sink(keyed, told, DiscardSink);
    builder.build(RuntimeMode::Streaming).unwrap()
}

#[test]
fn fired_window_does_not_refire_after_a_failure() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("checkpoints").display().to_string();
    let settings = CheckpointSettings { directory, ..CheckpointSettings::default() };
    let released = Arc::<AtomicBool>::default();
    let fired = Arc::<Mutex<Vec<Timestamp>>>::default();
    let restore = {
        let flow = windows(&released, &fired);
        let deployment = deployment(&flow, AttemptNumber(0));
        let (executor, events) = executor(flow);
        let mut executor = executor.with_checkpoints(Some(&settings));
        executor.deploy(&deployment);
        while fired.lock().unwrap().is_empty() {
            std::thread::yield_now();
        }
        executor.checkpoint(&command(CheckpointAction::Trigger(CheckpointKind::Periodic), 1, &deployment));
        let states = acknowledged(&events, &deployment, 1, &mut BTreeMap::new());
        executor.cancel(&deployment.start);
        assert_eq!(ends(&events, 2), [TerminalState::Canceled, TerminalState::Canceled]);
        Some(RestoreFrom { checkpoint: CheckpointId(1), states })
    };
    released.store(true, Ordering::Release);
    let flow = windows(&released, &fired);
    let deployment = JobDeployment { restore, ..deployment(&flow, AttemptNumber(1)) };
    let (executor, events) = executor(flow);
    let mut executor = executor.with_checkpoints(Some(&settings));
    executor.deploy(&deployment);
    assert!(ends(&events, 2).iter().all(|end| matches!(end, TerminalState::Finished { .. })));
    assert_eq!(*fired.lock().unwrap(), [0, 2_000, 3_000]);
}
