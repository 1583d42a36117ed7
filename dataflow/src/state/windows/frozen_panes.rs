//! Snapshots of panes, encoded in the general per-key window form.

use std::cell::OnceCell;

use tidemill_model::key::{Key, KeyHash};
use tidemill_model::key_group::KeyGroup;

use crate::engine::few::SmallDeque;
use crate::engine::snapshot::ValueEncoding;
use crate::engine::window::{KeyWindows, PaneLayout};
use crate::record::{self, Data};
use crate::state::heap::table::Table;
use crate::state::snapshot::changes::{EncodedChanges, PaneProgress, distinct};
use crate::state::snapshot::frozen::{TableSnapshot, encode_converted, entries_of};
use crate::state::{EncodedKeyGroup, KeyedStateSnapshot, KeyedTable, OriginalEntries};

/// The panes of one subtask's windows at one moment.
pub(super) struct PanesSnapshot<K, A> {
    layout: PaneLayout,
    /// The watermark at the time of the snapshot.
    passed: i64,
    first: u32,
    max_parallelism: u32,
    /// Version of each key group.
    versions: Vec<u64>,
    /// Each pane's start and tables. Small panes store all keys in one table.
    panes: Vec<(i64, TableSnapshot<K, A>)>,
    /// Sorted index of the small panes' keys: key group, pane index, hash.
    few: OnceCell<Vec<(u32, usize, KeyHash)>>,
    /// The checkpoint whose changes the snapshot holds. `None`: it holds all keys.
    since: Option<u64>,
    /// For each key group, the changed hashes of all panes.
    changed: OnceCell<Vec<Vec<KeyHash>>>,
}

impl<K, A> PanesSnapshot<K, A> {
    pub(super) fn new(
        (layout, passed): (PaneLayout, i64),
        (first, max_parallelism): (u32, u32),
        versions: Vec<u64>,
        panes: Vec<(i64, TableSnapshot<K, A>)>,
        since: Option<u64>,
    ) -> Self {
        Self {
            layout,
            passed,
            first,
            max_parallelism,
            versions,
            panes,
            few: OnceCell::new(),
            since,
            changed: OnceCell::new(),
        }
    }

    fn has_few(&self, pane: &TableSnapshot<K, A>) -> bool {
        pane.count() < self.versions.len()
    }

    /// Returns a key group's keys in small panes, ordered by pane index.
    fn few_of(&self, group: u32) -> &[(u32, usize, KeyHash)] {
        let few = self.few.get_or_init(|| {
            let panes = self.panes.iter().enumerate().filter(|(_, (_, table))| self.has_few(table));
            let keys = panes.flat_map(|(place, (_, table))| {
                let group = |hash| KeyGroup::of(hash, self.max_parallelism).0;
                table.group(0).1.iter().map(move |(hash, ..)| (group(hash), place, hash))
            });
            let mut few: Vec<_> = keys.collect();
            few.sort_unstable();
            few.dedup();
            few
        });
        let begin = few.partition_point(|(of, ..)| *of < group);
        let end = few.partition_point(|(of, ..)| *of <= group);
        &few[begin..end]
    }
}

impl<K: Key, A: Data> PanesSnapshot<K, A> {
    fn changed(&self) -> &[Vec<KeyHash>] {
        self.changed.get_or_init(|| {
            let mut groups = vec![Vec::new(); self.versions.len()];
            for (_, pane) in &self.panes {
                for hash in (0..pane.count()).flat_map(|index| pane.changed(index)) {
                    groups[(KeyGroup::of(hash, self.max_parallelism).0 - self.first) as usize].push(hash);
                }
            }
            groups.into_iter().map(distinct).collect()
        })
    }

    /// Returns the keys with this hash, each with its contents in all panes.
    fn of_hash(&self, hash: KeyHash) -> impl Iterator<Item = (&K, KeyWindows<A>)> {
        let mut keys: Vec<(&K, Vec<(i64, A)>)> = Vec::new();
        for (start, pane) in &self.panes {
            for (key, held) in pane.table(hash).of_hash(hash) {
                match keys.iter_mut().find(|(other, _)| *other == key) {
                    Some((_, panes)) => panes.push((*start, held.clone())),
                    None => keys.push((key, vec![(*start, held.clone())])),
                }
            }
        }
        keys.into_iter().map(|(key, panes)| (key, KeyWindows::of_panes(&self.layout, panes, self.passed)))
    }

