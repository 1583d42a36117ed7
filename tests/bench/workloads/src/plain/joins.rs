//! Hand-written joins. Like an engine, they retain a record after a match, since it may have further partners.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::{Operator, ThreadOutput};
use crate::events::{self, JOIN_WINDOW_MS};

/// Key, value, time, and whether the event is on the right.
pub(super) type SidedEvent = (u64, u64, u64, bool);

#[inline]
pub(super) fn sided(number: u64) -> SidedEvent {
    let (key, value) = events::paired(number);
    (key, value, events::time(number), number % 2 == 1)
}

/// The left and right records of each key.
type Sides<T> = HashMap<u64, [SmallVec<[T; 1]>; 2]>;

#[derive(Clone)]
pub(super) struct IntervalJoin {
    within: u64,
    /// Times and values.
    waiting: Sides<(u64, u64)>,
    swept_at: u64,
}

impl IntervalJoin {
    pub(super) fn new(within: u64) -> Self {
        Self { within, waiting: Sides::new(), swept_at: 0 }
    }
}

impl Operator for IntervalJoin {
    type Event = SidedEvent;

    fn add(&mut self, _epoch: u64, events: impl Iterator<Item = SidedEvent>, results: &mut ThreadOutput) {
        for (key, value, time, is_right) in events {
            let sides = self.waiting.entry(key).or_default();
            for (other_time, other) in &sides[usize::from(!is_right)] {
                if time.abs_diff(*other_time) <= self.within {
                    results.digest.add([key, 1, value + other]);
                }
            }
            sides[usize::from(is_right)].push((time, value));
        }
    }

    fn advance(&mut self, time: u64, _results: &mut ThreadOutput) {
        if time - self.swept_at > self.within {
            self.swept_at = time;
            self.waiting.retain(|_, sides| {
                sides.iter_mut().for_each(|side| side.retain(|record| record.0 + self.within >= time));
                sides.iter().any(|side| !side.is_empty())
            });
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct WindowJoin {
    /// Values, by the end of their window.
    windows: BTreeMap<u64, Sides<u64>>,
    /// An emptied window, whose memory the next one reuses.
    spare: Sides<u64>,
}

impl Operator for WindowJoin {
    type Event = SidedEvent;

    fn add(&mut self, epoch: u64, events: impl Iterator<Item = SidedEvent>, _results: &mut ThreadOutput) {
        let end = (epoch + 1).next_multiple_of(JOIN_WINDOW_MS);
        let window = self.windows.entry(end).or_insert_with(|| std::mem::take(&mut self.spare));
        for (key, value, _, is_right) in events {
            window.entry(key).or_default()[usize::from(is_right)].push(value);
        }
    }

    fn advance(&mut self, time: u64, results: &mut ThreadOutput) {
        while let Some(first) = self.windows.first_entry().filter(|first| *first.key() <= time) {
            self.spare = first.remove();
            for (key, [lefts, rights]) in self.spare.drain() {
                for left in lefts {
                    rights.iter().for_each(|right| results.digest.add([key, 1, left + right]));
                }
            }
        }
    }
}
