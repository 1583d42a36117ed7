//! The embedded task manager: a thread that applies the leader's commands to in-process executors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::{Receiver, RecvError, Sender, bounded, select, tick};
use crossbeam_utils::sync::WaitGroup;
use sha2::{Digest, Sha256};
use tidemill_coordinator::runtime::leader::{LeaderHandle, SessionInbox};
use tidemill_dataflow::executor::Executor;
use tidemill_dataflow::flow::Flow;
use tidemill_dataflow::network::NoNetwork;
use tidemill_model::checkpoint::CheckpointCommand;
use tidemill_model::execution::{
    AttemptReport, CollectedPart, ExecutionState, Finalization, TaskManagerLocation, TerminalState,
};
use tidemill_model::id::{AttemptNumber, BlobId, ExecutionAttemptId, JobId, TaskManagerId, TaskManagerName};
use tidemill_model::job::{JobSettings, JobSpec};
use tidemill_model::protocol::{
    CollectedRecords, ExecutorEvent, FencedCommand, FinalizationKind, FinalizationReport, Progress, Report,
    TaskManagerCommand, TaskManagerHello, TaskManagerMessage,
};
use tidemill_model::slot::SlotOffer;
use tidemill_model::zone::Zone;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use crate::submission::Error;

/// Capacity of the agent's queues. Their senders wait when they are full.
const INBOX_CAPACITY: usize = 1024;
/// Interval between progress reports.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The embedded cluster's blob store: collected records by SHA-256.
#[derive(Debug, Clone, Default)]
pub(super) struct MemoryBlobStore(Arc<Mutex<BTreeMap<BlobId, Bytes>>>);

impl MemoryBlobStore {
    pub(super) fn get(&self, blob: BlobId) -> Option<Bytes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&blob).cloned()
    }

    fn put(&self, records: Bytes) -> BlobId {
        let blob = BlobId(Sha256::digest(&records).into());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(blob, records);
        blob
    }
}

enum AgentMessage {
    Command(FencedCommand),
    Event(ExecutorEvent),
    Stop,
}

pub(super) struct EmbeddedTaskManager {
    inputs: Sender<AgentMessage>,
    thread: std::thread::JoinHandle<()>,
    /// The sender is dropped when the session ends.
    session: oneshot::Receiver<()>,
    tasks: WaitGroup,
}

impl EmbeddedTaskManager {
    /// Opens a session with as many slots as the job needs.
    pub(super) async fn start(
        leader: &LeaderHandle,
        spec: &JobSpec,
        flow: Arc<Flow>,
        memory: MemoryBlobStore,
    ) -> Result<Self, Error> {
        let id = TaskManagerId(Uuid::new_v4());
        let name = TaskManagerName("embedded".to_owned());
        let hello = TaskManagerHello {
            zone: Zone::default(),
            location: TaskManagerLocation { id, name, data_address: String::new() },
            slots: SlotOffer { count: spec.graph.slots_needed(), memory_bytes: 0 },
            process_id: std::process::id(),
            fence: leader.epoch(),
            // If the job master panics, the leader then closes the session, which ends the program.
            is_embedded: true,
        };
        let (outbound, mut commands) = mpsc::channel(hello.slots.session_capacity());
        let inbox = leader
            .open_session(hello, outbound)
            .await
            .map_err(|error| Error::Runtime(std::io::Error::other(error.to_string())))?;
        let (inputs, received) = bounded(INBOX_CAPACITY);
        let (events, executor_events) = bounded(INBOX_CAPACITY);
        let forward = inputs.clone();
        let (open, session) = oneshot::channel();
        spawn_thread("tidemill-embedded-commands", move || {
            let _open: oneshot::Sender<()> = open;
            while let Some(command) = commands.blocking_recv() {
                if forward.send(AgentMessage::Command(command)).is_err() {
                    return;
                }
            }
        })?;
        let forward = inputs.clone();
        spawn_thread("tidemill-embedded-events", move || {
            for event in executor_events {
                if forward.send(AgentMessage::Event(event)).is_err() {
                    return;
                }
            }
        })?;
        let job = spec.id;
        let runtime = Handle::current();
        let settings = spec.settings.clone();
        let generations = BTreeMap::new();
        let tasks = WaitGroup::new();
        let threads = tasks.clone();
        let agent = EmbeddedAgent { id, job, flow, settings, memory, inbox, runtime, events, generations, threads };
        let thread = spawn_thread("tidemill-embedded-agent", move || agent.run(&received))?;
        Ok(Self { inputs, thread, session, tasks })
    }

