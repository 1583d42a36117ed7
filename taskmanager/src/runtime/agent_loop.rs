//! The agent's event loop: feeds events to the engine and performs its actions in order.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tidemill_model::execution::{ExecutionState, TerminalState};
use tidemill_model::id::{ClusterId, ExecutionAttemptId, JobId, LeaderEpoch};
use tidemill_model::protocol::{ExecutorEvent, ExecutorMessage, MirrorCopy, Progress, TaskManagerMessage};
use tidemill_proto::{pb, report_parts};
use tidemill_startup::block_on_disk;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::{debug, error, info, warn};

use super::artifacts::ArtifactFetcher;
use super::coordinators::CoordinatorConnector;
use super::directory::LockedDirectory;
use super::event_observer::EventObserver;
use super::executor::{Connection, ExecutorHandle};
use super::metrics::Metrics;
use super::process::Spawner;
use super::spawn::{TaskKind, spawn};
use super::{clock, collected};
use crate::engine::{
    Action, Agent, Event, ExecutorGenerationId, ExecutorGenerationStatus, ExecutorId, Handshake, HandshakeDecision,
};

/// Interval between deadline checks. The engine's timeouts are seconds or longer.
const TICK: Duration = Duration::from_millis(100);

/// Maximum wait for killed executors during shutdown.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(5);

/// Snapshot of the agent's state for other tasks of this process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AgentStatus {
    pub(crate) fence: LeaderEpoch,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) connected: bool,
    pub(crate) slots_used: usize,
    pub(crate) generations: Vec<ExecutorGenerationStatus>,
    /// The jobs that are mirrored here, each with its complete copy, if any.
    pub(crate) copies: BTreeMap<JobId, Option<MirrorCopy>>,
}

impl AgentStatus {
    /// Sums each job's progress over its local executors.
    pub(crate) fn progress(&self) -> BTreeMap<JobId, Progress> {
        let mut jobs: BTreeMap<JobId, Progress> = BTreeMap::new();
        for overview in &self.generations {
            // An executor that has exited waits for nothing.
            let Progress { records_in, records_out, .. } = overview.progress;
            let counts = Progress { records_in, records_out, ..Progress::default() };
            jobs.entry(overview.generation.job)
                .or_default()
                .add(overview.process_id.map_or(&counts, |_| &overview.progress));
        }
        jobs
    }
}

/// The agent's end of a session; dropping it ends the session.
pub(crate) struct SessionHandle {
    pub(crate) outbound: mpsc::Sender<pb::TaskManagerMessage>,
    pub(crate) _dropped: oneshot::Sender<()>,
}

impl SessionHandle {
    /// Returns whether to send `message`. Executors repeat their watermarks, so those leave room for other messages.
    fn takes(&self, message: &TaskManagerMessage) -> bool {
        let has_room = self.outbound.capacity() > self.outbound.max_capacity() / 2;
        !matches!(message, TaskManagerMessage::Watermarks(_)) || has_room
    }

    fn send(&self, message: TaskManagerMessage) -> Result<(), TrySendError<()>> {
        for part in report_parts::split(message.into()) {
            self.outbound.try_reserve()?.send(part);
        }
        Ok(())
    }
}

/// Decision on an incoming data connection.
pub(crate) enum DataConnectionDecision {
    /// Pass the connection to its executor through this channel.
    Pass(mpsc::Sender<Connection>),
    NotYet,
    Refused(String),
}

pub(crate) enum AgentMessage {
    Event(Event),
    /// `reported` fires once the report is queued, and is dropped if the agent refuses the leader.
    SessionOpened {
        handle: SessionHandle,
        event: Event,
        reported: oneshot::Sender<()>,
    },
    Admit {
        handshake: Handshake,
        reply: oneshot::Sender<DataConnectionDecision>,
    },
}

pub(crate) struct AgentLoop {
    agent: Agent,
    coordinators: Arc<CoordinatorConnector>,
    directory: Arc<LockedDirectory>,
    artifacts: Arc<ArtifactFetcher>,
    spawner: Spawner,
    sender: mpsc::Sender<AgentMessage>,
    inbox: mpsc::Receiver<AgentMessage>,
    status: watch::Sender<AgentStatus>,
    metrics: Arc<Metrics>,
    session: Option<SessionHandle>,
    executors: BTreeMap<ExecutorId, ExecutorHandle>,
    uploads: BTreeMap<ExecutionAttemptId, AbortHandle>,
    witness: EventObserver,
}

