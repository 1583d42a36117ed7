//! Tests of the executor role over socket pairs, on threads and in a child process.

mod child;
mod connections;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IoSlice, Write};
use std::mem::MaybeUninit;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::str::FromStr;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use rustix::net::{AddressFamily, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketFlags, SocketType};
use tidemill_model::checkpoint::SubtaskState;
use tidemill_model::execution::{
    AttemptReport, ExecutionState, Finalization, Inheritance, JobDeployment, Schedule, ScheduledAttempt,
    TaskManagerLocation, TerminalState,
};
use tidemill_model::id::{
    AttemptNumber, BlobId, ClusterId, ExecutionAttemptId, JobId, SubtaskIndex, TaskManagerId, TaskManagerName,
};
use tidemill_model::job::{ArtifactProgram, JobSettings, Program, RuntimeMode};
use tidemill_model::job_graph::JobGraph;
use tidemill_model::protocol::{CollectedRecords, ExecutorEvent};
use tidemill_model::slot::SlotId;
use tidemill_proto::pb::data_handshake_answer::Answer;
use tidemill_proto::pb::executor_command::{CancelTasks, Command, FinalizeExecutor};
use tidemill_proto::pb::executor_event::Event as PbEvent;
use tidemill_proto::{convert, pb};

use super::control::MAX_MESSAGE_BYTES;
use super::*;
use crate::flow::FlowBuilder;
use crate::key_selector::ComputedKey;
use crate::network::Handshake;
use crate::operator::{ReduceFunction, Rolling};
use crate::sink::{CollectReader, CollectSink, DiscardSink, read_collected};
use crate::source::{FromSource, SequenceSource};
use crate::support::counter::Counters;

/// Time limit for each step; only a bug reaches it.
const LIMIT: Duration = Duration::from_secs(60);

const ATTEMPT: AttemptNumber = AttemptNumber(2);

fn id<Id: FromStr<Err: std::fmt::Debug>>(number: usize) -> Id {
    format!("{number:032x}").parse().expect("32 digits")
}

/// Builds a flow with the rolling maximum of the numbers from 0 to `end`, keyed by last digit.
fn greatest(parallelism: u32, end: Option<u64>) -> Arc<Flow> {
    let mut builder = FlowBuilder::new(Counters::default());
    let source = builder.add_vertex(parallelism);
    let numbers = builder.add_operator(source, "Source: numbers", Vec::new());
    let rate = if end.is_none() {
        builder.mark_unbounded(numbers);
        Some(1_000)
    } else {
        None
    };
    let digit = ComputedKey::new(|number: &u64| number % 10);
    let keep = |greatest: &mut u64, number: u64| *greatest = number.max(*greatest);
    let pipe = FromSource::new(SequenceSource::new(0, end, rate));
    let target = builder.exchange_by_key(source, pipe, digit.clone(), keep, parallelism);
    let reduce = builder.add_operator(target, "Reduce", Vec::new());
    let sink = builder.add_operator(target, "Sink: collect", Vec::new());
    let collect = builder.next_collect_index();
    builder.end_in_sink(
        target,
        Rolling::new(digit, ReduceFunction(keep), reduce),
        CollectSink::<u64>::new(collect, sink),
    );
    Arc::new(builder.build(RuntimeMode::Streaming).expect("a valid graph"))
}

fn spec(graph: &JobGraph) -> JobSpec {
    let settings = JobSettings { runtime_mode: RuntimeMode::Streaming, ..JobSettings::default() };
    JobSpec { id: id(1), name: "greatest".into(), graph: graph.clone(), program: Program::InProcess, settings }
}

