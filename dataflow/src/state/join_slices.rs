//! The newest records of a narrow interval join, in one small table per slice of event time.
//!
//! Such records live for milliseconds. A slice stays in the CPU cache and expires as a whole, without timers or removals.
//! Slices are part of no snapshot: the join moves their records to its keyed table first.

use tidemill_model::key::KeyHash;

use super::table::Table;
use crate::engine::interval_join::{Bounds, Buffers, Reach};
use crate::record::{END_OF_TIME, Timestamp};

/// The widest bound of a narrow join, in milliseconds.
const NARROW_MS: u64 = 250;

/// The shortest slice, in milliseconds.
const SLICE_MS_MIN: u64 = 64;

/// The most records in all slices, which bounds the pause before a snapshot.
const RECORDS_MAX: usize = 128 * 1024;

/// With more slices than this, the streams are too sparse for a table per slice.
const SLICES_MAX: usize = 1024;

struct Slice<K, L, R> {
    /// The slice's start, divided by its length.
    number: i64,
    records: usize,
    table: Table<K, Buffers<L, R>>,
}

/// The result of searching a slice for a key.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    index: usize,
    /// `None`: the slice lacks the key.
    slot: Option<usize>,
}

/// Invariant: the slices have the join's records after `boundary`, and the keyed table has the others.
///
/// A slice may contain expired records. Only late records could be their partners.
pub(crate) struct JoinSlices<K, L, R> {
    bounds: Bounds,
    /// The binary logarithm of a slice's length. The partners of a record lie in at most two slices.
    shift: u32,
    boundary: Timestamp,
    /// Ordered by number.
    slices: Vec<Slice<K, L, R>>,
    records: usize,
    /// The number of keys of the slice that expired last, until a new slice takes it as its capacity.
    expected_keys: usize,
}

impl<K: Eq, L, R> JoinSlices<K, L, R> {
    /// Creates slices for the records after `boundary`. They take no records unless the bounds are narrow.
    pub(crate) fn new(bounds: Bounds, boundary: Timestamp) -> Self {
        let widest = bounds.lower.unsigned_abs().max(bounds.upper.unsigned_abs());
        let boundary = if widest <= NARROW_MS { boundary } else { END_OF_TIME };
        let shift = (4 * widest.min(NARROW_MS)).max(SLICE_MS_MIN).next_power_of_two().ilog2();
        Self { bounds, shift, boundary, slices: Vec::new(), records: 0, expected_keys: 0 }
    }

    /// Returns whether records of this time belong in the slices.
    #[inline(always)]
    pub(crate) fn covers(&self, time: Timestamp) -> bool {
        time > self.boundary
    }

    /// Passes a key's buffers within a record's reach to `each`, in order of time. Returns the record's own place;
    /// `None` if its slice was not searched.
    ///
    /// # Errors
    /// The first error from `each`.
    #[inline(always)]
    pub(crate) fn visit<E>(
        &mut self,
        (hash, key): (KeyHash, &K),
        (time, reach): (Timestamp, Reach),
        mut each: impl FnMut(&Buffers<L, R>) -> Result<(), E>,
    ) -> Result<Option<Place>, E> {
        if !self.covers(reach.last) {
            return Ok(None);
        }
        let mut place = None;
        for number in reach.first >> self.shift..(reach.last >> self.shift) + 1 {
            let Ok(index) = self.position(number) else { continue };
            let table = &mut self.slices[index].table;
            let slot = table.find(hash, |other| other == key);
            if let Some(slot) = slot {
                each(table.entry(slot).1)?;
            }
            if number == time >> self.shift {
                place = Some(Place { index, slot });
            }
        }
        Ok(place)
    }

    /// Counts a record of a [covered](Self::covers) time, and returns the buffers for it. `place` is the result of the
    /// record's [`visit`](Self::visit).
    #[inline(always)]
    pub(crate) fn admit(
        &mut self,
        (hash, key): (KeyHash, K),
        time: Timestamp,
        place: Option<Place>,
    ) -> &mut Buffers<L, R> {
        let Place { index, slot } = place.unwrap_or_else(|| self.open(time >> self.shift, hash, &key));
        let Slice { records, table, .. } = &mut self.slices[index];
        *records += 1;
        self.records += 1;
        match slot {
            Some(slot) => table.entry(slot).1,
            None => table.add(hash, key, Buffers::new()).1,
        }
    }

