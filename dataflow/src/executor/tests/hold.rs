//! Tests that tasks wait behind the barrier of a hold, and what ends that wait.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tidemill_model::checkpoint::CheckpointKind::Periodic;
use tidemill_test_servers::{pace, until};

use super::checkpoints::command;
use super::generations::{Generation, new_flow, operator, sequence};
use super::*;
use crate::flow::add_source;
use crate::function::{Collector, KeyedContext, KeyedProcessFunction, Timer};
use crate::operator::KeyedProcess;
use crate::sink::{FunctionSink, Gathering, MarkedSink, MarkedSinkAdapter, SinkFunction, UserError};
use crate::source::{Boundedness, Discovery, NoTimes, Reading, Source, SourceOutput, SplitEnumerator, SplitReader};

/// The duration of a hold or of a slow write. Many records and timers are due within it.
const PAUSE: Duration = Duration::from_millis(50);

fn pause() {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(pace(PAUSE));
}

/// A source with one endless split, and an enumerator that never ends.
#[derive(Clone, Default)]
struct EndlessSplit {
    is_found: bool,
}

impl Source for EndlessSplit {
    type Out = u64;
    type Split = u8;
    type Enumerator = Self;
    type Reader = Self;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Unbounded
    }

    fn enumerator(&self, _readers: u32, _restored: Option<()>) -> Result<Self, UserError> {
        Ok(self.clone())
    }

    fn reader(&self, _split: u8) -> Result<Self, UserError> {
        Ok(self.clone())
    }
}

impl SplitEnumerator for EndlessSplit {
    type Split = u8;
    type State = ();

    fn state(&self) {}

    fn discover(&mut self) -> Result<Discovery<u8>, UserError> {
        Ok(if std::mem::replace(&mut self.is_found, true) {
            Discovery::Wait(PAUSE)
        } else {
            Discovery::Splits(vec![0])
        })
    }
}

impl SplitReader for EndlessSplit {
    type Out = u64;
    type Split = u8;

    fn read<O: SourceOutput<u64>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        out.emit(0);
        Ok(Reading::Wait(Duration::from_millis(1)))
    }

    fn split(&self) -> u8 {
        0
    }
}

/// Emits a record each millisecond, from its first input on.
#[derive(Clone)]
struct Ticker;

impl KeyedProcessFunction<u64, u64> for Ticker {
    type Out = u64;

    fn process(
        &mut self,
        _: u64,
        context: &mut KeyedContext<'_, u64>,
        _: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        context.set_processing_timer(context.processing_time() + 1);
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        out.emit(0);
        self.process(0, context, out)
    }
}

#[derive(Clone, Default)]
struct CountingSink {
    written: Arc<AtomicU64>,
    at_barrier: Arc<AtomicU64>,
}

impl SinkFunction<u64> for CountingSink {
    fn write(&mut self, _record: u64, _time: i64) -> Result<(), UserError> {
        self.written.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), UserError> {
        self.at_barrier.store(self.written.load(Ordering::SeqCst), Ordering::SeqCst);
        Ok(())
    }

    fn idle(&mut self) -> Result<(), UserError> {
        Ok(())
    }
}

impl MarkedSink<u64> for CountingSink {
    fn stage(&mut self, _record: u64, _time: i64, staged: &mut Vec<u8>) -> Result<(), UserError> {
        staged.push(0);
        Ok(())
    }

    fn mark(&mut self, _writer: &str) -> Result<Option<u64>, UserError> {
        Ok(None)
    }

    fn take_over(&mut self, _writer: &str) -> Result<(), UserError> {
        Ok(())
    }

    fn write(&mut self, staged: &[u8], _mark: u64) -> Result<(), UserError> {
        pause();
        self.written.fetch_add(staged.len() as u64, Ordering::SeqCst);
        Ok(())
    }

    fn gathering(&self) -> Gathering {
        Gathering { bytes: 1 << 30, age: Duration::from_secs(3600) }
    }
}

