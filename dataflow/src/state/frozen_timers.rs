//! The timers of one subtask at one moment, by key group.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use tidemill_model::key::Key;
use tidemill_model::key_group::KeyGroup;

use super::frozen::{KeyedStateSnapshot, encode_entries};
use crate::engine::snapshot::ValueEncoding;
use crate::engine::timers::{RegisteredTimer, TimerQueue};
use crate::record;

/// Keys with the times of their timers, shared with the queue until it changes them.
///
/// The queue is ordered by time, so the snapshot writer sorts the timers by key group. Windows set at most two timers
/// per key and store none, because their state determines them.
pub(crate) struct TimersSnapshot<K> {
    range: Range<u32>,
    max_parallelism: u32,
    version: u64,
    runs: Vec<Arc<VecDeque<RegisteredTimer<K>>>>,
    /// For each key group, the run and position of each timer.
    by_group: OnceCell<Vec<Vec<(usize, usize)>>>,
}

impl<K: Key> TimersSnapshot<K> {
    /// Freezes a queue's timers. `version` must be unique among the queue's snapshots.
    pub(crate) fn new(queue: &mut TimerQueue<K>, version: u64, range: Range<u32>, max_parallelism: u32) -> Self {
        Self { range, max_parallelism, version, runs: queue.share(), by_group: OnceCell::new() }
    }

    fn by_group(&self) -> &[Vec<(usize, usize)>] {
        self.by_group.get_or_init(|| {
            let mut groups: Vec<Vec<(usize, usize)>> = self.range.clone().map(|_| Vec::new()).collect();
            for (run, timers) in self.runs.iter().enumerate() {
                for (place, timer) in timers.iter().enumerate() {
                    let group = KeyGroup::of(timer.hash, self.max_parallelism).0.checked_sub(self.range.start);
                    if let Some(group) = group.and_then(|index| groups.get_mut(usize::try_from(index).ok()?)) {
                        group.push((run, place));
                    }
                }
            }
            groups
        })
    }
}

impl<K: Key> KeyedStateSnapshot for TimersSnapshot<K> {
    fn groups(&self) -> Vec<(KeyGroup, u64)> {
        self.range.clone().map(|group| (KeyGroup(group), self.version)).collect()
    }

    fn encode(&self, index: usize, form: ValueEncoding, section: &mut Vec<u8>) -> Result<u64, record::Error> {
        let timers = self.by_group()[index].iter().map(|&(run, place)| &self.runs[run][place]);
        encode_entries(timers.map(|timer| (&timer.key, &timer.time)), form, section)
    }
}
