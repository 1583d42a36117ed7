//! The simulated actors of one leadership.
//!
//! Models `coordinator/src/runtime/leader/{dispatcher,job_master,resource_manager}.rs`. Mailboxes are FIFO, actors run
//! in any order, and messages from spawned tasks arrive after a delay.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tidemill_coordinator::engine::leader::{
    FailureDetectorSettings, JobMaster, JobMasterAction, JobMasterEvent, JobMasterSettings, LeaderClock,
    ResourceManager, ResourceManagerEvent, SessionId, calls_for_master,
};
use tidemill_coordinator::engine::replicated::{CommandBody, JobState};
use tidemill_model::id::{JobId, LeaderEpoch};
use tidemill_model::protocol::TaskManagerCommand;
use tidemill_model::time::Instant;

use super::clock::{MILLISECOND, Time};
use super::coordinator::{LeadershipLoop, Proposer};
use super::event::{Actor, ActorMessage, ConnectionId, Event, MessageToTaskManager, StorageRequest};
use super::fact::ObservedEvent;
use super::program::Version;
use super::raft::Node;
use super::storage::Metadata;
use super::strike::ReshapeStep;
use super::world::{World, node_id};

const TICK: Time = 100 * MILLISECOND;

/// Failure detection with the server's default timers.
const DETECTOR: FailureDetectorSettings = FailureDetectorSettings {
    timeout: Duration::from_secs(3),
    interval: Duration::from_millis(500),
    suspicion: Duration::from_millis(500),
    grace: Duration::from_millis(300),
    tick: Duration::from_micros(TICK),
};

const HISTORY: u32 = 100;
const SPREAD_WAIT: Duration = Duration::from_secs(1);

/// The server's default.
const LATE_WRITES: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct SimulatedJobMaster {
    engine: JobMaster,
    /// Applied index of the engine's initial state.
    started_at: u64,
    /// The earliest time at which the engine has wanted a tick since its last; `None` if it needs none.
    next_tick: Option<Instant>,
    pub(super) mailbox: VecDeque<ActorMessage>,
    /// True between a panic and the restart.
    pub(super) panicked: bool,
    /// Times of recent panics, carried across restarts.
    pub(super) panics: Vec<Time>,
}

/// The engines of one leadership and their mailboxes.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) term: u64,
    pub(super) clock: LeaderClock,
    dispatcher: VecDeque<ActorMessage>,
    pub(super) resource_manager: ResourceManager,
    mailbox: VecDeque<ActorMessage>,
    pub(super) sessions: BTreeMap<SessionId, ConnectionId>,
    /// Includes closed sessions, whose last messages may still arrive.
    session_of: BTreeMap<ConnectionId, SessionId>,
    pub(super) masters: BTreeMap<JobId, SimulatedJobMaster>,
    /// Jobs without a master after too many panics.
    pub(super) given_up: BTreeSet<JobId>,
    /// Jobs registered with the resource manager.
    pub(super) known: Vec<JobId>,
}

impl Leadership {
    fn mailbox(&mut self, actor: Actor) -> Option<&mut VecDeque<ActorMessage>> {
        match actor {
            Actor::Dispatcher => Some(&mut self.dispatcher),
            Actor::ResourceManager => Some(&mut self.mailbox),
            Actor::Master(job) => self.masters.get_mut(&job).map(|master| &mut master.mailbox),
        }
    }

    /// Returns each job master's engine, for inspection.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = (&JobId, &JobMaster)> + '_ {
        self.masters.iter().map(|(job, master)| (job, &master.engine))
    }
}

impl World {
    /// Builds the leader's engines once `LeaderStarted` is applied.
    pub(crate) fn lead(&mut self, node: Node, term: u64, epoch: LeaderEpoch) {
        let state = &self.coordinators[node].state;
        let known =
            self.coordinators[node].roster.task_managers.values().map(|it| (it.location.clone(), it.is_reached));
        let resource_manager = ResourceManager::new(DETECTOR, state.scheduled_slots())
            .with_expected(known.chain(state.scheduled_task_managers().map(|location| (location.clone(), false))))
            .with_known_min(self.plan.known_hosts_min)
            .with_placement(self.plan.placement)
            .with_shrinking(self.plan.slot_wait.is_some())
            .with_scheduled(state.scheduled_task_managers().cloned())
            .with_draining(state.draining.keys().copied());
        let began = self.coordinators[node].life.clock.instant(self.now);
        let leadership = Leadership {
            epoch,
            term,
            clock: LeaderClock::new(began, self.coordinators[node].state.now),
            dispatcher: VecDeque::new(),
            resource_manager,
            mailbox: VecDeque::new(),
            sessions: BTreeMap::new(),
            session_of: BTreeMap::new(),
            masters: BTreeMap::new(),
            given_up: BTreeSet::new(),
            known: Vec::new(),
        };
        self.coordinators[node].shell = LeadershipLoop::Leading(Box::new(leadership));
        self.note(&ObservedEvent::LeadershipBegan { node: node_id(node), epoch });
        self.echo(node, term, epoch);
        // Job masters must register before task managers report, or running attempts would look unwanted.
        let unfinished: Vec<JobId> = self.coordinators[node].state.unfinished().map(|job| job.spec.id).collect();
        for job in unfinished {
            self.start_missing_master(node, epoch, job);
        }
        self.post(node, epoch, Actor::ResourceManager, ActorMessage::Resources(ResourceManagerEvent::Opened));
        self.tick_later(node, epoch, Actor::ResourceManager);
    }

