//! Tests that drive small flows through an executor, command by command.

use std::sync::atomic::Ordering;

use tidemill_model::checkpoint::{
    CheckpointAction, CheckpointCommand, CheckpointOutcome, CheckpointReport, RestoreFrom, SubtaskState,
};
use tidemill_model::execution::{Finalization, Inheritance, Schedule, ScheduledAttempt, TaskManagerLocation};
use tidemill_model::id::{ExecutionVertexId, SubtaskIndex, TaskManagerName};
use tidemill_model::job::RuntimeMode;
use tidemill_model::protocol::Progress;
use tidemill_model::slot::SlotId;

use super::*;
use crate::files::sink::FileSink;
use crate::files::sink::staged::StagedOutput;
use crate::flow::FlowBuilder;
use crate::format::TextFormat;
use crate::key_selector::ComputedKey;
use crate::network::NoNetwork;
use crate::operator::{Map, ReduceFunction, Rolling};
use crate::push::TaskStopped;
use crate::sink::DiscardSink;
use crate::source::{FromSource, SequenceSource};
use crate::support::counter::Counters;
use crate::task::{TaskContext, TaskSetup};

fn job() -> JobId {
    "0190f3a1b2c37d4e8f00112233445566".parse().unwrap()
}

fn task_manager() -> TaskManagerId {
    "00000000000000000000000000000001".parse().unwrap()
}

/// Builds a flow that keys an unbounded sequence and discards the results.
fn endless(parallelism: u32, per_second: Option<u64>) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let source = builder.add_vertex(parallelism);
    let operator = builder.add_operator(source, "Source", Vec::new());
    builder.mark_unbounded(operator);
    let numbers = FromSource::new(SequenceSource::new(0, None, per_second));
    let key = ComputedKey::new(|number: &u64| *number);
    let keyed = builder.exchange_by_key(source, numbers, key.clone(), |_: &mut u64, _| (), parallelism);
    let operator = builder.add_operator(keyed, "Reduce", Vec::new());
    builder.end_in_sink(keyed, Rolling::new(key, ReduceFunction(|_: &mut u64, _: u64| ()), operator), DiscardSink);
    builder.build(RuntimeMode::Automatic).unwrap()
}

/// Builds a flow that writes `count` numbers to a file. With `fail`, the map panics on the last number.
fn numbers_to_file(count: u64, path: &std::path::Path, fail: bool) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let vertex = builder.add_vertex(2);
    builder.add_operator(vertex, "Source", Vec::new());
    let numbers = FromSource::new(SequenceSource::new(0, Some(count), None));
    let map = builder.add_operator(vertex, "Map", Vec::new());
    let checked = Map::new(
        numbers,
        move |number: u64| {
            assert!(!fail || number + 1 < count, "told to fail");
            number
        },
        map,
    );
    let sink = builder.add_operator(vertex, "Sink", Vec::new());
    let output = builder.add_output(StagedOutput { path: path.to_owned(), overwrite: false }, vertex);
    builder.end_in_sink(vertex, checked, FileSink::new(output, TextFormat, sink));
    builder.build(RuntimeMode::Automatic).unwrap()
}

fn deployment(flow: &Flow, attempt: AttemptNumber) -> JobDeployment {
    let task_manager = task_manager();
    let place = |vertex: ExecutionVertexId| {
        (vertex, ScheduledAttempt { attempt, slot: SlotId { task_manager, index: vertex.subtask.0 } })
    };
    let location =
        TaskManagerLocation { id: task_manager, name: TaskManagerName("tm".into()), data_address: String::new() };
    let schedule = Schedule {
        attempts: flow.graph().execution_vertices().map(place).collect(),
        task_managers: BTreeMap::from([(task_manager, location)]),
    };
    let start = schedule.attempt_ids(job()).map(|(attempt, _)| attempt).collect();
    JobDeployment {
        job: job(),
        schedule,
        start,
        restore: None,
        inheritance: Inheritance::default(),
        requires_owner_file: false,
    }
}

fn executor(flow: Flow) -> (Executor, Receiver<ExecutorEvent>) {
    let (events_tx, events) = bounded(1000);
    (Executor::new(job(), Arc::new(flow), task_manager(), Arc::new(NoNetwork), events_tx), events)
}

fn ends(events: &Receiver<ExecutorEvent>, count: usize) -> Vec<TerminalState> {
    let mut ends = Vec::new();
    while ends.len() < count {
        let ExecutorEvent::Attempt { report, .. } = events.recv().unwrap() else { continue };
        if let ExecutionState::Terminal(end) = report.state {
            ends.push(end);
        }
    }
    ends
}

