//! The simulated network: reachability, latency, loss and duplication.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::clock::{MILLISECOND, Time};
use super::raft::Node;
use super::random::SplitMix64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Process {
    Coordinator(Node),
    /// Any incarnation of the task manager at this place.
    TaskManager(usize),
    Client(usize),
}

/// Lists both directions of each link between the two groups, once.
pub(crate) fn links(these: &[Process], those: &[Process]) -> Vec<(Process, Process)> {
    let all = these.iter().flat_map(|one| those.iter().flat_map(move |other| [(*one, *other), (*other, *one)]));
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

#[derive(Debug)]
pub(crate) struct Network {
    /// Number of active faults that cut each direction.
    cuts: BTreeMap<(Process, Process), u32>,
    /// Enables [`LOSS`] and [`DUPLICATION`], both per mille, and more frequent long delays.
    pub(crate) lossy: bool,
    random: SplitMix64,
}

const LOSS: u64 = 80;
const DUPLICATION: u64 = 50;

impl Network {
    pub(crate) fn new(random: SplitMix64) -> Self {
        Self { cuts: BTreeMap::new(), lossy: false, random }
    }

    pub(crate) fn cut(&mut self, from: Process, to: Process) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    pub(crate) fn join(&mut self, from: Process, to: Process) {
        if let Some(count) = self.cuts.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                self.cuts.remove(&(from, to));
            }
        }
    }

    pub(crate) fn reaches(&self, from: Process, to: Process) -> bool {
        !self.cuts.contains_key(&(from, to))
    }

    /// Draws one message's latency.
    pub(crate) fn delay(&mut self) -> Time {
        if self.random.chance(if self.lossy { 250 } else { 20 }) {
            self.random.between(5 * MILLISECOND, 120 * MILLISECOND)
        } else {
            self.random.between(150, 1500)
        }
    }

    /// Returns the delays of a datagram's zero, one or two copies.
    pub(crate) fn datagram(&mut self, from: Process, to: Process) -> Vec<Time> {
        if !self.reaches(from, to) || (self.lossy && self.random.chance(LOSS)) {
            return Vec::new();
        }
        let mut copies = vec![self.delay()];
        if self.random.chance(if self.lossy { DUPLICATION } else { 3 }) {
            copies.push(self.delay());
        }
        copies
    }
}

/// One direction of a stream. It preserves order and loses messages only when the stream breaks.
#[derive(Debug)]
pub(crate) struct Pipe<T> {
    /// The messages, each with its earliest time of arrival.
    pub(crate) queue: VecDeque<(Time, T)>,
    /// Whether a delivery event is scheduled.
    pub(crate) pumping: bool,
    /// The time when delivery stalled; `None` while the link works.
    pub(crate) blocked_since: Option<Time>,
}

impl<T> Default for Pipe<T> {
    fn default() -> Self {
        Self { queue: VecDeque::new(), pumping: false, blocked_since: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// To the coordinator.
    Up,
    /// To the task manager.
    Down,
}