    pub(super) fn tick_later(&mut self, node: Node, epoch: LeaderEpoch, actor: Actor) {
        let boot = self.coordinators[node].life.boot;
        self.after(TICK, Event::ActorTick { node, boot, epoch, actor });
    }

    pub(crate) fn actor_ticked(&mut self, node: Node, boot: u64, epoch: LeaderEpoch, actor: Actor) {
        if !self.coordinators[node].life.is(boot) {
            return;
        }
        let now = self.coordinators[node].life.clock.instant(self.now);
        let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
        if leadership.mailbox(actor).is_none() {
            return;
        }
        let is_early = |job| leadership.masters[&job].next_tick.is_none_or(|time| now < time);
        let is_unwanted = matches!(actor, Actor::Master(job) if is_early(job));
        self.tick_later(node, epoch, actor);
        let mail = match actor {
            Actor::Master(_) if is_unwanted => return,
            Actor::Master(_) => ActorMessage::Master(JobMasterEvent::Tick),
            Actor::ResourceManager | Actor::Dispatcher => ActorMessage::Resources(ResourceManagerEvent::Tick),
        };
        self.post(node, epoch, actor, mail);
    }

    /// Queues a message for an actor, or drops it if the actor has stopped.
    pub(crate) fn post(&mut self, node: Node, epoch: LeaderEpoch, actor: Actor, mail: ActorMessage) {
        let coordinator = &mut self.coordinators[node];
        let boot = coordinator.life.boot;
        let Some(mailbox) = coordinator.leadership(epoch).and_then(|leadership| leadership.mailbox(actor)) else {
            return;
        };
        mailbox.push_back(mail);
        if mailbox.len() == 1 {
            let delay = self.moment();
            self.after(delay, Event::ActorWakes { node, boot, epoch, actor });
        }
    }

    /// Queues a message after a delay, as a spawned task would.
    pub(crate) fn post_later(&mut self, node: Node, epoch: LeaderEpoch, actor: Actor, mail: ActorMessage) {
        let delay = self.moment();
        let boot = self.coordinators[node].life.boot;
        self.after(delay, Event::Mail { node, boot, epoch, actor, mail: Box::new(mail) });
    }

    pub(crate) fn mail(&mut self, node: Node, boot: u64, epoch: LeaderEpoch, actor: Actor, mail: ActorMessage) {
        if self.coordinators[node].life.is(boot) {
            self.post(node, epoch, actor, mail);
        }
    }

    /// Lets an actor handle some or all of its queued messages.
    pub(crate) fn actor_wakes(&mut self, node: Node, boot: u64, epoch: LeaderEpoch, actor: Actor) {
        if !self.coordinators[node].life.is(boot) {
            return;
        }
        if !self.is_up(node, epoch, actor) {
            return self.after(MILLISECOND, Event::ActorWakes { node, boot, epoch, actor });
        }
        let mut turns = 1 + self.random.below(8);
        loop {
            let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
            let Some(mailbox) = leadership.mailbox(actor) else { return };
            let Some(front) = mailbox.front_mut() else { return };
            if turns == 0 {
                let delay = self.moment();
                return self.after(delay, Event::ActorWakes { node, boot, epoch, actor });
            }
            turns -= 1;
            // The placeholder keeps the mailbox nonempty, so that `post` does not wake a busy actor.
            let mail = std::mem::replace(front, ActorMessage::UnderWay);
            self.handle(node, epoch, actor, mail);
            if let Some(mailbox) = self.coordinators[node].leadership(epoch).and_then(|all| all.mailbox(actor)) {
                mailbox.pop_front();
            }
        }
    }

