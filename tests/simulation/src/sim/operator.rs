//! A simulated operator who randomly starts and stops draining task managers.
//!
//! Models `Client.SetDraining` and its caller. After the faults end, at most one task manager keeps draining, and only
//! if the others can hold all unbounded jobs.

use tidemill_coordinator::engine::replicated::CommandBody;
use tidemill_model::id::TaskManagerId;

use super::clock::{MILLISECOND, SECOND, Time};
use super::coordinator::Proposer;
use super::event::Event;
use super::random::SplitMix64;
use super::world::World;

/// Retry interval for ending drains after the faults.
const AGAIN: Time = 500 * MILLISECOND;

#[derive(Debug)]
pub(crate) struct SimulatedAdmin {
    random: SplitMix64,
}

impl SimulatedAdmin {
    pub(crate) fn new(random: SplitMix64) -> Self {
        Self { random }
    }
}

impl World {
    /// Enables the operator in some random runs.
    pub(crate) fn start_operator(&mut self) {
        if self.operator.random.chance(600) && self.plan.scenario.is_none() {
            let first = self.operator.random.between(2, 8) * SECOND;
            self.after(first, Event::Operator);
        }
    }

    pub(crate) fn operate(&mut self) {
        if !self.nemesis.active {
            for id in self.drained_too_much() {
                self.drain(id, false);
            }
            return self.after(AGAIN, Event::Operator);
        }
        let random = &mut self.operator.random;
        let place = random.index(self.places.len());
        let id = self.places[place].id;
        let draining = !self.watch.truth().draining.contains_key(&id) || random.chance(100);
        let pause = self.operator.random.between(300, 4000) * MILLISECOND;
        self.watch.fault(self.now, &format!("tm-{place}: draining={draining}"));
        self.drain(id, draining);
        self.after(pause, Event::Operator);
    }

    fn drain(&mut self, task_manager: TaskManagerId, draining: bool) {
        self.propose_as_operator(CommandBody::SetDraining { task_manager, draining });
    }

    /// Sends the request to the leader, or drops it if there is none.
    pub(super) fn propose_as_operator(&mut self, body: CommandBody) {
        let leads = self.coordinators.iter().enumerate().find_map(|(node, coordinator)| {
            let epoch = coordinator.leads().filter(|_| coordinator.life.up && !coordinator.life.paused)?;
            Some((node, epoch))
        });
        if let Some((node, epoch)) = leads {
            self.propose(node, epoch, body, Proposer::Operator { epoch });
        }
    }

    /// Returns the current task managers that must stop draining, or jobs would wait forever.
    fn drained_too_much(&self) -> Vec<TaskManagerId> {
        let draining = |id: &TaskManagerId| self.watch.truth().draining.contains_key(id);
        let drained: Vec<TaskManagerId> = self.places.iter().map(|place| place.id).filter(draining).collect();
        let keep = usize::from(self.plan.can_spare_one());
        drained.into_iter().skip(keep).collect()
    }
}
