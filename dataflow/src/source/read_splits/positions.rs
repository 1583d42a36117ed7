//! The positions of a subtask's open splits, for each checkpoint that may still complete.

use std::collections::VecDeque;

/// Most barriers whose positions are retained while no checkpoint completes.
const BARRIERS_MAX: usize = 16;

/// Invariant: the checkpoints' ids ascend, as their barriers do.
pub(super) struct BarrierPositions<S>(VecDeque<(u64, CheckpointPositions<S>)>);

pub(super) struct CheckpointPositions<S> {
    /// Each split's number and its place in `positions`, in the order of the numbers.
    places: Vec<(u64, usize)>,
    positions: Vec<S>,
}

impl<S> BarrierPositions<S> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Notes the positions of the splits with these numbers.
    pub(super) fn add(&mut self, checkpoint: u64, numbers: &[u64], positions: Vec<S>) {
        if self.0.len() == BARRIERS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((checkpoint, CheckpointPositions { places: places_of(numbers), positions }));
    }

    /// Returns a completed checkpoint's positions, and discards those of earlier ones.
    pub(super) fn complete(&mut self, checkpoint: u64) -> Option<CheckpointPositions<S>> {
        let mut completed = None;
        while self.0.front().is_some_and(|(id, _)| *id <= checkpoint) {
            completed = self.0.pop_front().filter(|(id, _)| *id == checkpoint);
        }
        Some(completed?.1)
    }
}

impl<S> CheckpointPositions<S> {
    pub(super) fn of(&self, number: u64) -> Option<&S> {
        Some(&self.positions[place_of(&self.places, number)?])
    }
}

fn places_of(numbers: &[u64]) -> Vec<(u64, usize)> {
    let mut places: Vec<(u64, usize)> = numbers.iter().copied().zip(0..).collect();
    places.sort_unstable();
    places
}

fn place_of(places: &[(u64, usize)], number: u64) -> Option<usize> {
    Some(places[places.binary_search_by_key(&number, |(other, _)| *other).ok()?].1)
}