    fn handle(&mut self, node: Node, epoch: LeaderEpoch, actor: Actor, mail: ActorMessage) {
        match mail {
            ActorMessage::UnderWay => {}
            ActorMessage::Submitted(job) => self.start_missing_master(node, epoch, job),
            ActorMessage::Applied { index, event } => self.decided(node, epoch, actor, index, event),
            ActorMessage::Ended(job) => {
                if let Some(leadership) = self.coordinators[node].leadership(epoch) {
                    leadership.masters.remove(&job);
                }
                self.start_missing_master(node, epoch, job);
            }
            ActorMessage::Master(event) => {
                if let Actor::Master(job) = actor {
                    self.step_master(node, epoch, job, event);
                }
            }
            ActorMessage::Open { connection, hello } => {
                let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
                if leadership.resource_manager.refusal(&hello).is_some() {
                    return self.send_down(connection, MessageToTaskManager::End);
                }
                let session = SessionId(leadership.session_of.len() as u64 + 1);
                leadership.sessions.insert(session, connection);
                leadership.session_of.insert(connection, session);
                self.step_resource_manager(node, epoch, ResourceManagerEvent::Hello { session, hello: *hello });
            }
            ActorMessage::Closed(connection) => {
                let Some(session) = self.session_of(node, epoch, connection) else { return };
                if let Some(leadership) = self.coordinators[node].leadership(epoch) {
                    leadership.sessions.remove(&session);
                }
                self.step_resource_manager(node, epoch, ResourceManagerEvent::SessionClosed { session });
            }
            ActorMessage::Inbound { connection, message } => {
                let Some(session) = self.session_of(node, epoch, connection) else { return };
                self.step_resource_manager(node, epoch, ResourceManagerEvent::Message { session, message });
            }
            ActorMessage::Health { connection, health } => {
                let Some(session) = self.session_of(node, epoch, connection) else { return };
                self.step_resource_manager(node, epoch, ResourceManagerEvent::HealthReported { session, health });
            }
            ActorMessage::Send { task_manager, command } => {
                let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
                // Drop commands for a disconnected task manager. The job master reconciles after its next report.
                if let Some(session) = leadership.resource_manager.session(task_manager) {
                    if let TaskManagerCommand::Release { job } = command {
                        leadership.resource_manager.released(task_manager, job);
                    }
                    self.send_to(node, epoch, session, task_manager, command);
                }
            }
            ActorMessage::Resources(event) => {
                let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
                if let ResourceManagerEvent::JobStarted { job } = event
                    && !leadership.known.contains(&job)
                {
                    leadership.known.push(job);
                }
                if let ResourceManagerEvent::JobEnded { job } = event {
                    leadership.known.retain(|known| *known != job);
                }
                let reads_standings =
                    matches!(event, ResourceManagerEvent::JobStarted { .. } | ResourceManagerEvent::Tick);
                self.step_resource_manager(node, epoch, event);
                if reads_standings {
                    let standings = self.coordinators[node].state.standings();
                    self.step_resource_manager(node, epoch, ResourceManagerEvent::StandingsRead(standings));
                }
            }
        }
    }

    /// Routes applied commands through the dispatcher, in log order.
    fn decided(&mut self, node: Node, epoch: LeaderEpoch, actor: Actor, index: u64, event: JobMasterEvent) {
        match (actor, &event) {
            (
                Actor::Dispatcher,
                &JobMasterEvent::Applied { body: CommandBody::SetDraining { task_manager, draining }, .. },
            ) => {
                let event = ResourceManagerEvent::DrainingSet { task_manager, draining };
                self.post(node, epoch, Actor::ResourceManager, ActorMessage::Resources(event));
            }
            (Actor::Dispatcher, JobMasterEvent::Applied { body, response, .. }) => {
                let Some(job) = body.job() else { return };
                if calls_for_master(body, response) {
                    self.start_missing_master(node, epoch, job);
                } else if matches!(body, CommandBody::FailJob { .. }) {
                    self.failure_refused(node, epoch, job);
                }
                self.post(node, epoch, Actor::Master(job), ActorMessage::Applied { index, event });
            }
            (Actor::Master(job), _) => {
                let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
                // The master's initial state already includes earlier commands.
                if leadership.masters.get(&job).is_some_and(|master| index > master.started_at) {
                    self.step_master(node, epoch, job, event);
                }
            }
            (Actor::Dispatcher | Actor::ResourceManager, _) => {}
        }
    }

    fn session_of(&mut self, node: Node, epoch: LeaderEpoch, connection: ConnectionId) -> Option<SessionId> {
        self.coordinators[node].leadership(epoch)?.session_of.get(&connection).copied()
    }

    /// Starts a master for a job that needs one and has none.
    pub(super) fn start_missing_master(&mut self, node: Node, epoch: LeaderEpoch, job: JobId) {
        let state = self.coordinators[node].state.jobs.get(&job).filter(|state| state.needs_master()).cloned();
        let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
        if let Some(state) = state.filter(|_| !leadership.masters.contains_key(&job)) {
            leadership.given_up.remove(&job);
            self.start_master(node, epoch, state, (VecDeque::new(), Vec::new()));
            self.tick_later(node, epoch, Actor::Master(job));
        }
    }

