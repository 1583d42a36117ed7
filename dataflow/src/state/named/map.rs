//! Per-key maps on any backend, and a wrapper that adds a time to live.
//!
//! Maps are filled entry by entry, because collecting a `BTreeMap` compiles a sort for each type.

use std::collections::BTreeMap;

use tidemill_model::key::{Key, KeyHash};

use super::any_state::{AnyState, StateTableFactory};
use super::paged_map::PagedMaps;
use super::state_table::MapTable;
use super::time_to_live::{ExpiryChecker, TimestampedValue, UntimedEntries, WithoutTimes, refuse_times};
use crate::engine::state_shape::StoredTimeToLive;
use crate::record::{self, Data};
use crate::state::keyed_table::HAS_STORE;
use crate::state::snapshot::frozen::entries_of;
use crate::state::{EncodedKeyGroup, KeyedStateSnapshot};

/// The maps of one state.
///
/// The constructor chooses the functions, so that a job compiles the code for a time to live only if it can have one.
pub(crate) struct MapStateEntries<K, U, V> {
    pub(crate) maps: Box<dyn MapTable<K, U, V>>,
    open: OpenMaps<K, U, V>,
    without_times: WithoutTimes<K, BTreeMap<U, V>>,
}

type OpenMaps<K, U, V> = fn(&StateTableFactory<'_>, Option<ExpiryChecker>) -> Box<dyn MapTable<K, U, V>>;

impl<K: Key, U: Ord + Data, V: Data> MapStateEntries<K, U, V> {
    pub(crate) fn new(tables: &StateTableFactory<'_>, expiry: Option<ExpiryChecker>) -> Self {
        Self { maps: open_any(tables, expiry), open: open_any, without_times }
    }

    /// Opens a state that has no time to live, and refuses to restore entries that had one.
    pub(crate) fn never_timed(tables: &StateTableFactory<'_>) -> Self {
        Self { maps: open(tables), open: |tables, _| open(tables), without_times: refuse_times }
    }
}

fn open_any<K: Key, U: Ord + Data, V: Data>(
    tables: &StateTableFactory<'_>,
    expiry: Option<ExpiryChecker>,
) -> Box<dyn MapTable<K, U, V>> {
    match expiry {
        None => open(tables),
        Some(expiry) => Box::new(TtlMap { entries: open(tables), expiry }),
    }
}

fn open<K: Key, U: Ord + Data, V: Data>(tables: &StateTableFactory<'_>) -> Box<dyn MapTable<K, U, V>> {
    let whole = tables.open::<K, BTreeMap<U, V>>();
    if HAS_STORE && whole.is_on_disk() {
        Box::new(PagedMaps { whole, pages: tables.open_pages() })
    } else {
        Box::new(whole)
    }
}

fn without_times<K: Key, U: Ord + Data, V: Data>(
    section: &EncodedKeyGroup,
    was: StoredTimeToLive,
) -> UntimedEntries<K, BTreeMap<U, V>> {
    let mut maps = Vec::new();
    for (hash, key, timed) in entries_of::<K, BTreeMap<U, TimestampedValue<V>>>(section)? {
        let mut left = BTreeMap::new();
        for (entry, timed) in timed {
            if let Some(value) = timed.for_ever(was) {
                left.insert(entry, value);
            }
        }
        if !left.is_empty() {
            maps.push((hash, key, left));
        }
    }
    Ok(maps)
}

impl<K: Key, U: Ord + Data, V: Data> AnyState<K> for MapStateEntries<K, U, V> {
    fn prepare(&mut self, keys: &[(KeyHash, K)]) {
        self.maps.prepare(keys);
    }

    fn sweep(&mut self, budget: usize) {
        self.maps.sweep(budget);
    }

    fn settle(&mut self) {
        self.maps.settle();
    }

    fn slot_count(&self) -> usize {
        self.maps.slot_count()
    }

    fn estimate_bytes(&self) -> usize {
        self.maps.estimate_bytes()
    }

    fn reopen(&mut self, tables: &StateTableFactory<'_>, expiry: Option<ExpiryChecker>) {
        self.maps = (self.open)(tables, expiry);
    }

    fn freeze(&mut self) -> Box<dyn KeyedStateSnapshot> {
        self.maps.freeze()
    }

    fn restore(&mut self, section: &EncodedKeyGroup, was: Option<StoredTimeToLive>) -> Result<(), record::Error> {
        match (self.maps.is_timed(), was) {
            (false, None) | (true, Some(_)) => return self.maps.restore(section),
            (true, None) => self.maps.take_in(entries_of(section)?),
            (false, Some(was)) => self.maps.take_in((self.without_times)(section, was)?),
        }
        Ok(())
    }
}

/// A map state with expiring entries, each stored with its time.
struct TtlMap<K, U, V> {
    entries: Box<dyn MapTable<K, U, TimestampedValue<V>>>,
    expiry: ExpiryChecker,
}

impl<K: Key, U: Ord + Data, V: Data> MapTable<K, U, V> for TtlMap<K, U, V> {
    fn prepare(&mut self, keys: &[(KeyHash, K)]) {
        self.entries.prepare(keys);
    }

    fn get(&mut self, hash: KeyHash, key: &K, entry: &U) -> Option<&V> {
        if self.expiry.reads_count() {
            return self.get_mut(hash, key, entry).map(|value| &*value);
        }
        let now = self.expiry.now();
        if self.expiry.is_over(self.entries.get(hash, key, entry)?.time, now) {
            self.entries.remove(hash, key, entry);
        }
        self.entries.get(hash, key, entry).map(|timed| &timed.value)
    }

    fn get_mut(&mut self, hash: KeyHash, key: &K, entry: &U) -> Option<&mut V> {
        let now = self.expiry.now();
        if self.expiry.is_over(self.entries.get(hash, key, entry)?.time, now) {
            self.entries.remove(hash, key, entry);
        }
        let timed = self.entries.get_mut(hash, key, entry)?;
        timed.time = now;
        Some(&mut timed.value)
    }

    fn put(&mut self, hash: KeyHash, key: &K, entry: U, value: V) {
        let time = self.expiry.now();
        self.entries.put(hash, key, entry, TimestampedValue { value, time });
    }

    fn remove(&mut self, hash: KeyHash, key: &K, entry: &U) -> Option<V> {
        let removed = self.entries.remove(hash, key, entry)?;
        let now = self.expiry.now();
        (!self.expiry.is_over(removed.time, now)).then_some(removed.value)
    }

    fn iter<'a>(
        &'a mut self,
        hash: KeyHash,
        key: &K,
        first: Option<U>,
    ) -> Box<dyn Iterator<Item = (&'a U, &'a V)> + 'a> {
        let expiry = &self.expiry;
        let now = self.expiry.now();
        self.entries.retain(hash, key, &mut |_, timed| {
            let over = expiry.is_over(timed.time, now);
            if expiry.reads_count() && !over {
                timed.time = now;
            }
            !over
        });
        Box::new(self.entries.iter(hash, key, first).map(|(entry, timed)| (entry, &timed.value)))
    }

    fn retain(&mut self, hash: KeyHash, key: &K, keep: &mut dyn FnMut(&U, &mut V) -> bool) {
        let expiry = &self.expiry;
        let now = self.expiry.now();
        self.entries
            .retain(hash, key, &mut |entry, timed| !expiry.is_over(timed.time, now) && keep(entry, &mut timed.value));
    }

    fn clear(&mut self, hash: KeyHash, key: &K) {
        self.entries.clear(hash, key);
    }

    fn retain_some(&mut self, budget: usize, keep: &mut dyn FnMut(&U, &mut V) -> bool) {
        self.entries.retain_some(budget, &mut |entry, timed| keep(entry, &mut timed.value));
    }

    fn sweep(&mut self, budget: usize) {
        let expiry = &self.expiry;
        let now = self.expiry.now();
        self.entries.retain_some(budget, &mut |_, timed| !expiry.is_over(timed.time, now));
    }

    fn settle(&mut self) {
        self.entries.settle();
    }

    fn slot_count(&self) -> usize {
        self.entries.slot_count()
    }

    fn estimate_bytes(&self) -> usize {
        self.entries.estimate_bytes()
    }

    fn freeze(&mut self) -> Box<dyn KeyedStateSnapshot> {
        self.entries.freeze()
    }

    fn restore(&mut self, section: &EncodedKeyGroup) -> Result<(), record::Error> {
        self.entries.restore(section)
    }

    fn is_timed(&self) -> bool {
        true
    }

    fn take_in(&mut self, entries: Vec<(KeyHash, K, BTreeMap<U, V>)>) {
        let time = self.expiry.now();
        let mut maps = Vec::with_capacity(entries.len());
        for (hash, key, map) in entries {
            let mut timed = BTreeMap::new();
            for (entry, value) in map {
                timed.insert(entry, TimestampedValue { value, time });
            }
            maps.push((hash, key, timed));
        }
        self.entries.take_in(maps);
    }
}
