//! Tests of watermark alignment: cancelling a paused source, and resuming when the slow source ends.

use std::time::Duration;

use tidemill_test_servers::until;

use super::*;
use crate::engine::watermark_clock::WatermarkTiming;
use crate::flow::{WatermarkAlignment, add_source};
use crate::function::BoundedOutOfOrderness;
use crate::source::{Boundedness, Discovery, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, WithTimes};
use crate::user_error::UserError;

const DRIFT: i64 = 100;
const BATCH: i64 = 10;

/// A source that emits timestamps from 1 to `last`, then stays silent.
#[derive(Debug, Clone)]
struct TimestampSource {
    split: Option<i64>,
    last: i64,
}

impl Source for TimestampSource {
    type Out = i64;
    type Split = i64;
    type Enumerator = Self;
    type Reader = Self;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Unbounded
    }

    fn enumerator(&self, _readers: u32, _restored: Option<()>) -> Result<Self, UserError> {
        Ok(self.clone())
    }

    fn reader(&self, time: i64) -> Result<Self, UserError> {
        Ok(Self { split: Some(time), last: self.last })
    }
}

impl SplitEnumerator for TimestampSource {
    type Split = i64;
    type State = ();

    fn state(&self) {}

    fn discover(&mut self) -> Result<Discovery<i64>, UserError> {
        Ok(self.split.take().map_or(Discovery::Done, |split| Discovery::Splits(vec![split])))
    }
}

impl SplitReader for TimestampSource {
    type Out = i64;
    type Split = i64;

    fn read<O: SourceOutput<i64>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        let from = self.split();
        if from == self.last {
            return Ok(Reading::Wait(Duration::from_secs(1)));
        }
        let to = self.last.min(from + BATCH);
        (from..to).for_each(|time| out.emit(time + 1));
        self.split = Some(to);
        Ok(Reading::More)
    }

    fn split(&self) -> i64 {
        self.split.expect("a reader has a split")
    }
}

/// Builds an aligned source that stalls at time 1, and another that never stops.
fn slow_and_fast() -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    for (name, last) in [("Slow", 1), ("Fast", i64::MAX)] {
        let times =
            WithTimes::new(|time: &i64| *time, BoundedOutOfOrderness::new(Duration::ZERO), WatermarkTiming::default());
        let ticks = TimestampSource { split: Some(0), last };
        let (vertex, operator, pipe) = add_source(&mut builder, (name, Vec::new()), 1, ticks, times);
        builder.align_watermarks(operator, WatermarkAlignment { group: "ticks".to_owned(), drift_max_ms: DRIFT });
        builder.add_operator(vertex, "Sink", Vec::new());
        builder.end_in_sink(vertex, pipe, DiscardSink);
    }
    builder.build(RuntimeMode::Automatic).unwrap()
}

/// Returns the reader attempt of the named source.
fn readers(flow: &Flow, deployment: &JobDeployment, name: &str) -> ExecutionAttemptId {
    let vertex = flow.graph().vertices.iter().find(|vertex| vertex.operators[0].name == name).unwrap().id;
    *deployment.start.iter().find(|attempt| attempt.vertex.vertex == vertex).unwrap()
}

fn wait_until_canceled(events: &Receiver<ExecutorEvent>, wanted: ExecutionAttemptId) {
    loop {
        let ExecutorEvent::Attempt { report, .. } = events.recv().unwrap() else { continue };
        if let (true, ExecutionState::Terminal(end)) = (report.attempt == wanted, report.state) {
            return assert_eq!(end, TerminalState::Canceled);
        }
    }
}

fn wait_for_records(executor: &Executor, enough: impl Fn(u64) -> bool) {
    until("records flow", || enough(executor.watch().get().records_in));
}

/// Total records emitted when the fast source pauses, at its first watermark more than `DRIFT` ahead.
const RECORDS: u64 = 1 + 110;

#[test]
fn source_paused_by_watermark_alignment_can_be_cancelled() {
    let flow = slow_and_fast();
    let deployment = deployment(&flow, AttemptNumber(0));
    let fast = readers(&flow, &deployment, "Fast");
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    wait_for_records(&executor, |records| records == RECORDS);
    executor.cancel(&[fast]);
    wait_until_canceled(&events, fast);
    assert_eq!(executor.watch().get().records_in, RECORDS);
}

#[test]
fn source_paused_by_watermark_alignment_resumes_when_the_slow_one_ends() {
    let flow = slow_and_fast();
    let deployment = deployment(&flow, AttemptNumber(0));
    let slow = readers(&flow, &deployment, "Slow");
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    wait_for_records(&executor, |records| records == RECORDS);
    executor.cancel(&[slow]);
    wait_until_canceled(&events, slow);
    wait_for_records(&executor, |records| records > RECORDS);
}
