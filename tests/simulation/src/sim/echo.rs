//! Replays proposals after their leadership has ended.
//!
//! Slow disks and paused processes delay only a few proposals of each kind this long in thousands of seeds. This module
//! therefore injects old commands directly into a later leader's log. The state machine must refuse them.

use std::collections::BTreeMap;
use std::rc::Rc;

use tidemill_coordinator::engine::replicated::{Command, CommandBody};
use tidemill_model::id::LeaderEpoch;

use super::clock::MILLISECOND;
use super::event::Event;
use super::raft::{Node, ProposalId};
use super::random::SplitMix64;
use super::world::World;

/// The most old proposals that a new leadership receives.
const DRAWS: usize = 4;

/// Probability per mille that a draw yields an old proposal.
const CHANCE: u64 = 800;

/// Past proposals available for replay.
#[derive(Debug)]
pub(crate) struct ProposalReplayBuffer {
    random: SplitMix64,
    /// The latest command of each kind.
    proposed: BTreeMap<&'static str, Rc<Command>>,
}

impl ProposalReplayBuffer {
    pub(crate) fn new(random: SplitMix64) -> Self {
        Self { random, proposed: BTreeMap::new() }
    }

    pub(crate) fn remember(&mut self, command: &Rc<Command>) {
        let name = command.body.name();
        // The newest `LeaderStarted` is the present leader's own.
        if !matches!(command.body, CommandBody::LeaderStarted { .. }) || !self.proposed.contains_key(name) {
            self.proposed.insert(name, Rc::clone(command));
        }
    }

    /// Removes and returns a random command of an earlier epoch, with probability [`CHANCE`].
    fn draw(&mut self, term: u64, epoch: LeaderEpoch) -> Option<Rc<Command>> {
        if !self.random.chance(CHANCE) {
            return None;
        }
        let is_own_start =
            |body: &CommandBody| matches!(body, CommandBody::LeaderStarted { term: its, .. } if *its >= term);
        let earlier = self.proposed.iter().filter(|(_, command)| command.epoch < epoch && !is_own_start(&command.body));
        let names: Vec<&'static str> = earlier.map(|(name, _)| *name).collect();
        self.proposed.remove(self.random.pick(&names)?)
    }
}

impl World {
    /// May append earlier leaderships' commands to a new leader's log.
    pub(crate) fn echo(&mut self, node: Node, term: u64, epoch: LeaderEpoch) {
        if !self.nemesis.active {
            return;
        }
        for _ in 0..DRAWS {
            let Some(command) = self.echo.draw(term, epoch) else { continue };
            self.last_proposal += 1;
            let proposal = ProposalId(self.last_proposal);
            let delay = self.echo.random.between(0, 300) * MILLISECOND;
            let boot = self.coordinators[node].life.boot;
            self.after(delay, Event::Append { node, boot, proposal, command });
        }
    }
}
