//! Record batches and their size limits.

use std::mem::needs_drop;

use super::{NO_TIME, Timestamp};
use crate::engine::width::BatchByteLimits;

const BATCH_RECORDS_MAX: usize = 2048;

/// Target batch size, excluding the records' heap data: half of an L1 cache.
const BATCH_BYTES: usize = 32 * 1024;

/// Records in order, and their event times where something downstream needs them.
///
/// Invariant: `times` is empty, or as long as `records`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch<T> {
    /// The records.
    pub records: Vec<T>,
    /// Event times. Empty if the records have none.
    pub times: Vec<Timestamp>,
    /// For how many records each of the first records stands, if its producer has combined any. No snapshot has these.
    pub(crate) counts: Vec<u32>,
    /// Whether the consumer works on clones, and leaves the records for their producer to drop.
    is_lent: bool,
}

/// The records of a batch, as its consumer takes them.
pub(crate) enum BatchRecords<'a, T> {
    Moved(std::vec::Drain<'a, T>),
    Cloned(std::slice::Iter<'a, T>),
}

impl<T> BatchRecords<'_, T> {
    /// Returns the remaining records.
    #[inline(always)]
    pub(crate) fn as_slice(&self) -> &[T] {
        match self {
            Self::Moved(records) => records.as_slice(),
            Self::Cloned(records) => records.as_slice(),
        }
    }
}

impl<T: Clone> Iterator for BatchRecords<'_, T> {
    type Item = T;

    #[inline(always)]
    fn next(&mut self) -> Option<T> {
        match self {
            Self::Cloned(records) if needs_drop::<T>() => records.next().cloned(),
            Self::Cloned(_) => unreachable!("records that own nothing are moved"),
            Self::Moved(records) => records.next(),
        }
    }

    #[inline(always)]
    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.as_slice().len(), Some(self.as_slice().len()))
    }
}

impl<T: Clone> ExactSizeIterator for BatchRecords<'_, T> {}

impl<T> Batch<T> {
    /// Creates a batch. `times` is empty, or has each record's time.
    #[must_use]
    pub fn new(records: Vec<T>, times: Vec<Timestamp>) -> Self {
        Self { records, times, counts: Vec::new(), is_lent: false }
    }

    /// Returns the number of records before they were combined.
    pub(crate) fn original_count(&self) -> usize {
        self.records.len() + self.counts.iter().map(|count| *count as usize - 1).sum::<usize>()
    }

    /// Returns the record that stands for the original record at `position`.
    pub(crate) fn combining(&self, mut position: usize) -> &T {
        for (record, count) in self.records.iter().zip(&self.counts) {
            let Some(later) = position.checked_sub(*count as usize) else { return record };
            position = later;
        }
        &self.records[self.counts.len() + position]
    }

    /// Makes [`take`](Self::take) clone the records, so that each thread frees only what it has allocated.
    pub(crate) fn lend(&mut self) {
        self.is_lent = true;
    }

    /// Returns the records one by one, and their times.
    #[inline(always)]
    pub(crate) fn take(&mut self) -> (BatchRecords<'_, T>, &[Timestamp]) {
        let is_lent = needs_drop::<T>() && self.is_lent;
        let records = if is_lent {
            BatchRecords::Cloned(self.records.iter())
        } else {
            BatchRecords::Moved(self.records.drain(..))
        };
        (records, &self.times)
    }

    /// Empties a batch that has returned from its consumer. Lent records replace those in `spent`.
    pub(crate) fn reuse(&mut self, spent: &mut Vec<T>) {
        spent.clear();
        spent.append(&mut self.records);
        self.times.clear();
        self.counts.clear();
        self.is_lent = false;
    }

    /// Removes all records.
    pub fn clear(&mut self) {
        self.records.clear();
        self.times.clear();
        self.counts.clear();
    }

    /// Retains the first `kept` records and returns the rest.
    #[must_use]
    pub fn split_off(&mut self, kept: usize) -> Self {
        let times = if self.times.is_empty() { Vec::new() } else { self.times.split_off(kept) };
        let counts = self.counts.split_off(kept.min(self.counts.len()));
        Self { counts, ..Self::new(self.records.split_off(kept), times) }
    }

    /// Returns the event time of the record at `index`.
    #[inline]
    #[must_use]
    pub fn time(&self, index: usize) -> Timestamp {
        self.times.get(index).copied().unwrap_or(NO_TIME)
    }
}

impl<T> From<Vec<T>> for Batch<T> {
    fn from(records: Vec<T>) -> Self {
        Self::new(records, Vec::new())
    }
}

/// Returns the number of records in a full batch.
#[must_use]
pub const fn batch_capacity<T>() -> usize {
    let size = if size_of::<T>() == 0 { 1 } else { size_of::<T>() };
    let fit = BATCH_BYTES / size;
    if fit > BATCH_RECORDS_MAX {
        BATCH_RECORDS_MAX
    } else if fit < 16 {
        16
    } else {
        fit
    }
}

/// Returns the batch capacity of a channel, adapted to a record's measured encoded size.
pub(crate) fn learned_capacity<T>(limit: BatchByteLimits, encoded_bytes: usize) -> usize {
    let heap_bytes = if needs_drop::<T>() { encoded_bytes } else { 0 };
    limit.records(size_of::<T>(), heap_bytes).min(batch_capacity::<T>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_capacity_shrinks_as_record_size_grows() {
        let limit = crate::engine::width::ChannelCount(2).batch_bytes(None);
        assert_eq!(learned_capacity::<String>(limit, 30), 1365);
        assert_eq!(learned_capacity::<String>(limit, 10_000), 104);
        assert_eq!(learned_capacity::<String>(limit, 50_000_000), 1);
        assert_eq!(learned_capacity::<()>(limit, 0), 2048);
    }

    #[test]
    fn splitting_a_batch_keeps_timestamps_with_their_records() {
        let mut batch = Batch::new(vec!['a', 'b', 'c'], vec![1, 2, 3]);
        assert_eq!(batch.split_off(1), Batch::new(vec!['b', 'c'], vec![2, 3]));
        assert_eq!(batch, Batch::new(vec!['a'], vec![1]));
        let mut untimed = Batch::from(vec!['a', 'b']);
        assert_eq!((untimed.split_off(1), untimed), (Batch::from(vec!['b']), Batch::from(vec!['a'])));
    }

    #[test]
    fn consumed_records_return_to_the_producer_for_deallocation() {
        let (mut batch, mut spent) = (Batch::new(vec!["a".to_owned()], vec![1]), vec!["old".to_owned()]);
        let own = batch.records[0].as_ptr();
        batch.lend();
        let taken: Vec<String> = batch.take().0.collect();
        batch.reuse(&mut spent);
        assert!(taken == ["a"] && spent == ["a"] && spent[0].as_ptr() == own);
        assert_eq!(batch, Vec::new().into());
    }

    #[test]
    fn a_batch_has_a_bound_in_records_and_in_bytes() {
        assert_eq!(batch_capacity::<u8>(), 2048);
        assert_eq!(batch_capacity::<()>(), 2048);
        assert_eq!(batch_capacity::<[u64; 16]>(), 256);
        assert_eq!(batch_capacity::<[u64; 4096]>(), 16);
    }
}
