//! The table for value, reducing and aggregating states.

use tidemill_model::key::{Key, KeyHash};

use super::any_state::{AnyState, StateTableFactory};
use super::state_table::StateTable;
use super::time_to_live::{ExpiryChecker, TimestampedValue, TtlTable, UntimedEntries, WithoutTimes, refuse_times};
use crate::engine::state_shape::StoredTimeToLive;
use crate::record::{self, Data};
use crate::state::snapshot::frozen::entries_of;
use crate::state::{EncodedKeyGroup, KeyedStateSnapshot, KeyedTable};

/// Values by key.
///
/// The constructor chooses the functions, so that a job compiles the code for a time to live only if it can have one.
pub(crate) struct ValueTable<K, V> {
    values: Values<K, V>,
    open: OpenValues<K, V>,
    without_times: WithoutTimes<K, V>,
}

/// The plain table has its own variant to avoid virtual calls.
enum Values<K, V> {
    Plain(KeyedTable<K, V>),
    Other(Box<dyn StateTable<K, V>>),
}

type OpenValues<K, V> = fn(&StateTableFactory<'_>, Option<ExpiryChecker>) -> Values<K, V>;

fn open_any<K: Key, V: Data>(tables: &StateTableFactory<'_>, expiry: Option<ExpiryChecker>) -> Values<K, V> {
    match expiry {
        None => Values::Plain(tables.open()),
        Some(expiry) => Values::Other(Box::new(TtlTable::new(tables.open::<K, _>(), expiry))),
    }
}

fn open_plain<K: Key, V: Data>(tables: &StateTableFactory<'_>, _: Option<ExpiryChecker>) -> Values<K, V> {
    Values::Plain(tables.open())
}

fn without_times<K: Key, V: Data>(section: &EncodedKeyGroup, was: StoredTimeToLive) -> UntimedEntries<K, V> {
    let mut left = Vec::new();
    for (hash, key, timed) in entries_of::<K, TimestampedValue<V>>(section)? {
        if let Some(value) = timed.for_ever(was) {
            left.push((hash, key, value));
        }
    }
    Ok(left)
}

impl<K: Key, V: Data> ValueTable<K, V> {
    /// Opens a table from `tables`, with a time to live if `expiry` is set.
    pub(crate) fn new(tables: &StateTableFactory<'_>, expiry: Option<ExpiryChecker>) -> Self {
        Self { values: open_any(tables, expiry), open: open_any, without_times }
    }

    /// Opens a table without a time to live. It can restore values that had one.
    pub(crate) fn plain(tables: &StateTableFactory<'_>) -> Self {
        Self { values: open_plain(tables, None), open: open_plain, without_times }
    }

    /// Opens a table that has no time to live, and refuses to restore values that had one.
    pub(crate) fn never_timed(tables: &StateTableFactory<'_>) -> Self {
        Self { values: open_plain(tables, None), open: open_plain, without_times: refuse_times }
    }

    /// Returns `None` if the table has a time to live.
    #[inline]
    pub(crate) fn as_plain(&mut self) -> Option<&mut KeyedTable<K, V>> {
        match &mut self.values {
            Values::Plain(table) => Some(table),
            Values::Other(_) => None,
        }
    }

    #[inline]
    pub(crate) fn get(&mut self, hash: KeyHash, key: &K) -> Option<&V> {
        match &mut self.values {
            Values::Plain(table) => table.get(hash, |other| other == key),
            Values::Other(table) => table.get(hash, key),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, hash: KeyHash, key: &K) -> Option<&mut V> {
        match &mut self.values {
            Values::Plain(table) => table.get_mut(hash, |other| other == key),
            Values::Other(table) => table.get_mut(hash, key),
        }
    }

    #[inline]
    pub(crate) fn get_or_insert_with(&mut self, hash: KeyHash, key: &K, make: impl FnOnce() -> V) -> &mut V {
        match &mut self.values {
            Values::Plain(table) => table.get_or_insert_with(hash, key, make),
            Values::Other(table) => {
                let mut make = Some(make);
                table.get_or_insert_with(hash, key, &mut || make.take().expect("a value is made once")())
            }
        }
    }

    #[inline]
    pub(crate) fn put(&mut self, hash: KeyHash, key: &K, value: V) {
        match &mut self.values {
            Values::Plain(table) => table.put(hash, key, value),
            Values::Other(table) => table.put(hash, key, value),
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, hash: KeyHash, key: &K) -> Option<V> {
        match &mut self.values {
            Values::Plain(table) => table.remove(hash, |other| other == key),
            Values::Other(table) => table.remove(hash, key),
        }
    }
}

impl<K: Key, V: Data> AnyState<K> for ValueTable<K, V> {
    fn prepare(&mut self, keys: &[(KeyHash, K)]) {
        match &mut self.values {
            Values::Plain(table) => table.prepare_keys(keys),
            Values::Other(table) => table.prepare(keys),
        }
    }

    fn prefetch(&self, hash: KeyHash) {
        if let Values::Plain(table) = &self.values {
            table.prefetch(hash);
        }
    }

    fn has_small_entries_on_disk(&self) -> bool {
        !std::mem::needs_drop::<V>() && matches!(&self.values, Values::Plain(table) if table.is_on_disk())
    }

    fn sweep(&mut self, budget: usize) {
        match &mut self.values {
            Values::Plain(_) => {}
            Values::Other(table) => table.sweep(budget),
        }
    }

    fn settle(&mut self) {
        match &mut self.values {
            Values::Plain(_) => {}
            Values::Other(table) => table.settle(),
        }
    }

    fn slot_count(&self) -> usize {
        match &self.values {
            Values::Plain(table) => table.slot_count(),
            Values::Other(table) => table.slot_count(),
        }
    }

    fn estimate_bytes(&self) -> usize {
        match &self.values {
            Values::Plain(table) => table.estimate_bytes(),
            Values::Other(table) => table.estimate_bytes(),
        }
    }

    fn reopen(&mut self, tables: &StateTableFactory<'_>, expiry: Option<ExpiryChecker>) {
        self.values = (self.open)(tables, expiry);
    }

    fn freeze(&mut self) -> Box<dyn KeyedStateSnapshot> {
        match &mut self.values {
            Values::Plain(table) => table.freeze(),
            Values::Other(table) => table.freeze(),
        }
    }

    fn restore(&mut self, section: &EncodedKeyGroup, was: Option<StoredTimeToLive>) -> Result<(), record::Error> {
        match (&mut self.values, was) {
            (Values::Plain(table), None) => table.restore_section(section),
            (Values::Plain(table), Some(was)) => (self.without_times)(section, was).map(|left| table.take_in(left)),
            (Values::Other(table), None) => entries_of(section).map(|entries| table.take_in(entries)),
            (Values::Other(table), Some(_)) => table.restore(section),
        }
    }
}
