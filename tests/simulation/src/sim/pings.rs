//! The coordinators' pings to the task managers' data ports, and what each coordinator remembers of them.
//!
//! Models `coordinator/src/runtime/server/{ping_client,roster}.rs` and `taskmanager/src/runtime/pings.rs`. The
//! followers learn the leader's task managers without delay, and each ping finds an open connection.

use tidemill_coordinator::engine::leader::{PingOutcome, ResourceManagerEvent};
use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::LeaderEpoch;

use super::clock::{SECOND, Time};
use super::event::{Actor, ActorMessage, Event, Ping};
use super::network::Process;
use super::raft::Node;
use super::roster::RosterEntry;
use super::world::World;

const PING_TIMEOUT: Time = 2 * SECOND;

/// Time for which an unlisted task manager is remembered.
const UNLISTED_MAX: Time = 10 * SECOND;

impl World {
    /// Sends a ping. A follower uses the default epoch.
    pub(super) fn ping(&mut self, node: Node, epoch: LeaderEpoch, to: &TaskManagerLocation) {
        let Some(place) = self.places.iter().position(|place| place.address == to.data_address) else { return };
        let coordinator = &mut self.coordinators[node];
        let number = coordinator.roster.open_ping();
        let ping = Ping { number, node, boot: coordinator.life.boot, epoch, task_manager: to.id, place };
        let delay =
            self.network.delay() + self.nemesis.latency(Process::Coordinator(node), Process::TaskManager(place));
        self.after(delay, Event::PingArrives(ping));
        self.after(PING_TIMEOUT, Event::PingEnds(ping, PingOutcome::Silent));
    }

    pub(super) fn ping_arrives(&mut self, ping: Ping) {
        if !self.answers(Process::Coordinator(ping.node), Process::TaskManager(ping.place)) {
            return;
        }
        let machine = &self.places[ping.place];
        let outcome = if !machine.life.up || self.plan.has_firewall {
            PingOutcome::Refused
        } else if machine.id == ping.task_manager {
            self.leader_announced(ping.place, ping.node, ping.epoch);
            PingOutcome::Answered
        } else {
            PingOutcome::Denied
        };
        let delay = self.network.delay()
            + self.nemesis.latency(Process::TaskManager(ping.place), Process::Coordinator(ping.node));
        self.after(delay, Event::PingEnds(ping, outcome));
    }

    pub(super) fn ping_ends(&mut self, ping: Ping, outcome: PingOutcome) {
        let Ping { number, node, boot, epoch, task_manager, .. } = ping;
        let coordinator = &mut self.coordinators[node];
        if !coordinator.life.is(boot) || !coordinator.roster.close_ping(number) {
            return;
        }
        if let Some(entry) = coordinator.roster.task_managers.get_mut(&task_manager) {
            entry.is_reached |= outcome == PingOutcome::Answered;
        }
        let event = ResourceManagerEvent::Pinged { task_manager, outcome };
        self.post(node, epoch, Actor::ResourceManager, ActorMessage::Resources(event));
    }

    /// Has a leader and its `followers` note its task managers, and ping those that have not answered them yet.
    pub(super) fn share_roster(&mut self, leader: Node, followers: impl Iterator<Item = Node>) {
        let coordinator = &mut self.coordinators[leader];
        let now = coordinator.life.clock.instant(self.now);
        let Some(leadership) = coordinator.leads().and_then(|epoch| coordinator.leadership(epoch)) else { return };
        let listed = leadership.resource_manager.observe(now);
        for node in followers.chain([leader]) {
            for location in listed.iter().map(|observed| &observed.location) {
                let new = RosterEntry { location: location.clone(), listed: self.now, is_reached: false };
                let entry = self.coordinators[node].roster.task_managers.entry(location.id).or_insert(new);
                entry.listed = self.now;
                if !entry.is_reached {
                    self.ping(node, LeaderEpoch::default(), location);
                }
            }
            self.coordinators[node].roster.task_managers.retain(|_, entry| self.now - entry.listed < UNLISTED_MAX);
        }
    }
}
