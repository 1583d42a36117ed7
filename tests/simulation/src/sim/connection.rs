//! Ordered, breakable streams between task managers and coordinators.
//!
//! Models gRPC streams over TCP and `coordinator/src/runtime/server/task_manager_service.rs`. When a stream breaks,
//! messages in flight are lost, and each side notices after its own delay.

use std::collections::VecDeque;

use tidemill_model::protocol::{FencedCommand, TaskManagerCommand};

use super::clock::{MILLISECOND, SECOND, Time};
use super::event::{Actor, ActorMessage, ConnectionId, Event, MessageToCoordinator, MessageToTaskManager};
use super::fault::Fault;
use super::network::{Direction, Pipe, Process};
use super::raft::Node;
use super::session::Session;
use super::world::World;

/// Time after which undelivered data breaks a connection (`TCP_USER_TIMEOUT`).
const USER_TIMEOUT: Time = 3 * SECOND;

/// Number of recent commands that may still be delivered after a stream ends.
const RECENT: usize = 4;

#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) place: usize,
    place_boot: u64,
    pub(crate) node: Node,
    node_boot: u64,
    up: Pipe<MessageToCoordinator>,
    pub(super) down: Pipe<MessageToTaskManager>,
    /// Whether the coordinator has an open session on this connection.
    accepted: bool,
    broken: bool,
    /// Whether a follower passes the stream on, around a blocked port.
    pub(super) is_forwarded: bool,
    /// The latest commands sent to the task manager.
    recent: VecDeque<FencedCommand>,
}

impl Connection {
    /// Creates a connection between two (index, boot) pairs. Unless `reachable`, it never delivers anything.
    pub(super) fn new(place: (usize, u64), node: (Node, u64), reachable: bool) -> Self {
        Self {
            place: place.0,
            place_boot: place.1,
            node: node.0,
            node_boot: node.1,
            up: Pipe::default(),
            down: Pipe::default(),
            accepted: false,
            broken: !reachable,
            is_forwarded: false,
            recent: VecDeque::new(),
        }
    }

    pub(crate) fn receiver(&self, direction: Direction) -> Process {
        match direction {
            Direction::Up => Process::Coordinator(self.node),
            Direction::Down => Process::TaskManager(self.place),
        }
    }

    fn sender(&self, direction: Direction) -> Process {
        match direction {
            Direction::Up => Process::TaskManager(self.place),
            Direction::Down => Process::Coordinator(self.node),
        }
    }
}