    /// Returns the index of a slice, or else the index at which it belongs.
    #[inline(always)]
    fn position(&self, number: i64) -> Result<usize, usize> {
        // The slices of a dense stream have consecutive numbers.
        let offset = self.slices.first().and_then(|first| usize::try_from(number - first.number).ok()).ok_or(0usize)?;
        if self.slices.get(offset).is_some_and(|slice| slice.number == number) {
            return Ok(offset);
        }
        self.slices.binary_search_by_key(&number, |slice| slice.number)
    }

    /// Creates a slice if necessary, and searches it for a key.
    #[inline(never)]
    fn open(&mut self, number: i64, hash: KeyHash, key: &K) -> Place {
        let index = self.position(number).unwrap_or_else(|index| {
            let before = self.position(number - 1).map_or(0, |before| self.slices[before].table.len());
            let table = Table::with_room(before.max(std::mem::take(&mut self.expected_keys)));
            self.slices.insert(index, Slice { number, records: 0, table });
            index
        });
        Place { index, slot: self.slices[index].table.find(hash, |other| other == key) }
    }

    fn last_time(&self, slice: &Slice<K, L, R>) -> Timestamp {
        slice.number << self.shift | ((1 << self.shift) - 1)
    }

    /// Discards the slices whose records have all expired.
    pub(crate) fn expire(&mut self, watermark: Timestamp) {
        let expiry = |time| self.bounds.of_left(time).last.max(self.bounds.of_right(time).last);
        let expired = self.slices.partition_point(|slice| expiry(self.last_time(slice)) <= watermark);
        for slice in self.slices.drain(..expired) {
            self.records -= slice.records;
            self.expected_keys = slice.table.len();
        }
    }

    /// Removes the oldest slice, whose times then belong to the keyed table. `None`: there is no slice.
    pub(crate) fn pop_oldest(&mut self) -> Option<Table<K, Buffers<L, R>>> {
        self.boundary = self.boundary.max(self.last_time(self.slices.first()?));
        let slice = self.slices.remove(0);
        self.records -= slice.records;
        Some(slice.table)
    }

    /// Like [`pop_oldest`](Self::pop_oldest), but only while a limit is exceeded. Call until it returns `None`.
    pub(crate) fn pop_excess(&mut self) -> Option<Table<K, Buffers<L, R>>> {
        if self.slices.len() > SLICES_MAX {
            self.boundary = END_OF_TIME;
        }
        if self.records > RECORDS_MAX || self.boundary == END_OF_TIME { self.pop_oldest() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(times: impl IntoIterator<Item = Timestamp>) -> JoinSlices<(), (), ()> {
        let mut slices = JoinSlices::new(Bounds { lower: -3, upper: 10 }, Timestamp::MIN);
        times.into_iter().for_each(|time| slices.admit((KeyHash(1), ()), time, None).left.insert(time, ()));
        slices
    }

    #[test]
    fn a_slice_expires_with_the_last_partner_of_its_last_time() {
        let mut slices = filled([i64::MAX, -1, 0, 63, 64, i64::MIN + 1]);
        for (watermark, records) in [(8, 5), (9, 4), (72, 4), (73, 2), (i64::MAX - 1, 1), (i64::MAX, 0)] {
            slices.expire(watermark);
            assert_eq!(slices.records, records, "at {watermark}");
        }
    }

    #[test]
    fn too_many_records_push_out_the_oldest_slice() {
        let mut slices = filled(std::iter::repeat_n(64, RECORDS_MAX).chain([0]));
        assert_eq!(std::iter::from_fn(|| slices.pop_excess()).count(), 1);
        assert!(!slices.covers(63) && slices.covers(64));
    }

    #[test]
    fn sparse_streams_and_wide_joins_use_no_slices() {
        let mut slices = filled((0..).step_by(1_000).take(SLICES_MAX + 1));
        assert_eq!(std::iter::from_fn(|| slices.pop_excess()).count(), SLICES_MAX + 1);
        assert!(!slices.covers(END_OF_TIME));
        assert!(!JoinSlices::<(), (), ()>::new(Bounds { lower: i64::MIN, upper: 0 }, 0).covers(END_OF_TIME));
    }
}
