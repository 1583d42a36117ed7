//! A task manager's session: leader discovery, handshake, heartbeats and reconnection.
//!
//! Models `taskmanager/src/runtime/session.rs`.

use std::collections::BTreeMap;

use tidemill_model::id::{JobId, LeaderEpoch};
use tidemill_model::protocol::{FencedCommand, Progress, TaskManagerCommand, TaskManagerMessage};

use super::clock::{MILLISECOND, SECOND, Time};
use super::connection::Connection;
use super::event::{ConnectionId, Event, MessageToCoordinator, MessageToTaskManager, SessionTimer};
use super::network::Process;
use super::raft::Node;
use super::world::World;

const WELCOME_TIMEOUTS: (Time, Time) = (500 * MILLISECOND, 5 * SECOND);

/// The least wait for a leader that has just pinged.
const ANNOUNCED_TIMEOUT: Time = 2 * SECOND;

/// Unanswered tries at a leader, after which the next goes through a follower.
const DIRECT_TRIES: u32 = 2;

const HEARTBEAT: Time = 500 * MILLISECOND;

/// Leader silence after which the task manager reconnects.
const SILENCE: Time = 3 * SECOND;

/// Initial and maximum delay between retries.
const BACKOFF: (Time, Time) = (20 * MILLISECOND, SECOND);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Session {
    Pausing,
    Opening { connection: ConnectionId },
    Serving { connection: ConnectionId, heard: Time },
}

/// State of leader discovery.
#[derive(Debug)]
pub(crate) struct LeaderDiscovery {
    pub(crate) session: Session,
    /// Incremented on each state change to invalidate earlier timers.
    generation: u64,
    turn: Node,
    hint: Option<Node>,
    /// The newest leader that has pinged.
    announced: LeaderEpoch,
    /// Whether `hint` is that leader.
    is_hint_announced: bool,
    followed: bool,
    /// Hints that have led to no answer since the last session.
    vain_hints: u32,
    misses: usize,
    timeout: Time,
    backoff: Time,
}

impl LeaderDiscovery {
    pub(crate) fn new(turn: Node) -> Self {
        let session = Session::Pausing;
        let timeout = WELCOME_TIMEOUTS.0;
        let backoff = BACKOFF.0;
        Self {
            session,
            generation: 0,
            turn,
            hint: None,
            announced: LeaderEpoch::default(),
            is_hint_announced: false,
            followed: false,
            vain_hints: 0,
            misses: 0,
            timeout,
            backoff,
        }
    }
}

impl World {
    fn session_later(&mut self, place: usize, delay: Time, timer: SessionTimer) {
        let boot = self.places[place].life.boot;
        let generation = self.places[place].search.generation;
        self.after(delay, Event::Session { place, boot, generation, timer });
    }

    pub(crate) fn session_timer(&mut self, place: usize, boot: u64, generation: u64, timer: SessionTimer) {
        let here = &self.places[place];
        if !here.life.is(boot) || here.search.generation != generation {
            return;
        }
        match (timer, here.search.session) {
            (SessionTimer::Resume, Session::Pausing) => self.open(place),
            (SessionTimer::NoWelcome, Session::Opening { connection }) => {
                self.leave(place, connection);
                self.session_lost(place);
                let search = &mut self.places[place].search;
                search.timeout = search.timeout.max(2 * WELCOME_TIMEOUTS.0);
                search.vain_hints += u32::from(search.followed);
                if search.followed && search.vain_hints == DIRECT_TRIES {
                    search.hint = self.connections.get(&connection).map(|it| it.node);
                }
                self.miss(place);
            }
            (SessionTimer::Beat, Session::Serving { connection, heard }) => {
                if self.now.saturating_sub(heard) > SILENCE {
                    return self.lost(place, connection);
                }
                self.report_health(place, connection);
                let message = self.heartbeat(place);
                self.send_up(connection, MessageToCoordinator::Message(message));
                self.session_later(place, HEARTBEAT, SessionTimer::Beat);
            }
            (SessionTimer::Resume | SessionTimer::NoWelcome | SessionTimer::Beat, _) => {}
        }
    }

    /// Starts looking for the leader after `delay`.
    pub(crate) fn search(&mut self, place: usize, delay: Time) {
        let search = &mut self.places[place].search;
        search.generation += 1;
        search.session = Session::Pausing;
        self.session_later(place, delay, SessionTimer::Resume);
    }

    fn pause_search(&mut self, place: usize) {
        let here = &mut self.places[place];
        let longest = here.search.backoff;
        here.search.backoff = (longest * 2).min(BACKOFF.1);
        let pause = here.random.between(longest / 2, longest);
        self.search(place, pause);
    }

    fn open(&mut self, place: usize) {
        let count = self.coordinators.len();
        let search = &mut self.places[place].search;
        let hint = search.hint.take();
        search.followed = hint.is_some();
        let is_forwarded = search.followed && search.vain_hints >= DIRECT_TRIES;
        let timeout =
            search.timeout.max(if std::mem::take(&mut search.is_hint_announced) { ANNOUNCED_TIMEOUT } else { 0 });
        let node = hint.unwrap_or_else(|| {
            search.turn = (search.turn + 1) % count;
            search.turn
        });
        search.generation += 1;
        self.last_connection += 1;
        let connection = ConnectionId(self.last_connection);
        self.places[place].search.session = Session::Opening { connection };
        let reachable = self.answers(Process::TaskManager(place), Process::Coordinator(node));
        if reachable && !self.coordinators[node].life.up {
            // The connection is refused.
            return self.miss(place);
        }
        let boots = (self.places[place].life.boot, self.coordinators[node].life.boot);
        let mut fresh = Connection::new((place, boots.0), (node, boots.1), reachable);
        fresh.is_forwarded = is_forwarded;
        self.connections.insert(connection, fresh);
        let hello = self.places[place].hello();
        self.send_up(connection, MessageToCoordinator::Hello(Box::new(hello)));
        self.session_later(place, timeout, SessionTimer::NoWelcome);
    }