/// Builds the deployment for executor `index`. Subtasks are assigned to executors round robin.
fn deployment(graph: &JobGraph, addresses: &[String], index: usize) -> JobDeployment {
    let mut schedule = Schedule::default();
    let mut start = Vec::new();
    for vertex in graph.execution_vertices() {
        let place = usize::try_from(vertex.subtask.0).expect("small") % addresses.len();
        let slot = SlotId { task_manager: id(100 + place), index: vertex.subtask.0 };
        schedule.attempts.insert(vertex, ScheduledAttempt { attempt: ATTEMPT, slot });
        if place == index {
            start.push(ExecutionAttemptId { job: id(1), vertex, attempt: ATTEMPT });
        }
    }
    for (place, data_address) in addresses.iter().enumerate() {
        let name = TaskManagerName(format!("tm-{place}"));
        let location = TaskManagerLocation { id: id(100 + place), name, data_address: data_address.clone() };
        schedule.task_managers.insert(location.id, location);
    }
    JobDeployment {
        job: id(1),
        schedule,
        start,
        restore: None,
        inheritance: Inheritance::default(),
        requires_owner_file: false,
    }
}

struct FakeTaskManager {
    control: UnixStream,
    connections: OwnedFd,
}

type ExecutorEnds = (UnixStream, OwnedFd);

impl FakeTaskManager {
    /// Creates the sockets and writes the magic and the start message.
    fn new(index: usize, spec: JobSpec) -> (Self, ExecutorEnds) {
        let (control, executor_control) = UnixStream::pair().expect("sockets");
        control.set_read_timeout(Some(LIMIT)).expect("an option");
        let kind = SocketType::SEQPACKET;
        let flags = SocketFlags::CLOEXEC;
        let (connections, executor_connections) =
            rustix::net::socketpair(AddressFamily::UNIX, kind, flags, None).expect("sockets");
        (&control).write_all(MAGIC).expect("room");
        let agent = Self { control, connections };
        agent.say(Command::Start(pb::ExecutorStart {
            secrets: std::collections::BTreeMap::new(),
            spec: Some(spec.into()),
            plans: false,
            relays_watermarks: true,
            release: tidemill_proto::version::RELEASE.to_owned(),
            cluster_id: convert::uuid_bytes(id::<ClusterId>(0xC).0),
            task_manager_id: convert::uuid_bytes(id::<TaskManagerId>(100 + index).0),
            memory_bytes: 1 << 20,
            memory_limit_bytes: None,
            local_state_folder: None,
            mirror_folder: None,
            folder: String::new(),
            peer_timeout_ms: None,
        }));
        (agent, (executor_control, executor_connections))
    }

    /// Starts an executor on a thread and waits until it is ready.
    fn with_thread(index: usize, flow: &Arc<Flow>) -> (Self, JoinHandle<Result<(), Error>>) {
        let (agent, (control, connections)) = Self::new(index, spec(flow.graph()));
        let role = ExecutorRole::new(control, connections).expect("a start");
        assert_eq!((role.spec(), role.memory_bytes()), (&spec(flow.graph()), 1 << 20));
        let flow = Arc::clone(flow);
        let fingerprint = convert::fingerprint_bytes(flow.graph().fingerprint());
        let served = std::thread::spawn(move || service::serve(role, flow));
        assert_eq!(
            agent.hear(),
            PbEvent::Ready(pb::executor_event::Ready {
                fingerprint,
                hands_over: true,
                release: tidemill_proto::version::RELEASE.to_owned()
            })
        );
        (agent, served)
    }

    fn say(&self, command: Command) {
        let command = pb::ExecutorCommand { command: Some(command) };
        message::write(&self.control, &command, MAX_MESSAGE_BYTES).expect("written");
    }

    fn hear(&self) -> PbEvent {
        let event = message::read::<pb::ExecutorEvent>(&self.control, MAX_MESSAGE_BYTES).expect("an event");
        event.expect("not closed").event.expect("of a known kind")
    }