fn ticking(folder: &Path) -> (Generation, CountingSink) {
    let (mut flow, sink) = (new_flow(), CountingSink::default());
    let (source, _, zeros) = add_source(&mut flow, ("Source", Vec::new()), 2, EndlessSplit::default(), NoTimes);
    let (keyed, key) = (flow.add_vertex(1), ComputedKey::new(|zero: &u64| *zero));
    flow.exchange_hashed(source, zeros, key.clone(), keyed);
    let ticks = KeyedProcess::new(key, Ticker, operator(&mut flow, keyed, "ticks"));
    let end = FunctionSink::new(sink.clone(), operator(&mut flow, keyed, "sink"));
    flow.end_in_sink(keyed, ticks, end);
    let job = Generation::new(folder, flow, 0).start();
    job.await_output();
    (job, sink)
}

fn assert_held(job: &Generation, sink: &CountingSink) {
    let read = job.executor.watch().get().records_in;
    pause();
    assert_eq!(job.executor.watch().get().records_in, read);
    assert_eq!(sink.written.load(Ordering::SeqCst), sink.at_barrier.load(Ordering::SeqCst));
}

#[test]
fn a_hold_lasts_until_an_abort_a_resume_a_trigger_or_a_drain() {
    let folder = tempfile::tempdir().unwrap();
    let (mut job, sink) = ticking(folder.path());
    job.hold(Periodic, 1);
    job.notify(1);
    assert_held(&job, &sink);
    for (action, id, next_hold) in
        [(CheckpointAction::Resume, 0, 2), (CheckpointAction::Abort, 2, 3), (CheckpointAction::Trigger(Periodic), 4, 5)]
    {
        job.tell(action, id);
        job.await_output();
        job.hold(Periodic, next_hold);
        assert_held(&job, &sink);
    }
    job.hold(Periodic, 6);
    assert_held(&job, &sink);
    job.drain();
}

#[test]
fn a_barrier_without_its_command_holds_tasks_until_they_decline() {
    let folder = tempfile::tempdir().unwrap();
    let (mut job, sink) = ticking(folder.path());
    let mut to_enumerator = command(CheckpointAction::Hold(Periodic), 1, &job.deployment);
    to_enumerator.attempts.truncate(1);
    job.executor.checkpoint(&to_enumerator);
    until("the barrier reaches the sink", || sink.at_barrier.load(Ordering::SeqCst) > 0);
    assert_held(&job, &sink);
    job.await_output();
    let is_decline = |event| {
        matches!(event, ExecutorEvent::Checkpoint(CheckpointReport { outcome: CheckpointOutcome::Declined(_), .. }))
    };
    until("a task declines", || job.events.try_iter().any(is_decline));
    job.kill();
}

#[test]
fn a_later_barrier_before_its_trigger_is_not_lost() {
    let folder = tempfile::tempdir().unwrap();
    let (mut job, sink) = ticking(folder.path());
    job.hold(Periodic, 1);
    let enumerator = &job.executor.tasks[&job.deployment.start[0]];
    enumerator.notices.hold(2);
    enumerator.notices.trigger(tidemill_model::id::CheckpointId(2), Periodic, false);
    enumerator.waker.wake();
    assert_held(&job, &sink);
    job.hold(Periodic, 2);
    job.kill();
}

#[test]
fn a_gathering_sink_has_written_everything_when_it_confirms_a_hold() {
    let (folder, mut flow, sink) = (tempfile::tempdir().unwrap(), new_flow(), CountingSink::default());
    let (vertex, numbers) = sequence(&mut flow, "numbers", 2, None);
    let end = MarkedSinkAdapter::new(sink.clone(), operator(&mut flow, vertex, "sink"));
    flow.end_in_sink(vertex, numbers, end);
    let mut job = Generation::new(folder.path(), flow, 0).start();
    job.await_output();
    job.hold(Periodic, 1);
    job.notify(1);
    assert_eq!(sink.written.load(Ordering::SeqCst), job.kill());
}
