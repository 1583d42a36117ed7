//! Time to live for state: the expiry rules, and a table wrapper that applies them.

use std::any::type_name;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill_model::key::KeyHash;

use super::state_table::StateTable;
use crate::engine::state_shape::StoredTimeToLive;
use crate::engine::sweep_pace::SweepPace;
use crate::record::{self, Data, Timestamp};
use crate::state::{EncodedKeyGroup, KeyedStateSnapshot};
use crate::support::clock::ProcessingClock;

/// The processing time for which a state retains a value after its last write.
///
/// Expired values are never returned. They are removed on access, or by a sweep that also runs without records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeToLive {
    milliseconds: Timestamp,
    reads_count: bool,
}

impl TimeToLive {
    /// Expires a value `duration` after its creation or last write. The duration is in whole milliseconds, and at least
    /// one.
    #[must_use]
    pub fn new(duration: Duration) -> Self {
        let milliseconds = Timestamp::try_from(duration.as_millis()).unwrap_or(Timestamp::MAX).max(1);
        Self { milliseconds, reads_count: false }
    }

    pub(crate) fn sweep_pace(self) -> SweepPace {
        SweepPace::new(self.milliseconds)
    }

    /// Makes reads refresh the time to live too.
    #[must_use]
    pub fn refreshed_by_reads(self) -> Self {
        Self { reads_count: true, ..self }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct ExpiryChecker {
    time_to_live: TimeToLive,
    clock: ProcessingClock,
    /// Values last used at or before this time had expired in the restored snapshot, possibly under a shorter time to
    /// live.
    ended: Rc<Cell<Timestamp>>,
}

impl ExpiryChecker {
    pub(crate) fn new(time_to_live: TimeToLive, clock: ProcessingClock) -> Self {
        Self { time_to_live, clock, ended: Rc::new(Cell::new(Timestamp::MIN)) }
    }

    pub(crate) fn with_clock(self, clock: ProcessingClock) -> Self {
        Self { clock, ..self }
    }

    /// Returns the time to live as snapshots store it.
    pub(crate) fn stored(&self) -> StoredTimeToLive {
        let TimeToLive { milliseconds, reads_count } = self.time_to_live;
        let ended = self.now().saturating_sub(milliseconds).max(self.ended.get());
        StoredTimeToLive { milliseconds: Some(milliseconds), reads_count, ended }
    }

    /// Restores the expiry cutoff from a snapshot.
    pub(crate) fn go_on(&self, from: StoredTimeToLive) {
        self.ended.set(from.ended);
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Returns whether a value last used at `time` has expired.
    pub(crate) fn is_over(&self, time: Timestamp, now: Timestamp) -> bool {
        time.saturating_add(self.time_to_live.milliseconds) <= now || time <= self.ended.get()
    }

    pub(crate) fn reads_count(&self) -> bool {
        self.time_to_live.reads_count
    }
}

/// A value with the time at which it was last used.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TimestampedValue<V> {
    pub(crate) value: V,
    pub(crate) time: Timestamp,
}

impl<V> TimestampedValue<V> {
    /// Unwraps the value for a state that no longer has a time to live. Returns `None` if the value had expired.
    pub(crate) fn for_ever(self, was: StoredTimeToLive) -> Option<V> {
        (self.time > was.ended).then_some(self.value)
    }
}

pub(super) type UntimedEntries<K, V> = Result<Vec<(KeyHash, K, V)>, record::Error>;

/// Decodes a section that was written with a time to live, and returns what had not expired.
pub(super) type WithoutTimes<K, V> = fn(&EncodedKeyGroup, StoredTimeToLive) -> UntimedEntries<K, V>;

pub(super) fn refuse_times<K, V>(_: &EncodedKeyGroup, _: StoredTimeToLive) -> UntimedEntries<K, V> {
    let reason = "the stored state has a time to live, which this state cannot have; start without the snapshot";
    Err(record::Error::Decode { record_type: type_name::<V>(), reason: reason.to_owned() })
}

/// A table with expiring values. `B` stores the values with their times.
pub(crate) struct TtlTable<B> {
    table: B,
    expiry: ExpiryChecker,
}

impl<B> TtlTable<B> {
    pub(crate) fn new(table: B, expiry: ExpiryChecker) -> Self {
        Self { table, expiry }
    }

    /// Removes the key if it has expired. Returns the current time if the key is still present.
    fn check<K, V>(&mut self, hash: KeyHash, key: &K) -> Option<Timestamp>
    where
        B: StateTable<K, TimestampedValue<V>>,
    {
        let now = self.expiry.now();
        if self.expiry.is_over(self.table.get(hash, key)?.time, now) {
            self.table.remove(hash, key);
            return None;
        }
        Some(now)
    }
}

impl<K: 'static, V: Data, B: StateTable<K, TimestampedValue<V>>> StateTable<K, V> for TtlTable<B> {
    fn prepare(&mut self, keys: &[(KeyHash, K)]) {
        self.table.prepare(keys);
    }

    fn get(&mut self, hash: KeyHash, key: &K) -> Option<&V> {
        let now = self.check(hash, key)?;
        if !self.expiry.reads_count() {
            return self.table.get(hash, key).map(|timed| &timed.value);
        }
        let timed = self.table.get_mut(hash, key)?;
        timed.time = now;
        Some(&timed.value)
    }

    fn get_mut(&mut self, hash: KeyHash, key: &K) -> Option<&mut V> {
        let now = self.check(hash, key)?;
        let timed = self.table.get_mut(hash, key)?;
        timed.time = now;
        Some(&mut timed.value)
    }

    fn get_or_insert_with(&mut self, hash: KeyHash, key: &K, make: &mut dyn FnMut() -> V) -> &mut V {
        let now = self.check(hash, key).unwrap_or_else(|| self.expiry.now());
        let timed = self.table.get_or_insert_with(hash, key, &mut || TimestampedValue { value: make(), time: now });
        timed.time = now;
        &mut timed.value
    }

    fn put(&mut self, hash: KeyHash, key: &K, value: V) {
        let time = self.expiry.now();
        self.table.put(hash, key, TimestampedValue { value, time });
    }

    fn remove(&mut self, hash: KeyHash, key: &K) -> Option<V> {
        let removed = self.table.remove(hash, key)?;
        let now = self.expiry.now();
        (!self.expiry.is_over(removed.time, now)).then_some(removed.value)
    }

    fn retain_some(&mut self, budget: usize, keep: &mut dyn FnMut(&K, &mut V) -> bool) {
        self.table.retain_some(budget, &mut |key, timed| keep(key, &mut timed.value));
    }

    fn sweep(&mut self, budget: usize) {
        let expiry = &self.expiry;
        let now = self.expiry.now();
        self.table.retain_some(budget, &mut |_, timed| !expiry.is_over(timed.time, now));
    }

    fn settle(&mut self) {
        self.table.settle();
    }

    fn slot_count(&self) -> usize {
        self.table.slot_count()
    }

    fn estimate_bytes(&self) -> usize {
        self.table.estimate_bytes()
    }

    fn freeze(&mut self) -> Box<dyn KeyedStateSnapshot> {
        self.table.freeze()
    }

    fn restore(&mut self, section: &EncodedKeyGroup) -> Result<(), record::Error> {
        self.table.restore(section)
    }

    fn take_in(&mut self, entries: Vec<(KeyHash, K, V)>) {
        let time = self.expiry.now();
        let timed = |(hash, key, value)| (hash, key, TimestampedValue { value, time });
        self.table.take_in(entries.into_iter().map(timed).collect());
    }
}