    /// Handles a failed connection attempt. Backs off only after trying every coordinator.
    pub(super) fn miss(&mut self, place: usize) {
        let count = self.coordinators.len();
        let search = &mut self.places[place].search;
        search.misses += 1;
        if search.misses >= count {
            search.misses = 0;
            search.timeout = (search.timeout * 2).min(WELCOME_TIMEOUTS.1);
            return self.pause_search(place);
        }
        let delay = self.network.delay();
        self.search(place, delay);
    }

    /// Handles the end of an established session.
    pub(super) fn lost(&mut self, place: usize, connection: ConnectionId) {
        self.leave(place, connection);
        self.session_lost(place);
        let search = &mut self.places[place].search;
        // The lost leader is asked last.
        search.turn = self.connections.get(&connection).map_or(search.turn, |it| it.node);
        search.vain_hints = 0;
        search.backoff = BACKOFF.0;
        search.timeout = WELCOME_TIMEOUTS.0;
        search.misses = 0;
        self.pause_search(place);
    }

    /// Handles a ping. A new leader's first one leads the search to it.
    pub(super) fn leader_announced(&mut self, place: usize, node: Node, epoch: LeaderEpoch) {
        let here = &mut self.places[place];
        if epoch <= here.search.announced.max(here.agent.fence()) {
            return;
        }
        here.search.announced = epoch;
        match here.search.session {
            Session::Opening { connection } if self.connections.get(&connection).is_some_and(|it| it.node == node) => {
                return;
            }
            Session::Opening { connection } | Session::Serving { connection, .. } => {
                self.leave(place, connection);
                self.session_lost(place);
            }
            Session::Pausing => {}
        }
        self.places[place].search.hint = Some(node);
        self.places[place].search.is_hint_announced = true;
        self.search(place, 0);
    }

    /// Closes the task manager's half.
    fn leave(&mut self, place: usize, connection: ConnectionId) {
        if self.places[place].handle == Some(connection) {
            self.places[place].handle = None;
        }
        self.send_up(connection, MessageToCoordinator::End);
        if let Some(connection) = self.connections.get_mut(&connection) {
            connection.down.queue.clear();
        }
    }

    /// Closes a session that the agent refused or dropped.
    pub(crate) fn drop_session(&mut self, place: usize) {
        let Some(connection) = self.places[place].handle.take() else { return };
        self.leave(place, connection);
        self.session_lost(place);
        self.miss(place);
    }

    pub(super) fn arrived_down(&mut self, id: ConnectionId, message: MessageToTaskManager) {
        let Some(connection) = self.connections.get(&id) else { return };
        let place = connection.place;
        let node = connection.node;
        let session = self.places[place].search.session;
        match (session, message) {
            (Session::Opening { connection }, MessageToTaskManager::Command(command)) if connection == id => {
                self.welcomed(place, id, command);
            }
            (Session::Opening { connection }, MessageToTaskManager::Refused(leader)) if connection == id => {
                self.refused(place, node, leader);
            }
            (Session::Opening { connection }, MessageToTaskManager::End) if connection == id => {
                self.refused(place, node, None)
            }
            (
                Session::Serving { connection, .. },
                MessageToTaskManager::Command(FencedCommand { epoch, task_manager, command }),
            ) if connection == id => {
                self.places[place].search.session = Session::Serving { connection, heard: self.now };
                self.directed(place, epoch, task_manager, command);
            }
            (Session::Serving { connection, .. }, MessageToTaskManager::End | MessageToTaskManager::Refused(_))
                if connection == id =>
            {
                self.lost(place, id);
            }
            (
                Session::Pausing | Session::Opening { .. } | Session::Serving { .. },
                MessageToTaskManager::Command(_) | MessageToTaskManager::Refused(_) | MessageToTaskManager::End,
            ) => {}
        }
    }

    fn refused(&mut self, place: usize, node: Node, leader: Option<Node>) {
        let search = &mut self.places[place].search;
        // Follow a hint immediately, but never two in a row: two coordinators may point at each other.
        if search.followed || leader.is_none_or(|leader| leader == node) {
            return self.miss(place);
        }
        search.hint = leader;
        let delay = self.network.delay();
        self.search(place, delay);
    }

    /// Handles `Welcome`. The agent raises its fence, then sends its report before any other message.
    fn welcomed(&mut self, place: usize, id: ConnectionId, command: FencedCommand) {
        if command.command != TaskManagerCommand::Welcome {
            self.leave(place, id);
            return self.miss(place);
        }
        self.places[place].handle = Some(id);
        let taken = self.welcome_agent(place, command.epoch, command.task_manager);
        if !taken {
            return;
        }
        let heard = self.now;
        let search = &mut self.places[place].search;
        search.generation += 1;
        search.session = Session::Serving { connection: id, heard };
        self.session_later(place, 0, SessionTimer::Beat);
    }

    fn heartbeat(&self, place: usize) -> TaskManagerMessage {
        let agent = &self.places[place].agent;
        let mut progress: BTreeMap<JobId, Progress> = BTreeMap::new();
        for job in agent.overview() {
            progress.insert(job.generation.job, Progress { wants_mirror: self.plan.has_mirrors, ..job.progress });
        }
        for (job, copy) in agent.copies() {
            progress.entry(job).or_default().copy = copy;
        }
        TaskManagerMessage::Heartbeat { sequence: self.now, progress: progress.into_iter().collect() }
    }
}