    /// Waits until the leader closes the session, which only happens after a panic in the leader.
    pub(super) async fn cut_off(&mut self) {
        // The sender is only ever dropped.
        let _ = (&mut self.session).await;
    }

    /// Stops the agent thread and cancels the remaining tasks. Returns a wait group for the task threads.
    pub(super) fn stop(self) -> WaitGroup {
        // Fails if the thread already exited with the leadership.
        let _ = self.inputs.send(AgentMessage::Stop);
        if self.thread.join().is_err() {
            tracing::error!("the embedded task manager panicked");
        }
        self.tasks
    }
}

fn spawn_thread(name: &str, run: impl FnOnce() + Send + 'static) -> Result<std::thread::JoinHandle<()>, Error> {
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map_err(Error::Runtime)
}

struct EmbeddedAgent {
    id: TaskManagerId,
    job: JobId,
    flow: Arc<Flow>,
    settings: JobSettings,
    memory: MemoryBlobStore,
    inbox: SessionInbox,
    runtime: Handle,
    events: Sender<ExecutorEvent>,
    /// Several generations can coexist, because a failover replaces only one region's attempts.
    generations: BTreeMap<AttemptNumber, ExecutorWithAttempts>,
    threads: WaitGroup,
}

/// Attempts with the same attempt number.
struct ExecutorWithAttempts {
    executor: Executor,
    /// Last reported states, retained until the terminal state is acknowledged.
    known: BTreeMap<ExecutionAttemptId, ExecutionState>,
}

impl EmbeddedAgent {
    fn run(mut self, inputs: &Receiver<AgentMessage>) {
        // Send heartbeats even under load: the leader considers a job without progress reports stuck.
        let beats = tick(HEARTBEAT_INTERVAL);
        let mut sequence = 0;
        loop {
            let message = select! {
                recv(inputs) -> input => match input {
                    Ok(AgentMessage::Command(command)) => self.obey(command.command),
                    Ok(AgentMessage::Event(event)) => self.report(event),
                    Ok(AgentMessage::Stop) | Err(RecvError) => return,
                },
                recv(beats) -> _ => {
                    sequence += 1;
                    Some(TaskManagerMessage::Heartbeat { sequence, progress: self.progress() })
                }
            };
            let Some(message) = message else { continue };
            if self.runtime.block_on(self.inbox.deliver(message)).is_err() {
                return;
            }
        }
    }

    fn obey(&mut self, command: TaskManagerCommand) -> Option<TaskManagerMessage> {
        match command {
            TaskManagerCommand::Welcome => {
                let report = |(&attempt, state): (_, &ExecutionState)| AttemptReport { attempt, state: state.clone() };
                let known = self.generations.values().flat_map(|generation| &generation.known);
                let attempts = known.map(report).collect();
                return Some(TaskManagerMessage::Report(Report { attempts, ..Report::default() }));
            }
            TaskManagerCommand::Deploy { deployment, .. } => {
                let attempt = deployment.start.first().map(|attempt| attempt.attempt).unwrap_or_default();
                let generation = self.generation(attempt);
                let deploying = |&id: &ExecutionAttemptId| (id, ExecutionState::Deploying);
                for (id, state) in deployment.start.iter().map(deploying) {
                    generation.known.entry(id).or_insert(state);
                }
                generation.executor.deploy(&deployment);
            }
            TaskManagerCommand::Cancel { attempts } => {
                for generation in self.generations.values_mut() {
                    generation.executor.cancel(&attempts);
                }
            }
            TaskManagerCommand::Finalize { finalization, .. } => {
                let kind = match finalization {
                    Finalization::Commit { .. } => FinalizationKind::Commit,
                    Finalization::Abort { .. } => FinalizationKind::Abort,
                };
                let newest = self.generations.keys().next_back().copied().unwrap_or_default();
                let failure = self.generation(newest).executor.finalize(&finalization).err();
                return Some(TaskManagerMessage::Finalized(FinalizationReport { job: self.job, kind, failure }));
            }
            TaskManagerCommand::Release { .. } => {
                self.generations.clear();
            }
            TaskManagerCommand::Checkpoint(command) => {
                let numbers: BTreeSet<AttemptNumber> = command.attempts.iter().map(|attempt| attempt.attempt).collect();
                for number in numbers {
                    let attempts = command.attempts.iter().filter(|attempt| attempt.attempt == number);
                    let command = CheckpointCommand { attempts: attempts.copied().collect(), ..command.clone() };
                    self.generation(number).executor.checkpoint(&command);
                }
            }
            TaskManagerCommand::Acknowledge { attempts } => self.acknowledge(&attempts),
            TaskManagerCommand::HeartbeatAnswer { .. }
            | TaskManagerCommand::ReportJob { .. }
            | TaskManagerCommand::Prepare(_)
            | TaskManagerCommand::Preload(_)
            | TaskManagerCommand::Mirror(_)
            | TaskManagerCommand::Watermarks(_)
            | TaskManagerCommand::Dismiss { .. } => {}
        }
        None
    }