    /// Returns the next attempt report and its collected records.
    fn hear_report(&self) -> (AttemptReport, Vec<pb::CollectedRecords>) {
        loop {
            match self.hear() {
                PbEvent::Attempt(changed) => {
                    let report = changed.report.expect("a report").try_into().expect("whole");
                    return (report, changed.collected);
                }
                PbEvent::Progress(_) => {}
                other @ (PbEvent::Ready(_)
                | PbEvent::Finalized(_)
                | PbEvent::Refused(_)
                | PbEvent::Planned(_)
                | PbEvent::Loaded(_)
                | PbEvent::Watermarks(_)
                | PbEvent::Checkpoint(_)) => {
                    panic!("{other:?}")
                }
            }
        }
    }

    /// Waits for `attempts` terminal states, and returns them with the collected records.
    fn hear_ends(&self, attempts: usize) -> (BTreeMap<ExecutionAttemptId, TerminalState>, Vec<u64>) {
        let mut ends = BTreeMap::new();
        let mut records = Vec::new();
        while ends.len() < attempts {
            let (report, collected) = self.hear_report();
            if let ExecutionState::Terminal(end) = report.state {
                ends.insert(report.attempt, end);
            }
            for part in collected {
                records.extend(read_collected::<u64>(part.records, CollectReader::SameProgram).expect("whole"));
            }
        }
        (ends, records)
    }

    fn finalize(&self, finalization: Finalization) -> PbEvent {
        let (action, attempts, checkpoint, keeps_staged) = convert::finalization_to_pb(finalization);
        self.say(Command::Finalize(FinalizeExecutor { action: action.into(), attempts, checkpoint, keeps_staged }));
        loop {
            match self.hear() {
                PbEvent::Progress(_) => {}
                event @ (PbEvent::Attempt(_)
                | PbEvent::Finalized(_)
                | PbEvent::Ready(_)
                | PbEvent::Refused(_)
                | PbEvent::Planned(_)
                | PbEvent::Loaded(_)
                | PbEvent::Watermarks(_)
                | PbEvent::Checkpoint(_)) => {
                    return event;
                }
            }
        }
    }
}

#[test]
fn executor_runs_a_job_from_startup_to_output_commit() {
    let flow = greatest(2, Some(1_000));
    let (agent, served) = FakeTaskManager::with_thread(0, &flow);
    let deployment = deployment(flow.graph(), &["127.0.0.1:1".to_owned()], 0);
    agent.say(Command::Deploy(deployment.clone().into()));
    let (ends, records) = agent.hear_ends(4);
    assert!(ends.values().all(|end| matches!(end, TerminalState::Finished { .. })), "{ends:?}");
    assert_eq!(records.len(), 1_000);
    let commit = Finalization::Commit { attempts: deployment.schedule.attempt_numbers(), checkpoint: None };
    agent.say(Command::Deploy(deployment.into()));
    let (again, _) = agent.hear_ends(4);
    assert_eq!(ends, again, "a repeated deployment repeats the reports and starts nothing");
    let finalized = pb::executor_event::Finalized { action: pb::Finalization::Commit.into(), failure: None };
    assert_eq!(agent.finalize(commit), PbEvent::Finalized(finalized));
    drop(agent);
    assert!(served.join().expect("no panic").is_ok());
}

#[test]
fn final_record_counts_are_reported_before_the_last_task_ends() {
    let flow = greatest(1, Some(5_000));
    let (agent, _served) = FakeTaskManager::with_thread(0, &flow);
    agent.say(Command::Deploy(deployment(flow.graph(), &["127.0.0.1:1".to_owned()], 0).into()));
    let mut progress = None;
    let mut ends = 0;
    while ends < 2 {
        match agent.hear() {
            PbEvent::Progress(told) => progress = Some((told.records_in, told.records_out)),
            PbEvent::Attempt(changed) => {
                let report = AttemptReport::try_from(changed.report.expect("a report")).expect("whole");
                ends += i32::from(report.state.is_terminal());
            }
            other @ (PbEvent::Ready(_)
            | PbEvent::Finalized(_)
            | PbEvent::Refused(_)
            | PbEvent::Planned(_)
            | PbEvent::Loaded(_)
            | PbEvent::Watermarks(_)
            | PbEvent::Checkpoint(_)) => {
                panic!("{other:?}")
            }
        }
    }
    assert_eq!(progress, Some((5_000, 5_000)));
}

