//! Hand-written tumbling and sliding windows: a map for each pane.

use std::collections::BTreeMap;
use std::hash::Hash;

use hashbrown::HashMap;
use tidemill::Data;

use super::{Operator, ThreadOutput};
use crate::digest::text_field;
use crate::events::{TOP, WINDOW_MS};

/// The count and sum of each key.
type Sums<K> = HashMap<K, (u64, u64)>;

/// Drains the window with this end into the results.
type Emit<K> = fn(u64, &mut Sums<K>, &mut ThreadOutput);

#[derive(Clone)]
pub(super) struct WindowSums<K> {
    slide: u64,
    /// Panes by their start.
    panes: BTreeMap<u64, Sums<K>>,
    next_end: u64,
    /// An emptied pane, whose memory the next one reuses.
    spare: Sums<K>,
    merged: Sums<K>,
    emit: Emit<K>,
}

impl<K> WindowSums<K> {
    pub(super) fn new(slide: u64, emit: Emit<K>) -> Self {
        Self { slide, panes: BTreeMap::new(), next_end: slide, spare: Sums::new(), merged: Sums::new(), emit }
    }
}

impl<K: Data + Eq + Hash> Operator for WindowSums<K> {
    type Event = (K, u64);

    fn add(&mut self, epoch: u64, events: impl Iterator<Item = (K, u64)>, _results: &mut ThreadOutput) {
        let pane = self.panes.entry(epoch - epoch % self.slide).or_insert_with(|| std::mem::take(&mut self.spare));
        for (key, value) in events {
            let (count, sum) = pane.entry(key).or_default();
            *count += 1;
            *sum += value;
        }
    }

    fn advance(&mut self, time: u64, results: &mut ThreadOutput) {
        while self.next_end <= time && !self.panes.is_empty() {
            let end = self.next_end;
            let overlaps = self.slide < WINDOW_MS;
            if overlaps {
                for (key, part) in self.panes.range(..end).flat_map(|(_, pane)| pane) {
                    let (count, sum) = self.merged.entry(key.clone()).or_default();
                    *count += part.0;
                    *sum += part.1;
                }
                (self.emit)(end, &mut self.merged, results);
            }
            if let Some(mut first) = end.checked_sub(WINDOW_MS).and_then(|start| self.panes.remove(&start)) {
                if !overlaps {
                    (self.emit)(end, &mut first, results);
                }
                first.clear();
                self.spare = first;
            }
            self.next_end += self.slide;
        }
    }
}

pub(super) fn emit_numbered(_end: u64, window: &mut Sums<u64>, results: &mut ThreadOutput) {
    window.drain().for_each(|(key, (count, sum))| results.digest.add([key, count, sum]));
}

pub(super) fn emit_named(_end: u64, window: &mut Sums<String>, results: &mut ThreadOutput) {
    window.drain().for_each(|(key, (count, sum))| results.digest.add([text_field(&key), count, sum]));
}

pub(super) fn emit_best(end: u64, window: &mut Sums<u64>, results: &mut ThreadOutput) {
    let mut ranked: Vec<[u64; 3]> = window.drain().map(|(key, (_, sum))| [end, sum, key]).collect();
    if ranked.len() > TOP {
        ranked.select_nth_unstable_by(TOP, |one, other| other.cmp(one));
        ranked.truncate(TOP);
    }
    results.ranked.extend(ranked);
}
