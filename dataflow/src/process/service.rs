//! The executor's main loop: executes the agent's commands, and reports task events and progress.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, select, tick};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use tidemill_model::execution::{Failure, Finalization, JobDeployment, Schedule};
use tidemill_model::id::{AttemptNumber, CheckpointId};
use tidemill_model::protocol::{
    ExecutorCommand, ExecutorEvent, ExecutorLaunchConfig, ExecutorMessage, FinalizationKind, Progress,
};
use tidemill_model::release::Release;
use tidemill_model::status::ExecutorFigures;

use super::alignment::WatermarkExchange;
use super::control::ControlSocket;
use super::mirror::{local_copy, start_mirror};
use super::{Error, ExecutorRole};
use crate::executor::{Executor, ProgressMonitor};
use crate::figures::MetricsSampler;
use crate::flow::Flow;
use crate::network::{ExecutorIdentity, Handshake, NoNetwork, TcpNetwork};
use crate::support::spawn::{TaskKind, spawn};

/// Capacity of the event queue to the agent. Tasks block when it is full.
const EVENTS: usize = 256;

/// Interval between progress reports, and between samples of the subtasks. Unchanged progress is not sent.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum data connections held before the first deployment. Further connections are closed, and their peers retry.
const WAITING_CONNECTIONS: usize = 256;

const MAX_HANDSHAKE_BYTES: usize = 4 * 1024;

/// Serves the agent until it closes the control socket.
pub(super) fn serve(role: ExecutorRole, flow: Arc<Flow>) -> Result<(), Error> {
    let ExecutorRole { start, control, connections } = role;
    let fingerprint = flow.graph().fingerprint();
    let (events, reports) = bounded(EVENTS);
    let control = Arc::new(control);
    let service = Arc::new(ExecutorService::new(start, flow));
    let door = Arc::clone(&service);
    let forwarding = Arc::clone(&service);
    let telling = Arc::clone(&control);
    spawn(TaskKind::Control, "executor connections", move || accept_connections(&door, &connections))
        .map_err(Error::set_up("start a thread"))?;
    spawn(TaskKind::Control, "executor events", move || {
        if let Err(error) = forward_events(&forwarding, &telling, &reports) {
            tracing::debug!("cannot report to the task manager: {error}");
            telling.shut_down();
        }
    })
    .map_err(Error::set_up("start a thread"))?;
    control.write(ExecutorMessage::Ready { fingerprint, release: Some(Release::CURRENT) })?;
    let mut mirror = None;
    let (watermarks_tx, watermarks_rx) = bounded(1);
    while let Some(command) = control.read()? {
        match command {
            ExecutorCommand::Mirror { checkpoint, subtasks } => {
                let start = || start_mirror(&service.start, &service.flow, Arc::clone(&control));
                let orders = mirror.take().map_or_else(start, Ok)?;
                // A full queue gets a newer order soon.
                let _ = mirror.insert(orders).try_send((checkpoint, subtasks));
            }
            ExecutorCommand::Deploy(deployment) => {
                service.deploy(&deployment, &events)?;
                // A deployment can take long, and this loop passes no answer on meanwhile.
                let exchange = service.deployed().as_mut().and_then(|deployed| deployed.watermarks.take());
                if let Some(exchange) = exchange {
                    exchange.start(Arc::clone(&control), watermarks_rx.clone())?;
                }
            }
            // The queue is full only after a late answer, and the next report brings a newer one.
            ExecutorCommand::Watermarks(answer) => drop(watermarks_tx.try_send(answer)),
            ExecutorCommand::Load { schedule, checkpoint } => {
                let control = Arc::clone(&control);
                service.load(&schedule, checkpoint, &events, move |obstacle| {
                    // A closed socket also ends the main loop.
                    let _ = control.write(ExecutorMessage::Loaded { checkpoint, obstacle });
                });
            }
            ExecutorCommand::Cancel(attempts) => {
                if let Some(deployed) = &mut *service.deployed() {
                    deployed.executor.cancel(&attempts);
                }
            }
            ExecutorCommand::Finalize(finalization) => {
                let result = service.finalize(&finalization, &events);
                control.write(ExecutorMessage::Finalized {
                    kind: FinalizationKind::of(&finalization),
                    failure: result.err(),
                })?;
            }
            ExecutorCommand::Checkpoint(checkpoint) => {
                let mut deployed = service.deployed();
                match &mut *deployed {
                    Some(deployed) => deployed.executor.checkpoint(&checkpoint),
                    None => {
                        for report in checkpoint.declined("nothing runs in this process") {
                            control.write(ExecutorMessage::Task(ExecutorEvent::Checkpoint(report)))?;
                        }
                    }
                }
            }
        }
    }
    Ok(())
}