#[test]
fn standby_reports_its_obstacle_and_still_runs_the_job() {
    let flow = greatest(2, Some(1_000));
    let (agent, _served) = FakeTaskManager::with_thread(0, &flow);
    let deployment = deployment(flow.graph(), &["127.0.0.1:1".to_owned()], 0);
    let schedule = Some(deployment.schedule.clone().into());
    agent.say(Command::Load(pb::executor_command::LoadState { schedule, checkpoint: 7 }));
    let obstacle = Some("cannot preload state: the job takes no checkpoints".to_owned());
    assert_eq!(agent.hear(), PbEvent::Loaded(pb::executor_event::Loaded { checkpoint: 7, obstacle }));
    agent.say(Command::Deploy(deployment.into()));
    assert_eq!(agent.hear_ends(4).1.len(), 1_000);
}

#[test]
fn executor_without_tasks_can_abort_output() {
    let flow = greatest(1, Some(1));
    let (agent, _served) = FakeTaskManager::with_thread(0, &flow);
    let finalized = pb::executor_event::Finalized { action: pb::Finalization::Abort.into(), failure: None };
    assert_eq!(
        agent.finalize(Finalization::Abort { checkpoint: None, keeps_staged: false }),
        PbEvent::Finalized(finalized)
    );
}

#[test]
fn executor_exits_on_commands_meant_for_another_executor() {
    let flow = greatest(1, Some(1));
    let good = deployment(flow.graph(), &["127.0.0.1:1".to_owned()], 0);
    let error = |commands: Vec<Command>| {
        let (agent, served) = FakeTaskManager::with_thread(0, &flow);
        commands.into_iter().for_each(|command| agent.say(command));
        served.join().expect("no panic").expect_err("must end").to_string()
    };
    let nothing = JobDeployment { start: Vec::new(), ..good.clone() };
    assert!(error(vec![Command::Deploy(nothing.into())]).contains("the deployment has no attempts"));
    let mut other_job = JobDeployment { job: id::<JobId>(9), ..good.clone() };
    other_job.start.iter_mut().for_each(|attempt| attempt.job = id::<JobId>(9));
    assert!(error(vec![Command::Deploy(other_job.into())]).contains("is for another job, 00000000"));
    let mut next = good.clone();
    next.start.iter_mut().for_each(|attempt| attempt.attempt = ATTEMPT.next());
    let mut mixed = good.clone();
    mixed.start.push(next.start[0]);
    assert!(error(vec![Command::Deploy(mixed.into())]).contains("the deployment mixes several attempt numbers"));
    assert_eq!(
        error(vec![Command::Deploy(good.into()), Command::Deploy(next.into())]),
        "cannot read command of the task manager: the deployment is for attempt 3, but this executor runs 2"
    );
    let start = pb::ExecutorStart::default();
    assert_eq!(
        error(vec![Command::Start(start)]),
        "cannot read command of the task manager: cannot decode ExecutorCommand.command: start occurs twice"
    );
}

#[test]
fn damaged_control_messages_are_errors() {
    let flow = greatest(1, Some(1));
    let error = |bytes: &[u8]| {
        let (agent, served) = FakeTaskManager::with_thread(0, &flow);
        (&agent.control).write_all(bytes).expect("written");
        drop(agent);
        served.join().expect("no panic").expect_err("must end").to_string()
    };
    assert!(error(&[9, 0, 0]).contains("unexpected end of file"));
    assert!(error(&[2, 0, 0, 0, 1]).contains("unexpected end of file"));
    assert!(error(&[0xff; 5]).contains("4294967295 bytes, at most 134217728 are allowed"));
    assert!(error(&[1, 0, 0, 0, 0xff]).contains("decode message"));
    assert!(error(&[0, 0, 0, 0]).contains("ExecutorCommand.command: the sender omitted"));
}

