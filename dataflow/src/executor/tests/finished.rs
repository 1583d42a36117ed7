//! Tests that a subtask finished before a savepoint stays finished, unless it receives new input.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::job::RuntimeMode;

use super::checkpoints::{acknowledged, command};
use super::savepoints::{copy, settings};
use super::*;
use crate::flow::{UnkeyedPartitioning, VertexIndex};
use crate::function::{Collector, ProcessContext, ProcessFunction};
use crate::operator::Process;
use crate::pipe::{Input, Pipe};
use crate::push::Push;
use crate::record::NO_TIME;
use crate::source::{Reading, SplitlessReader, SplitlessSource, StartPosition};
use crate::user_error::UserError;

/// Number of records that the second subtask emits.
const NUMBERS: u64 = 10;

/// A source whose first subtask ends immediately. The second emits `NUMBERS` records once released.
#[derive(Clone)]
struct WaitingSource {
    left: u64,
    released: Arc<AtomicBool>,
}

impl SplitlessSource for WaitingSource {
    type Out = u64;
    type Reader = Self;

    fn open(&self, context: &TaskContext, _begin: StartPosition<()>) -> Result<Self, Failure> {
        Ok(Self { left: u64::from(context.subtask().0) * NUMBERS, released: Arc::clone(&self.released) })
    }
}

impl SplitlessReader<u64> for WaitingSource {
    type Position = ();

    fn position(&self) {}

    fn read<N: Push<u64>>(&mut self, next: &mut N, _context: &TaskContext) -> Result<Reading, TaskStopped> {
        if self.left == 0 {
            return Ok(Reading::Ended);
        }
        if !self.released.load(Ordering::Acquire) {
            return Ok(Reading::Wait(Duration::from_millis(1)));
        }
        self.left -= 1;
        next.push(self.left, NO_TIME)?;
        Ok(Reading::More)
    }
}

/// Counts records and calls to `finish`.
#[derive(Clone, Default)]
struct CountingSink {
    records: Arc<AtomicU64>,
    ends: Arc<AtomicU64>,
}

impl ProcessFunction<u64> for CountingSink {
    type Out = u64;

    fn process(&mut self, _: u64, _: &mut ProcessContext<'_>, _: &mut Collector<u64>) -> Result<(), UserError> {
        self.records.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }

    fn finish(&mut self, _: &mut ProcessContext<'_>, _: &mut Collector<u64>) -> Result<(), UserError> {
        self.ends.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ChainingMode {
    Yes,
    No,
}

fn counting(released: &Arc<AtomicBool>, count: &CountingSink, chained: ChainingMode) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let vertex = builder.add_vertex(2);
    let source = builder.add_operator(vertex, "Source", Vec::new());
    builder.set_uid(source, "source");
    let numbers = FromSource::new(WaitingSource { left: 0, released: Arc::clone(released) });
    match chained {
        ChainingMode::Yes => end(&mut builder, vertex, numbers, count),
        ChainingMode::No => {
            let behind = builder.add_vertex(2);
            builder.exchange(vertex, numbers, behind, UnkeyedPartitioning::Rebalance);
            end(&mut builder, behind, Input::new(), count);
        }
    }
    builder.build(RuntimeMode::Streaming).unwrap()
}

fn end<P: Pipe<Out = u64>>(builder: &mut FlowBuilder, vertex: VertexIndex, numbers: P, count: &CountingSink) {
    let process = builder.add_operator(vertex, "Process", Vec::new());
    builder.set_uid(process, "process");
    let counted = Process::new(numbers, count.clone(), process);
    builder.add_operator(vertex, "Sink", Vec::new());
    builder.end_in_sink(vertex, counted, DiscardSink);
}

/// Takes a savepoint after a job's first subtask finishes, then runs a second job from it to completion.
fn gone_on_with(chained: ChainingMode) -> CountingSink {
    let folder = tempfile::tempdir().unwrap();
    let settings = settings(folder.path());
    let released = Arc::<AtomicBool>::default();
    let count = CountingSink::default();
    let flow = counting(&released, &count, ChainingMode::Yes);
    let graph = flow.graph().clone();
    let first = deployment(&flow, AttemptNumber(0));
    let (executor, events) = executor(flow);
    let mut executor = executor.with_checkpoints(Some(&settings));
    executor.deploy(&first);
    assert!(matches!(ends(&events, 1)[..], [TerminalState::Finished { .. }]));
    executor.deploy(&first);
    executor.checkpoint(&command(CheckpointAction::Trigger(CheckpointKind::Savepoint), 1, &first));
    let states = acknowledged(&events, &first, 1, &mut BTreeMap::new());
    drop(executor);
    let savepoint = copy(folder.path(), &graph, &states, "savepoint");

    released.store(true, Ordering::Release);
    let flow = counting(&released, &count, chained);
    let second = deployment(&flow, AttemptNumber(0));
    let (executor, events) = super::executor(flow);
    let mut executor = executor.with_checkpoints(Some(&settings)).with_savepoint(Some(&savepoint));
    executor.deploy(&second);
    let ends = ends(&events, second.start.len());
    assert!(ends.iter().all(|end| matches!(end, TerminalState::Finished { .. })), "{ends:?}");
    count
}

#[test]
fn a_subtask_that_had_finished_before_a_savepoint_does_not_finish_again() {
    assert_eq!(gone_on_with(ChainingMode::Yes).ends.load(Ordering::Acquire), 2, "each subtask finishes once");
}

#[test]
fn finished_subtask_resumes_when_a_new_program_has_more_input() {
    assert_eq!(gone_on_with(ChainingMode::No).records.load(Ordering::Acquire), NUMBERS);
}
