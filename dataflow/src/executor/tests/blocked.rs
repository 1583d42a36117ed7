//! Tests of tasks that handle mail while blocked on output.

use crossbeam_channel::Sender;
use tidemill_test_servers::WAIT_LIMIT;

use super::*;
use crate::function::{AsyncCall, AsyncOptions, Collector, OutputTag, ProcessContext, ProcessFunction};
use crate::operator::{AsyncFlatMap, Process};
use crate::pipe::Input;
use crate::push::Push;
use crate::record::{ControlElement, Timestamp};
use crate::sink::Sink;
use crate::user_error::UserError;

/// A sink whose first flush lets a call complete, then consumes the wake-up mail, as a blocked exchange would.
#[derive(Clone)]
struct WakeupSwallowingSink(Arc<tokio::sync::Semaphore>);

struct WakeupSwallowingWriter {
    permits: Option<Arc<tokio::sync::Semaphore>>,
    context: TaskContext,
}

impl Sink<u64> for WakeupSwallowingSink {
    type Writer = WakeupSwallowingWriter;

    fn open(&self, setup: &TaskSetup) -> Result<WakeupSwallowingWriter, Failure> {
        Ok(WakeupSwallowingWriter { permits: Some(Arc::clone(&self.0)), context: setup.context().clone() })
    }
}

impl Push<u64> for WakeupSwallowingWriter {
    fn push(&mut self, _record: u64, _time: Timestamp) -> Result<(), TaskStopped> {
        self.context.count_out(1);
        Ok(())
    }

    fn control(&mut self, _control: ControlElement) -> Result<(), TaskStopped> {
        Ok(())
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        let Some(permits) = self.permits.take() else { return Ok(()) };
        permits.add_permits(1);
        while self.context.mailbox().is_empty() {
            std::thread::yield_now();
        }
        self.context.poll()
    }
}

/// Waits for the next terminal state. Returns `None` on timeout.
fn first_end(events: &Receiver<ExecutorEvent>) -> Option<TerminalState> {
    loop {
        let ExecutorEvent::Attempt { report, .. } = events.recv_timeout(WAIT_LIMIT).ok()? else { continue };
        if let ExecutionState::Terminal(end) = report.state {
            return Some(end);
        }
    }
}

#[test]
fn call_completing_during_back_pressure_wakes_the_task() {
    for options in [AsyncOptions::ordered(1), AsyncOptions::unordered(1)] {
        let permits = Arc::new(tokio::sync::Semaphore::new(0));
        let gate = Arc::clone(&permits);
        let function = move |number: u64| {
            let gate = Arc::clone(&gate);
            async move {
                if number == 0 {
                    let _permit = gate.acquire().await?;
                }
                Ok::<_, UserError>(vec![number])
            }
        };
        let mut builder = FlowBuilder::new(Counters::default());
        let vertex = builder.add_vertex(1);
        builder.add_operator(vertex, "Source", Vec::new());
        let numbers = FromSource::new(SequenceSource::new(0, Some(3), None));
        let operator = builder.add_operator(vertex, "Async", Vec::new());
        let calls = AsyncFlatMap::new(numbers, AsyncCall::new(function, options), operator);
        builder.end_in_sink(vertex, calls, WakeupSwallowingSink(permits));
        let flow = builder.build(RuntimeMode::Automatic).unwrap();
        let deployment = deployment(&flow, AttemptNumber(0));
        let (mut executor, events) = executor(flow);
        executor.deploy(&deployment);
        let end = first_end(&events);
        assert!(matches!(end, Some(TerminalState::Finished { .. })), "{end:?}");
        assert_eq!(executor.watch().get().records_out, 3);
    }
}

/// A function that emits far more to a side output than its channel holds.
#[derive(Clone)]
struct FloodingFunction(OutputTag<u64>);

impl ProcessFunction<u64> for FloodingFunction {
    type Out = u64;

    fn process(
        &mut self,
        _record: u64,
        context: &mut ProcessContext<'_>,
        _out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        (0..500_000).for_each(|number| context.output(&self.0, number));
        Ok(())
    }
}

/// Builds a flow that floods a side output. The reader signals `begun`, then blocks until `release` disconnects.
fn flooded(begun: Sender<()>, release: Receiver<()>) -> Flow {
    let tag = OutputTag::new("flood");
    let mut builder = FlowBuilder::new(Counters::default());
    let vertex = builder.add_vertex(1);
    let reader = builder.add_vertex(1);
    builder.add_operator(vertex, "Source", Vec::new());
    let numbers = FromSource::new(SequenceSource::new(0, Some(1), None));
    let operator = builder.add_operator(vertex, "Flood", Vec::new());
    builder.mark_has_side_outputs(operator);
    builder.end_in_sink(vertex, Process::new(numbers, FloodingFunction(tag.clone()), operator), DiscardSink);
    builder.link_side_output(operator, &tag, reader, tidemill_model::job_graph::Partitioning::Forward);
    let operator = builder.add_operator(reader, "Stuck", Vec::new());
    let stuck = move |number: u64| {
        let _ = begun.try_send(());
        let _ = release.recv();
        number
    };
    builder.end_in_sink(reader, Map::new(Input::<u64>::new(), stuck, operator), DiscardSink);
    builder.build(RuntimeMode::Automatic).unwrap()
}

#[test]
fn function_flooding_a_side_output_can_be_cancelled() {
    let (begun_tx, begun) = bounded(1);
    let (release_tx, release) = bounded::<()>(1);
    let flow = flooded(begun_tx, release);
    let deployment = deployment(&flow, AttemptNumber(0));
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    begun.recv_timeout(WAIT_LIMIT).unwrap();
    executor.cancel(&deployment.start);
    let first = first_end(&events);
    drop(release_tx);
    assert_eq!(first, Some(TerminalState::Canceled));
    assert_eq!(first_end(&events), Some(TerminalState::Canceled));
}