#[test]
fn executor_needs_the_magic_bytes_and_a_start_message() {
    let role = |bytes: &[u8]| {
        let (agent, executor) = UnixStream::pair().expect("sockets");
        (&agent).write_all(bytes).expect("room");
        drop(agent);
        let connections = executor.try_clone().expect("cloned").into();
        ExecutorRole::new(executor, connections).expect_err("no role").to_string()
    };
    assert!(role(b"TIDEMILL").contains("read the control socket"));
    assert!(role(b"TIDEMILL-EXECUTOR-9\n").contains("does not begin with the magic"));
    assert!(role(MAGIC).contains("the first message is not a start"));
}

#[test]
fn graph_mismatch_shows_both_graphs() {
    let submitted = greatest(1, Some(1));
    let built = greatest(2, Some(1));
    assert_eq!(mismatch(&spec(submitted.graph()), &submitted), None);
    let failure = mismatch(&spec(submitted.graph()), &built).expect("they differ");
    assert_eq!(failure.kind, FailureKind::GraphMismatch);
    assert!(failure.message.contains("Source: numbers (parallelism 1)"), "{failure}");
    assert!(failure.message.contains("Source: numbers (parallelism 2)"), "{failure}");
}

#[test]
fn finished_attempt_with_an_oversized_collect_result_fails() {
    let (agent, executor) = UnixStream::pair().expect("sockets");
    let socket = ControlSocket::new(executor);
    let flow = greatest(1, Some(1));
    let attempt = deployment(flow.graph(), &["127.0.0.1:1".to_owned()], 0).start[0];
    let state = TerminalState::Finished {
        accumulators: BTreeMap::new(),
        collected: Vec::new(),
        state: SubtaskState::default(),
    };
    let records = Bytes::from(vec![0; MAX_MESSAGE_BYTES]);
    let collected = vec![CollectedRecords { collect_index: 0, subtask: SubtaskIndex(0), records }];
    let report = AttemptReport { attempt, state: ExecutionState::Terminal(state) };
    socket.write(ExecutorMessage::Task(ExecutorEvent::Attempt { report, collected })).expect("a smaller message");
    let connections = agent.try_clone().expect("cloned").into();
    let (report, collected) = FakeTaskManager { control: agent, connections }.hear_report();
    assert!(collected.is_empty());
    let ExecutionState::Terminal(TerminalState::Failed(failure)) = report.state else { panic!("{report:?}") };
    assert!(failure.message.contains("write to a file sink"), "{failure}");
}

#[test]
fn relative_path_fails_if_the_clients_working_directory_is_missing() {
    let built = |input: &str| {
        let mut builder = FlowBuilder::new(Counters::default());
        let vertex = builder.add_vertex(1);
        builder.add_operator(vertex, "Source", Vec::new());
        builder.add_inputs(&[input.into()]);
        builder.end_in_sink(vertex, FromSource::new(SequenceSource::new(0, Some(1), None)), DiscardSink);
        builder.build(RuntimeMode::Batch).expect("a flow")
    };
    let of_client = |flow: &Flow, folder: &str| {
        let program = ArtifactProgram {
            artifact: BlobId([0; 32]),
            name: "program".to_owned(),
            args: Vec::new(),
            environment: BTreeMap::new(),
            working_directory: folder.to_owned(),
            execute_index: 0,
            earlier_results: Vec::new(),
        };
        lost_files(&JobSpec { program: Program::Artifact(program), ..spec(flow.graph()) }, flow)
    };
    let relative = built("input.txt");
    let absolute = built("/input.txt");
    let failure = of_client(&relative, "/no/such/folder").expect("a failure");
    assert_eq!(failure.kind, FailureKind::InvalidInput);
    assert!(failure.message.starts_with("cannot open input.txt: the folder /no/such/folder, "), "{}", failure.message);
    assert_eq!(of_client(&absolute, "/no/such/folder"), None);
    assert_eq!(of_client(&relative, "/"), None);
}