pub(super) struct ExecutorService {
    start: ExecutorLaunchConfig,
    flow: Arc<Flow>,
    deployed: Mutex<Option<Deployment>>,
    /// The executor with preloaded state, until the first deployment. `None`: no load was requested.
    standby: Mutex<Option<Executor>>,
    /// Set by the first deployment. Kept outside `deployed`, because tasks may finish while `deploy` holds that lock.
    progress: OnceLock<ProgressMonitor>,
    door: Mutex<IncomingConnectionHandler>,
}

struct Deployment {
    attempt: AttemptNumber,
    executor: Executor,
    /// `None` once its thread runs, or if the job aligns no source.
    watermarks: Option<WatermarkExchange>,
}

enum IncomingConnectionHandler {
    /// Connections held until the first deployment.
    Waiting(Vec<(Handshake, TcpStream)>),
    Open(Arc<TcpNetwork>),
}

impl ExecutorService {
    pub(super) fn new(start: ExecutorLaunchConfig, flow: Arc<Flow>) -> Self {
        let deployed = Mutex::new(None);
        let progress = OnceLock::new();
        Self {
            start,
            flow,
            deployed,
            progress,
            standby: Mutex::new(None),
            door: Mutex::new(IncomingConnectionHandler::Waiting(Vec::new())),
        }
    }

    /// Starts tasks. The first deployment fixes this process's attempt number.
    pub(super) fn deploy(&self, deployment: &JobDeployment, events: &Sender<ExecutorEvent>) -> Result<(), Error> {
        // Take the number from `start`: the schedule also has other regions, with their own numbers and processes.
        let first = deployment.start.first().map(|attempt| attempt.attempt);
        let attempt = first.ok_or_else(|| Error::Protocol { reason: "the deployment has no attempts".into() })?;
        if deployment.start.iter().any(|other| other.attempt != attempt) {
            return Err(Error::Protocol { reason: "the deployment mixes several attempt numbers".into() });
        }
        if deployment.job != self.start.spec.id {
            return Err(Error::Protocol { reason: format!("the deployment is for another job, {}", deployment.job) });
        }
        let mut deployed = self.deployed();
        let deployed = deployed.get_or_insert_with(|| self.first_deployment(attempt, deployment, events));
        if deployed.attempt != attempt {
            let reason =
                format!("the deployment is for attempt {attempt}, but this executor runs {}", deployed.attempt);
            return Err(Error::Protocol { reason });
        }
        deployed.executor.deploy(deployment);
        Ok(())
    }

    fn first_deployment(
        &self,
        attempt: AttemptNumber,
        deployment: &JobDeployment,
        events: &Sender<ExecutorEvent>,
    ) -> Deployment {
        let ExecutorLaunchConfig { spec, cluster, task_manager, peer_timeout, .. } = &self.start;
        let identity = ExecutorIdentity { cluster: *cluster, job: spec.id, attempt, task_manager: *task_manager };
        let network = Arc::new(
            TcpNetwork::new(identity, self.flow.graph(), &deployment.schedule).with_peer_timeout(*peer_timeout),
        );
        let before = std::mem::replace(&mut *self.door(), IncomingConnectionHandler::Open(Arc::clone(&network)));
        if let IncomingConnectionHandler::Waiting(waiting) = before {
            waiting.into_iter().for_each(|(handshake, stream)| network.accept(handshake, stream));
        }
        let mut executor = self.standby().take().unwrap_or_else(|| self.new_executor(events)).with_network(network);
        self.progress.get_or_init(|| executor.watch());
        let watermarks = WatermarkExchange::new(&self.flow, &mut executor, deployment);
        Deployment { attempt, executor, watermarks }
    }

    fn new_executor(&self, events: &Sender<ExecutorEvent>) -> Executor {
        let ExecutorLaunchConfig { spec, task_manager, folder, memory_bytes, .. } = &self.start;
        Executor::new(spec.id, Arc::clone(&self.flow), *task_manager, Arc::new(NoNetwork), events.clone())
            .with_checkpoints(spec.settings.checkpointing.as_ref())
            .with_local_copy(local_copy(&self.start, &self.flow))
            .with_savepoint(spec.settings.savepoint.as_ref())
            .with_state(spec.settings.state_backend, folder, *memory_bytes)
    }

    fn load(
        &self,
        schedule: &Schedule,
        checkpoint: CheckpointId,
        events: &Sender<ExecutorEvent>,
        answer: impl Fn(Option<String>) + Send + Sync + 'static,
    ) {
        match &mut *self.deployed() {
            Some(deployed) => deployed.executor.load(schedule, checkpoint, answer),
            None => self.standby().get_or_insert_with(|| self.new_executor(events)).load(schedule, checkpoint, answer),
        }
    }