    /// Returns the keys of a group, each with its contents in all panes.
    fn by_key(&self, index: usize) -> impl Iterator<Item = (&K, KeyWindows<A>)> {
        let group = self.first + u32::try_from(index).unwrap_or(u32::MAX);
        let slots = self.panes.iter().filter(|(_, table)| !self.has_few(table));
        let slots = slots.map(|(_, table)| table.group(index).1.slot_count()).max().unwrap_or(1);
        let mut by_key: Table<&K, SmallDeque<(i64, &A)>> = Table::with_room(slots);
        let mut add = |hash: KeyHash, key, start: i64, held| match by_key.get_mut(hash, |other| *other == key) {
            Some(panes) => panes.insert(panes.len(), (start, held)),
            None => {
                by_key.add(hash, key, SmallDeque::One((start, held)));
            }
        };
        let few = self.few_of(group);
        for (place, (start, table)) in self.panes.iter().enumerate() {
            if self.has_few(table) {
                for (_, _, hash) in few.iter().filter(|(_, of, _)| *of == place) {
                    table.group(0).1.of_hash(*hash).for_each(|(key, held)| add(*hash, key, *start, held));
                }
            } else {
                table.group(index).1.iter().for_each(|(hash, key, held)| add(hash, key, *start, held));
            }
        }
        by_key.into_entries().map(|(_, key, panes)| {
            let mut copies = Vec::with_capacity(panes.len());
            copies.extend(panes.iter_from(0).map(|&(start, held)| (start, held.clone())));
            (key, KeyWindows::of_panes(&self.layout, copies, self.passed))
        })
    }

    fn encode_changes(&self, index: usize, form: ValueEncoding, section: &mut Vec<u8>) -> Result<u64, record::Error> {
        let hashes = &self.changed()[index];
        EncodedChanges::begin_hashes(hashes, Some(PaneProgress { layout: self.layout, passed: self.passed }), section)?;
        // The progress counts as a change, because a group without changed keys needs it too.
        Ok(1 + encode_converted(&mut hashes.iter().flat_map(|hash| self.of_hash(*hash)), form, section)?)
    }
}

/// Restores a section of windows into an empty key group. Unchanged keys follow the progress of the newest layer.
pub(crate) fn restore_windows<K: Key, A: Data>(
    table: &mut KeyedTable<K, KeyWindows<A>>,
    section: &EncodedKeyGroup,
) -> Result<(), record::Error> {
    let mut entries = entries_of::<K, KeyWindows<A>>(section)?;
    if let Some(PaneProgress { layout, passed }) = section.pane_progress() {
        entries.retain_mut(|(_, _, windows)| {
            windows.skip_panes_to(&layout, passed);
            !windows.is_empty()
        });
    }
    table.take_in(entries);
    Ok(())
}

impl<K: Key, A: Data> KeyedStateSnapshot for PanesSnapshot<K, A> {
    fn release(&mut self, index: usize) {
        // A small pane has one table for all groups.
        let large = self.panes.iter_mut().filter(|(_, pane)| pane.count() == self.versions.len());
        large.for_each(|(_, pane)| pane.release_table(index));
    }

    fn changes_since(&self) -> Option<u64> {
        self.since
    }

    fn groups(&self) -> Vec<(KeyGroup, u64)> {
        (self.first..).map(KeyGroup).zip(self.versions.iter().copied()).collect()
    }

    fn encode(&self, index: usize, form: ValueEncoding, section: &mut Vec<u8>) -> Result<u64, record::Error> {
        if self.since.is_some() {
            return self.encode_changes(index, form, section);
        }
        if let [(start, pane)] = &self.panes[..]
            && !self.has_few(pane)
        {
            // A tumbling window mostly has a single pane, whose keys need no regrouping.
            let windows = |held: &A| KeyWindows::of_panes(&self.layout, vec![(*start, held.clone())], self.passed);
            let mut entries = pane.group(index).1.iter().map(|(_, key, held)| (key, windows(held)));
            return encode_converted(&mut entries, form, section);
        }
        encode_converted(&mut self.by_key(index), form, section)
    }

    fn originals(&self, index: usize) -> Option<OriginalEntries> {
        let mut entries = Vec::new();
        for (key, windows) in self.by_key(index) {
            entries.push((key.clone(), windows));
        }
        Some(OriginalEntries::new(entries))
    }
}