/// Both ends of the inbox, and the outputs for status, metrics and events.
pub(crate) struct AgentChannels {
    pub(crate) sender: mpsc::Sender<AgentMessage>,
    pub(crate) inbox: mpsc::Receiver<AgentMessage>,
    pub(crate) status: watch::Sender<AgentStatus>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) witness: EventObserver,
}

impl AgentLoop {
    pub(crate) fn new(
        agent: Agent,
        coordinators: Arc<CoordinatorConnector>,
        directory: Arc<LockedDirectory>,
        spawner: Spawner,
        channels: AgentChannels,
    ) -> Self {
        let AgentChannels { sender, inbox, status, metrics, witness } = channels;
        let executors = BTreeMap::new();
        let uploads = BTreeMap::new();
        let session = None;
        let artifacts = Arc::new(ArtifactFetcher::new(Arc::clone(&coordinators), Arc::clone(&directory)));
        Self {
            agent,
            coordinators,
            directory,
            artifacts,
            spawner,
            sender,
            inbox,
            status,
            metrics,
            session,
            executors,
            uploads,
            witness,
        }
    }

    /// Serves until `shutdown`, then kills all executors.
    pub(crate) async fn run(mut self, shutdown: impl Future<Output = ()>) {
        spawn(TaskKind::Transfer, "check cached programs", Arc::clone(&self.artifacts).check_cached());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tokio::pin!(shutdown);
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => break,
                Some(input) = self.inbox.recv() => self.receive(input),
                _ = ticks.tick(), if self.agent.hosts_jobs() => self.step(Event::Tick),
            }
        }
        info!(executors = self.executors.len(), "shutting down");
        self.step(Event::Shutdown);
        let limit = sleep(SHUTDOWN_LIMIT);
        tokio::pin!(limit);
        while !self.agent.is_idle() {
            tokio::select! {
                biased;
                Some(input) = self.inbox.recv() => {
                    // The leader may answer the failures with a new deployment here.
                    if !matches!(input, AgentMessage::Event(Event::Commanded(_))) {
                        self.receive(input);
                    }
                }
                () = &mut limit => {
                    error!("cannot end executors: some have not exited within {SHUTDOWN_LIMIT:?} of SIGKILL");
                    return;
                }
            }
        }
    }

    fn receive(&mut self, input: AgentMessage) {
        match input {
            AgentMessage::SessionOpened { handle, event, reported } => {
                self.session = Some(handle);
                self.step(event);
                if self.session.is_some() {
                    // Fails if the session has already ended; `SessionLost` reports that.
                    let _ended = reported.send(());
                }
            }
            AgentMessage::Admit { handshake, reply } => {
                // The connection may already be closed.
                let _left = reply.send(self.rule(&handshake));
            }
            AgentMessage::Event(event) => {
                self.forget(&event);
                self.count(&event);
                self.step(event);
            }
        }
    }

    /// Releases the handle of an ended executor, upload or session.
    fn forget(&mut self, event: &Event) {
        if let Event::ExecutorExited { executor, .. } | Event::ExecutorStartFailed { executor, .. } = event {
            self.executors.remove(executor);
        }
        if let Event::CollectedStored { attempt, .. } | Event::CollectedRefused { attempt, .. } = event {
            self.uploads.remove(attempt);
        }
        if *event == Event::SessionLost {
            self.session = None;
        }
    }

    /// Counts failed attempts, and logs failures that may have a local cause.
    fn count(&self, event: &Event) {
        if let Event::ArtifactFailed { failure, .. } | Event::ExecutorStartFailed { failure, .. } = event {
            warn!("cannot run a job here: {failure}");
        }
        if let Event::ExecutorSent { message: ExecutorMessage::Task(ExecutorEvent::Attempt { report, .. }), .. } = event
            && let ExecutionState::Terminal(TerminalState::Failed(failure)) = &report.state
        {
            self.metrics.fail_attempt(failure.kind);
        }
    }

    fn rule(&self, handshake: &Handshake) -> DataConnectionDecision {
        match self.agent.admit(handshake) {
            HandshakeDecision::NotYet => DataConnectionDecision::NotYet,
            HandshakeDecision::Refused(reason) => DataConnectionDecision::Refused(reason),
            HandshakeDecision::Accepted(executor) => match self.executors.get(&executor) {
                Some(handle) => DataConnectionDecision::Pass(handle.connections()),
                None => DataConnectionDecision::NotYet,
            },
        }
    }

    fn step(&mut self, event: Event) {
        let seen = self.witness.before(&event);
        let actions = self.agent.step(clock::now(), event);
        if let Some(seen) = seen {
            self.witness.after(seen, &actions, &self.agent);
        }
        for action in actions {
            debug!("{action}");
            self.dispatch(action);
        }
        let status = AgentStatus {
            fence: self.agent.fence(),
            cluster: self.agent.cluster(),
            connected: self.agent.connected(),
            slots_used: self.agent.slots_used(),
            generations: self.agent.overview(),
            copies: self.agent.copies(),
        };
        self.status.send_if_modified(|known| {
            let modified = *known != status;
            *known = status;
            modified
        });
    }

    /// Performs an action or spawns a task for it. Never waits.
    fn dispatch(&mut self, action: Action) {
        match action {
            Action::FetchArtifact { artifact } => {
                block_on_disk(|| self.make_room());
                let fetch = Arc::clone(&self.artifacts).fetch(artifact);
                self.transfer(format_args!("fetch {artifact}"), fetch);
            }
            Action::StartExecutor(start) => {
                info!(job_id = %start.spec.id, attempt = %start.attempt, "starting {}", start.executor);
                let executor = start.executor;
                let handle = ExecutorHandle::start(
                    start,
                    self.spawner.clone(),
                    Arc::clone(&self.coordinators),
                    self.sender.clone(),
                );
                self.executors.insert(executor, handle);
            }
            Action::SendToExecutor { executor, command } => {
                if let Some(handle) = self.executors.get(&executor) {
                    handle.tell(executor, command);
                }
            }
            Action::KillExecutor { executor } => {
                if let Some(handle) = self.executors.get(&executor) {
                    info!("killing {executor}");
                    handle.kill();
                }
            }
            Action::SendToCoordinator(outbound) => {
                if let Some(session) = &self.session
                    && session.takes(&outbound)
                    && let Err(error) = session.send(outbound)
                {
                    warn!("cannot send to the leader: {error}; resending after reconnecting");
                    self.session = None;
                }
            }
            Action::StoreCollected { attempt, collected } => {
                let store = collected::store(attempt, collected, Arc::clone(&self.coordinators));
                let upload = self.transfer(format_args!("store {attempt}"), store);
                self.uploads.insert(attempt, upload);
            }
            Action::AbandonCollected { attempt } => {
                if let Some(upload) = self.uploads.remove(&attempt) {
                    upload.abort();
                }
            }
            Action::RemoveJobFiles { job } => remove_files(self.directory.job(job)),
            Action::RemoveGenerationFiles { generation: ExecutorGenerationId { job, attempt } } => {
                remove_files(self.directory.executor(job, attempt));
            }
            Action::DropSession { reason } => {
                warn!("disconnecting from the leader: {reason}");
                self.session = None;
            }
            Action::Refuse { reason } => warn!("refused: {reason}"),
        }
    }

    /// Evicts artifacts that exceed the cache budget. Later deployments fetch them again.
    fn make_room(&self) {
        let surplus = self.directory.cached_artifacts().map(|cached| self.agent.surplus_artifacts(cached));
        let surplus = surplus.inspect_err(|error| warn!("cannot list unused artifacts: {error}"));
        for artifact in surplus.unwrap_or_default() {
            match self.directory.discard(artifact) {
                Ok(discarded) => {
                    info!(%artifact, "removing the least recently used artifact");
                    remove_files(discarded);
                }
                Err(error) => warn!("cannot remove artifact {artifact}: {error}; retrying with the next job"),
            }
        }
    }

    fn transfer(
        &self,
        name: std::fmt::Arguments<'_>,
        transfer: impl Future<Output = Event> + Send + 'static,
    ) -> AbortHandle {
        let inbox = self.sender.clone();
        let task = spawn(TaskKind::Transfer, name, async move {
            let event = transfer.await;
            let _agent_ended = inbox.send(AgentMessage::Event(event)).await;
        });
        task.abort_handle()
    }
}

fn remove_files(folder: PathBuf) {
    // The next executor may get the same folder before the removal ends.
    let aside = folder.with_extension(format!("removed-{}", uuid::Uuid::now_v7().simple()));
    let folder = if block_on_disk(|| std::fs::rename(&folder, &aside)).is_ok() { aside } else { folder };
    let name = folder.display().to_string();
    spawn(TaskKind::Transfer, format_args!("remove {name}"), async move {
        match tokio::fs::remove_dir_all(&folder).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                warn!("cannot remove {folder:?}: {error}; the next restart removes it");
            }
            Ok(()) | Err(_) => {}
        }
    });
}