    /// Finalizes the job's output. Also works in a process without a deployment.
    fn finalize(&self, finalization: &Finalization, events: &Sender<ExecutorEvent>) -> Result<(), Failure> {
        if let Some(deployed) = &*self.deployed() {
            return deployed.executor.finalize(finalization);
        }
        let ExecutorLaunchConfig { spec, task_manager, .. } = &self.start;
        let network = Arc::new(NoNetwork);
        let executor = Executor::new(spec.id, Arc::clone(&self.flow), *task_manager, network, events.clone())
            .with_checkpoints(spec.settings.checkpointing.as_ref())
            .with_savepoint(spec.settings.savepoint.as_ref());
        executor.finalize(finalization)
    }

    /// Passes a data connection to the network, or holds it until the first deployment.
    pub(super) fn accept(&self, handshake: Handshake, stream: TcpStream) {
        let network = match &mut *self.door() {
            IncomingConnectionHandler::Waiting(waiting) if waiting.len() < WAITING_CONNECTIONS => {
                waiting.push((handshake, stream));
                return;
            }
            IncomingConnectionHandler::Waiting(_) => return,
            IncomingConnectionHandler::Open(network) => Arc::clone(network),
        };
        network.accept(handshake, stream);
    }

    fn deployed(&self) -> MutexGuard<'_, Option<Deployment>> {
        self.deployed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn standby(&self) -> MutexGuard<'_, Option<Executor>> {
        self.standby.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn door(&self) -> MutexGuard<'_, IncomingConnectionHandler> {
        self.door.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Forwards task events and periodic progress to the agent.
fn forward_events(
    service: &ExecutorService,
    control: &ControlSocket,
    reports: &Receiver<ExecutorEvent>,
) -> Result<(), Error> {
    let ticks = tick(PROGRESS_INTERVAL);
    let (mut told, wants_mirror) = (Progress::default(), service.flow.plan().wants_mirror);
    let mut sampler = MetricsSampler::new(service.flow.counters().clone());
    let mut tell_progress = |figures: Option<ExecutorFigures>| match service.progress.get().map(ProgressMonitor::get) {
        Some(progress) if progress != told || figures.is_some() => {
            told = progress.clone();
            let figures = figures.into_iter().map(Arc::new).collect();
            control.write(ExecutorMessage::Progress(Progress { figures, wants_mirror, ..progress }))
        }
        Some(_) | None => Ok(()),
    };
    loop {
        select! {
            recv(reports) -> report => {
                match report {
                    Ok(mut event) => {
                        if let (ExecutorEvent::Attempt { report, .. }, Some(progress)) = (&mut event, service.progress.get()) {
                            progress.add_totals(report);
                        }
                        // Send progress before the terminal state, so that a finished job's last count is complete.
                        if matches!(&event, ExecutorEvent::Attempt { report, .. } if report.state.is_terminal()) {
                            tell_progress(None)?;
                        }
                        control.write(ExecutorMessage::Task(event))?;
                    }
                    Err(_) => return Ok(()),
                }
            }
            recv(ticks) -> _ => tell_progress(service.progress.get().and_then(|progress| sampler.tick(progress)))?,
        }
    }
}

/// Receives data connections from the agent until it closes the socket.
fn accept_connections(service: &ExecutorService, connections: &OwnedFd) {
    loop {
        match receive_connection(connections) {
            Ok(Some(Some((handshake, stream)))) => service.accept(handshake, stream),
            Ok(Some(None)) => tracing::warn!("a data connection without a socket or a handshake was dropped"),
            Ok(None) => return,
            Err(error) => {
                // Peers retry and eventually report the failure. Tasks without remote channels continue.
                tracing::error!("cannot receive data connections: {error}");
                return;
            }
        }
    }
}

/// Receives the next connection. `None`: the socket is closed. `Some(None)`: the message is malformed.
fn receive_connection(connections: &OwnedFd) -> io::Result<Option<Option<(Handshake, TcpStream)>>> {
    let mut bytes = [0; MAX_HANDSHAKE_BYTES];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC;
    let received = loop {
        match rustix::net::recvmsg(connections, &mut [IoSliceMut::new(&mut bytes)], &mut ancillary, flags) {
            Err(rustix::io::Errno::INTR) => {}
            result => break result?,
        }
    };
    if received.bytes == 0 {
        return Ok(None);
    }
    let socket = ancillary.drain().find_map(|message| {
        if let RecvAncillaryMessage::ScmRights(mut sockets) = message { sockets.next() } else { None }
    });
    let handshake = Handshake::decode(&bytes[..received.bytes]);
    Ok(Some(socket.zip(handshake.ok()).map(|(socket, handshake)| (handshake, TcpStream::from(socket)))))
}