#[test]
fn blocked_tasks_can_be_cancelled() {
    // At full speed, producers block on output. At one record per second, all tasks wait for input.
    for per_second in [None, Some(1)] {
        let flow = endless(3, per_second);
        let deployment = deployment(&flow, AttemptNumber(0));
        let (mut executor, events) = executor(flow);
        executor.deploy(&deployment);
        while executor.watch().get().records_in < 3 {
            std::thread::yield_now();
        }
        executor.cancel(&deployment.start);
        executor.cancel(&deployment.start);
        assert!(ends(&events, 6).iter().all(|end| *end == TerminalState::Canceled));
    }
}

/// Runs only the producer until its output is full, cancels it, and returns the number of records that it read.
fn fill_output_and_cancel(flow: Flow) -> u64 {
    let mut deployment = deployment(&flow, AttemptNumber(0));
    deployment.start.truncate(1);
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    // The count stops growing once the queue is full.
    let mut before = u64::MAX;
    while before == 0 || executor.watch().get().records_in != before {
        before = executor.watch().get().records_in;
        (0..1000).for_each(|_| std::thread::yield_now());
    }
    executor.cancel(&deployment.start);
    assert_eq!(ends(&events, 1), [TerminalState::Canceled]);
    before
}

#[test]
fn producer_with_a_full_output_can_be_cancelled() {
    fill_output_and_cancel(endless(1, None));
}

#[test]
fn dropping_the_executor_cancels_its_tasks() {
    let flow = endless(2, Some(10));
    let deployment = deployment(&flow, AttemptNumber(0));
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    drop(executor);
    assert!(ends(&events, 4).iter().all(|end| *end == TerminalState::Canceled));
}

#[test]
fn duplicate_deployment_only_repeats_the_state_reports() {
    let folder = tempfile::tempdir().unwrap();
    let flow = numbers_to_file(100, &folder.path().join("out"), false);
    let deployment = deployment(&flow, AttemptNumber(0));
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    let first = ends(&events, 2);
    assert!(first.iter().all(|end| matches!(end, TerminalState::Finished { .. })));
    executor.deploy(&deployment);
    assert_eq!(ends(&events, 2), first);
    assert_eq!(executor.watch().get(), Progress { records_in: 100, records_out: 100, ..Progress::default() });
}

#[test]
fn deploying_an_unknown_subtask_fails_with_a_graph_mismatch() {
    let flow = endless(1, Some(1));
    let mut deployment = deployment(&flow, AttemptNumber(0));
    deployment.start[0].vertex.subtask = SubtaskIndex(7);
    deployment.start.truncate(1);
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    assert!(
        matches!(&ends(&events, 1)[0], TerminalState::Failed(failure) if failure.kind == FailureKind::GraphMismatch)
    );
}

#[test]
fn restart_publishes_and_leaves_no_files_of_the_failed_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("out");
    {
        let flow = numbers_to_file(10_000, &path, true);
        let deployment = deployment(&flow, AttemptNumber(0));
        let (mut executor, events) = executor(flow);
        executor.deploy(&deployment);
        let failed = ends(&events, 2).into_iter().find_map(|end| match end {
            TerminalState::Failed(failure) => Some(failure),
            TerminalState::Finished { .. } | TerminalState::Canceled => None,
        });
        assert_eq!(failed.and_then(|failure| failure.operator).as_deref(), Some("Map"));
    }
    let flow = numbers_to_file(10_000, &path, false);
    let deployment = deployment(&flow, AttemptNumber(1));
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    ends(&events, 2);
    let commit = Finalization::Commit { attempts: deployment.schedule.attempt_numbers(), checkpoint: None };
    executor.finalize(&commit).unwrap();
    executor.finalize(&commit).unwrap();
    let names: Vec<_> = std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["out"]);
    let lines = |part: &str| std::fs::read_to_string(path.join(part)).unwrap().lines().count();
    assert_eq!((lines("1"), lines("2")), (5000, 5000));
}

mod aligned;
mod async_calls;
mod at_least_once;
mod blocked;
mod changed_types;
mod checkpoints;
mod event_time;
mod finished;
mod generations;
mod hold;
mod idleness;
mod inheritance;
mod large_records;
mod long_split;
mod merged_elements;
mod quiet_enumerator;
mod savepoints;
mod split_times;
mod splits;
mod unaligned;
mod upgrades;
mod warm;