    /// Gets or creates a generation.
    fn generation(&mut self, attempt: AttemptNumber) -> &mut ExecutorWithAttempts {
        let job = self.job;
        let id = self.id;
        let flow = &self.flow;
        let events = &self.events;
        let settings = &self.settings;
        let threads = &self.threads;
        if !self.generations.contains_key(&attempt) {
            let newest = self.generations.values().next_back().map(|generation| &generation.executor);
            let executor = Executor::new(job, flow.clone(), id, Arc::new(NoNetwork), events.clone())
                .with_checkpoints(settings.checkpointing.as_ref())
                .with_savepoint(settings.savepoint.as_ref())
                .with_state(settings.state_backend, &std::env::temp_dir(), 0)
                .with_alignment_of(newest)
                .with_threads(threads.clone());
            self.generations.insert(attempt, ExecutorWithAttempts { executor, known: BTreeMap::new() });
        }
        self.generations.get_mut(&attempt).expect("the generation was just ensured")
    }

    /// Discards acknowledged terminal attempts, then all empty generations except the newest.
    fn acknowledge(&mut self, attempts: &[ExecutionAttemptId]) {
        for id in attempts {
            let Some(generation) = self.generations.get_mut(&id.attempt) else { continue };
            if generation.known.get(id).is_some_and(ExecutionState::is_terminal) {
                generation.known.remove(id);
            }
        }
        let newest = self.generations.keys().next_back().copied();
        self.generations.retain(|number, generation| Some(*number) == newest || !generation.known.is_empty());
    }

    fn report(&mut self, event: ExecutorEvent) -> Option<TaskManagerMessage> {
        let (mut report, collected) = match event {
            ExecutorEvent::Attempt { report, collected } => (report, collected),
            ExecutorEvent::Checkpoint(report) => return Some(TaskManagerMessage::Checkpoint(report)),
        };
        if !self.generations.contains_key(&report.attempt.attempt) {
            return None;
        }
        if let ExecutionState::Terminal(TerminalState::Finished { collected: parts, .. }) = &mut report.state {
            parts.extend(collected.into_iter().map(|records| self.keep(records)));
        }
        let generation = self.generations.get_mut(&report.attempt.attempt)?;
        generation.known.insert(report.attempt, report.state.clone());
        Some(TaskManagerMessage::Attempt(report))
    }

    fn keep(&self, collected: CollectedRecords) -> CollectedPart {
        let CollectedRecords { collect_index, subtask, records } = collected;
        CollectedPart { collect_index, subtask, blob: self.memory.put(records) }
    }

    fn progress(&self) -> Vec<(JobId, Progress)> {
        if self.generations.is_empty() {
            return Vec::new();
        }
        let mut progress = Progress::default();
        self.generations.values().for_each(|generation| progress.add(&generation.executor.watch().get()));
        vec![(self.job, progress)]
    }
}