impl World {
    pub(crate) fn send_up(&mut self, id: ConnectionId, message: MessageToCoordinator) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        // TCP and TLS each take a round trip before the first message.
        let trips = if matches!(message, MessageToCoordinator::Hello(_)) { 5 } else { 1 };
        let latency = self.nemesis.latency(connection.sender(Direction::Up), connection.receiver(Direction::Up));
        connection.up.queue.push_back((self.now + trips * latency, message));
        let idle = !std::mem::replace(&mut connection.up.pumping, true);
        if idle {
            self.pump_later(id, Direction::Up);
        }
    }

    pub(crate) fn send_down(&mut self, id: ConnectionId, message: MessageToTaskManager) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if let MessageToTaskManager::Command(command) = &message
            && !matches!(command.command, TaskManagerCommand::HeartbeatAnswer { .. })
        {
            connection.recent.push_back(command.clone());
            if connection.recent.len() > RECENT {
                connection.recent.pop_front();
            }
        }
        let latency = self.nemesis.latency(connection.sender(Direction::Down), connection.receiver(Direction::Down));
        connection.down.queue.push_back((self.now + latency, message));
        let idle = !std::mem::replace(&mut connection.down.pumping, true);
        if idle {
            self.pump_later(id, Direction::Down);
        }
    }

    fn pump_later(&mut self, connection: ConnectionId, direction: Direction) {
        let delay = self.network.delay();
        self.after(delay, Event::Pump { connection, direction });
    }

    /// Delivers the next message, unless the link is cut.
    pub(crate) fn pump(&mut self, id: ConnectionId, direction: Direction) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.broken {
            return;
        }
        let from = connection.sender(direction);
        let to = connection.receiver(direction);
        let due = match direction {
            Direction::Up => connection.up.queue.front().map(|(due, _)| *due),
            Direction::Down => connection.down.queue.front().map(|(due, _)| *due),
        };
        if let Some(due) = due.filter(|due| *due > self.now) {
            return self.after(due - self.now, Event::Pump { connection: id, direction });
        }
        let block = Fault::BlockedPort(Process::TaskManager(connection.place), connection.node);
        let is_blocked = !connection.is_forwarded && self.nemesis.has(&block);
        let since = match direction {
            Direction::Up => &mut connection.up.blocked_since,
            Direction::Down => &mut connection.down.blocked_since,
        };
        if is_blocked || !self.network.reaches(from, to) || !self.network.reaches(to, from) {
            if self.now - *since.get_or_insert(self.now) > USER_TIMEOUT {
                return self.break_connection(id, 0);
            }
            return self.after(100 * MILLISECOND, Event::Pump { connection: id, direction });
        }
        *since = None;
        let alive = match direction {
            Direction::Up => self.coordinators[connection.node].life.is(connection.node_boot),
            Direction::Down => self.places[connection.place].life.is(connection.place_boot),
        };
        if !alive {
            return self.break_connection(id, 0);
        }
        match direction {
            Direction::Up => {
                let message = connection.up.queue.pop_front();
                connection.up.pumping = !connection.up.queue.is_empty();
                if connection.up.pumping {
                    self.after(20, Event::Pump { connection: id, direction });
                }
                if let Some((_, message)) = message {
                    self.arrived_up(id, message);
                }
            }
            Direction::Down => {
                let message = connection.down.queue.pop_front();
                connection.down.pumping = !connection.down.queue.is_empty();
                if connection.down.pumping {
                    self.after(20, Event::Pump { connection: id, direction });
                }
                if let Some((_, message)) = message {
                    self.arrived_down(id, message);
                }
            }
        }
    }

    fn arrived_up(&mut self, id: ConnectionId, message: MessageToCoordinator) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let node = connection.node;
        let leads = self.coordinators[node].leads();
        match message {
            MessageToCoordinator::Hello(hello) => match leads {
                Some(epoch) => {
                    connection.accepted = true;
                    self.post(node, epoch, Actor::ResourceManager, ActorMessage::Open { connection: id, hello });
                }
                None => {
                    let leader = self.coordinators[node].replica.leader().filter(|leader| *leader != node);
                    self.send_down(id, MessageToTaskManager::Refused(leader));
                }
            },
            MessageToCoordinator::Message(message) => {
                let Some(epoch) = leads.filter(|_| connection.accepted) else { return };
                self.post(node, epoch, Actor::ResourceManager, ActorMessage::Inbound { connection: id, message });
            }
            MessageToCoordinator::Health(health) => {
                let Some(epoch) = leads.filter(|_| connection.accepted) else { return };
                self.post(node, epoch, Actor::ResourceManager, ActorMessage::Health { connection: id, health });
            }
            MessageToCoordinator::End => self.upstream_ended(id),
        }
    }

    fn upstream_ended(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let node = connection.node;
        if std::mem::take(&mut connection.accepted)
            && let Some(epoch) = self.coordinators[node].leads()
        {
            self.post_later(node, epoch, Actor::ResourceManager, ActorMessage::Closed(id));
        }
    }

    /// Breaks a connection and discards queued messages. Each side notices after `notice` plus a random delay.
    pub(crate) fn break_connection(&mut self, id: ConnectionId, notice: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if std::mem::replace(&mut connection.broken, true) {
            return;
        }
        connection.down.queue.clear();
        connection.up.queue.clear();
        self.commands_linger(id);
        for direction in [Direction::Up, Direction::Down] {
            let delay = notice + self.random.between(0, 200) * MILLISECOND;
            self.after(delay, Event::Gone { connection: id, direction });
        }
    }

    /// Redelivers some recent commands late, possibly after their leadership or addressee is gone.
    fn commands_linger(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let place = connection.place;
        let recent = std::mem::take(&mut connection.recent);
        for command in recent {
            if self.random.chance(300) {
                let delay = self.random.between(1, 8000) * MILLISECOND;
                self.after(delay, Event::Late { place, command: Box::new(command) });
            }
        }
    }

    /// Notifies one direction's receiver that the connection is closed.
    pub(crate) fn gone(&mut self, id: ConnectionId, direction: Direction) {
        let Some(connection) = self.connections.get(&id) else { return };
        let place = connection.place;
        let node = connection.node;
        match direction {
            Direction::Up => {
                if self.coordinators[node].life.is(connection.node_boot) {
                    self.upstream_ended(id);
                }
            }
            Direction::Down => {
                if !self.places[place].life.is(connection.place_boot) {
                    return;
                }
                match self.places[place].search.session {
                    Session::Opening { connection } if connection == id => self.miss(place),
                    Session::Serving { connection, .. } if connection == id => self.lost(place, id),
                    Session::Pausing | Session::Opening { .. } | Session::Serving { .. } => {}
                }
            }
        }
    }

    /// Breaks a dead process's connections. Its kernel notifies the peers, unless the whole machine is down (`dark`).
    pub(crate) fn drop_connections_of(&mut self, process: Process, dark: bool) {
        let of_process = |connection: &Connection| {
            !connection.broken
                && [Direction::Up, Direction::Down].map(|way| connection.receiver(way)).contains(&process)
        };
        let ids: Vec<ConnectionId> =
            self.connections.iter().filter(|(_, connection)| of_process(connection)).map(|(&id, _)| id).collect();
        for id in ids {
            if !dark {
                self.break_connection(id, 0);
            } else if let Some(connection) = self.connections.get_mut(&id) {
                // The peers must detect this by timeout.
                connection.broken = true;
                self.commands_linger(id);
            }
        }
    }

    /// Closes an ended leadership's sessions, so that task managers look for the new leader.
    pub(crate) fn close_sessions(&mut self, node: Node) {
        let open = |connection: &Connection| connection.node == node && connection.accepted && !connection.broken;
        let ids: Vec<ConnectionId> =
            self.connections.iter().filter(|(_, connection)| open(connection)).map(|(&id, _)| id).collect();
        for id in ids {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.accepted = false;
            }
            self.commands_linger(id);
            self.send_down(id, MessageToTaskManager::End);
        }
    }

    /// Removes connections that neither side uses.
    pub(crate) fn sweep_connections(&mut self) {
        let in_use = |id: ConnectionId, place: usize| match self.places[place].search.session {
            Session::Opening { connection } | Session::Serving { connection, .. } => connection == id,
            Session::Pausing => false,
        };
        let keep: Vec<ConnectionId> = self
            .connections
            .iter()
            .filter(|(id, connection)| in_use(**id, connection.place) || (connection.accepted && !connection.broken))
            .map(|(&id, _)| id)
            .collect();
        self.connections.retain(|id, _| keep.contains(id));
    }
}