    /// Starts a master. After a restart, it inherits the mailbox and the panic history.
    pub(super) fn start_master(
        &mut self,
        node: Node,
        epoch: LeaderEpoch,
        job: JobState,
        (mailbox, panics): (VecDeque<ActorMessage>, Vec<Time>),
    ) {
        let coordinator = &mut self.coordinators[node];
        let id = job.spec.id;
        let directory = job.spec.settings.checkpointing.as_ref().map(|settings| settings.directory.clone());
        let now = coordinator.life.clock.instant(self.now);
        let started_at = coordinator.applied;
        let time = coordinator.state.now;
        let settings = JobMasterSettings {
            reconcile_timeout: self.plan.reconcile_timeout,
            history_size: HISTORY,
            late_writes: LATE_WRITES,
            slot_wait: self.plan.slot_wait,
            spread_wait: SPREAD_WAIT,
            slow_barrier: Duration::from_secs(1),
        };
        let Some(leadership) = coordinator.leadership(epoch) else { return };
        let master = SimulatedJobMaster {
            engine: JobMaster::new(settings, job, now).with_interval_continued(now, time),
            next_tick: None,
            started_at,
            mailbox,
            panicked: false,
            panics,
        };
        leadership.masters.insert(id, master);
        // A master registers with the resource manager during startup.
        if let Some(directory) = directory {
            let event = ResourceManagerEvent::FolderNamed { job: id, directory };
            self.post(node, epoch, Actor::ResourceManager, ActorMessage::Resources(event));
        }
        self.post(
            node,
            epoch,
            Actor::ResourceManager,
            ActorMessage::Resources(ResourceManagerEvent::JobStarted { job: id }),
        );
        self.step_master(node, epoch, id, JobMasterEvent::Started);
    }

    fn step_master(&mut self, node: Node, epoch: LeaderEpoch, job: JobId, event: JobMasterEvent) {
        let now = self.coordinators[node].life.clock.instant(self.now);
        let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
        let Some(master) = leadership.masters.get_mut(&job) else { return };
        let earlier = master.next_tick.filter(|_| event != JobMasterEvent::Tick);
        let actions = master.engine.step(now, event);
        master.next_tick = earlier.into_iter().chain(master.engine.time_to_tick(now).map(|delay| now + delay)).min();
        let writer = Version::of(&master.engine.job().spec);
        if let Some((number, step)) = ReshapeStep::of(&master.engine, &actions) {
            self.aim(node, epoch, job, number, step);
        }
        for action in actions {
            match action {
                JobMasterAction::Propose(body) => {
                    self.propose(node, epoch, body, Proposer::Master { epoch, job });
                }
                JobMasterAction::Ask(event) => {
                    self.post(node, epoch, Actor::ResourceManager, ActorMessage::Resources(event))
                }
                JobMasterAction::DeleteFiles(garbage) => {
                    self.ask_storage(node, epoch, job, StorageRequest::Delete(garbage))
                }
                JobMasterAction::Describe { checkpoint, states, marks } => {
                    let request = StorageRequest::Describe(checkpoint, Metadata { writer, states }, marks);
                    self.ask_storage(node, epoch, job, request);
                }
                JobMasterAction::Note(note) => self.noted(job, &note),
                JobMasterAction::ListFiles => self.ask_storage(node, epoch, job, StorageRequest::List),
                JobMasterAction::Send { task_manager, command } => {
                    self.post(node, epoch, Actor::ResourceManager, ActorMessage::Send { task_manager, command });
                }
                JobMasterAction::Ended => {
                    let event = ResourceManagerEvent::JobEnded { job };
                    self.post(node, epoch, Actor::ResourceManager, ActorMessage::Resources(event));
                    self.post(node, epoch, Actor::Dispatcher, ActorMessage::Ended(job));
                }
            }
        }
    }

    fn step_resource_manager(&mut self, node: Node, epoch: LeaderEpoch, event: ResourceManagerEvent) {
        let now = self.coordinators[node].life.clock.instant(self.now);
        let quorum_delay = self.coordinators[node].replica.quorum_delay(self.now);
        let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
        leadership.resource_manager.note_quorum_delay(Duration::from_micros(quorum_delay));
        for action in leadership.resource_manager.step(now, event) {
            self.act(node, epoch, action);
        }
    }

    /// Lets the stopping resource manager handle its queued messages, in half of the cases.
    pub(crate) fn drain_resource_manager(&mut self, node: Node) {
        let Some(epoch) = self.coordinators[node].leads() else { return };
        if self.random.chance(500) {
            return;
        }
        let Some(leadership) = self.coordinators[node].leadership(epoch) else { return };
        for mail in std::mem::take(&mut leadership.mailbox) {
            self.handle(node, epoch, Actor::ResourceManager, mail);
        }
    }
}
