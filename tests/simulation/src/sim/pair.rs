//! Enumerates pairs of aimed faults, and the moments at which they hit.

use std::fmt;

use super::clock::{SECOND, Time};
use super::random::mix;
use super::strike::{ReshapeStep, Strike};

/// The first fault precedes a reshape, or follows one of its steps.
const FIRST_MOMENTS: u64 = ReshapeStep::OF_SUCCESS.len() as u64 + 1;

/// The longest time between the faults. The cluster has reacted to any sickness by then.
const GAP_MAX: Time = 9 * SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FaultPair {
    pub(crate) first: Strike,
    pub(crate) second: Strike,
    /// The source of all timing. Any 27 consecutive seeds cover all combinations of the two faults' moments.
    pub(crate) seed: u64,
}

impl FaultPair {
    /// Lists all ordered pairs. Each round gives each pair its next seed.
    pub fn all(round: u64) -> Vec<Self> {
        let strikes = Strike::all();
        let pairs = strikes.iter().flat_map(|first| strikes.iter().map(|second| (*first, *second)));
        pairs.zip(round..).map(|((first, second), seed)| Self { first, second, seed }).collect()
    }

    /// Returns `None` unless the text is a pair's name.
    pub fn parse(name: &str) -> Option<Self> {
        let (first, rest) = name.split_once('+')?;
        let (second, seed) = rest.split_once('@')?;
        let strike = |name: &str| Strike::all().into_iter().find(|strike| strike.to_string() == name);
        Some(Self { first: strike(first)?, second: strike(second)?, seed: seed.parse().ok()? })
    }

    /// Returns the step that the first fault follows; `None` if that fault precedes the reshape.
    pub(crate) fn step(self) -> Option<ReshapeStep> {
        ReshapeStep::OF_SUCCESS.get(usize::try_from(self.seed % FIRST_MOMENTS).expect("small")).copied()
    }

    /// Tells whether the second fault is due: at once, at the cluster's first reaction, or after a random time.
    pub(crate) fn is_second_due(self, gap: Time, has_reacted: bool) -> bool {
        match self.seed / FIRST_MOMENTS % 3 {
            0 => true,
            1 => has_reacted || gap >= GAP_MAX,
            _ => gap >= mix(self.seed) % GAP_MAX,
        }
    }
}

impl fmt::Display for FaultPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}@{}", self.first, self.second, self.seed)
    }
}
