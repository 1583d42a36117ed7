//! Record batches and their size limits.

use super::{NO_TIME, Timestamp};

const BATCH_RECORDS_MAX: usize = 2048;

/// Target batch size, excluding the records' heap data: half of an L1 cache.
const BATCH_BYTES: usize = 32 * 1024;

/// Target limit of an encoded batch, since each channel queues several. Small records stay far below it.
const ENCODED_BYTES: usize = 1024 * 1024;

/// Records in order, and their event times where something downstream needs them.
///
/// Invariant: `times` is empty, or as long as `records`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch<T> {
    /// The records.
    pub records: Vec<T>,
    /// Event times. Empty if the records have none.
    pub times: Vec<Timestamp>,
}

impl<T> Batch<T> {
    /// Creates an empty batch with full capacity. Timestamps are allocated on demand.
    #[must_use]
    pub fn with_capacity() -> Self {
        Self { records: Vec::with_capacity(batch_capacity::<T>()), times: Vec::new() }
    }

    /// Removes all records.
    pub fn clear(&mut self) {
        self.records.clear();
        self.times.clear();
    }

    /// Retains the first `kept` records and returns the rest.
    #[must_use]
    pub fn split_off(&mut self, kept: usize) -> Self {
        let times = if self.times.is_empty() { Vec::new() } else { self.times.split_off(kept) };
        Self { records: self.records.split_off(kept), times }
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
        Self { records, times: Vec::new() }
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

/// Returns the batch capacity, adapted to a measured encoded size.
pub(crate) fn learned_capacity<T>(records: usize, encoded_bytes: usize) -> usize {
    (records.saturating_mul(ENCODED_BYTES) / encoded_bytes.max(1)).clamp(1, batch_capacity::<T>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_of_large_records_become_smaller_and_those_of_small_ones_do_not() {
        assert_eq!(learned_capacity::<String>(1024, 1024 * 30), 1365);
        assert_eq!(learned_capacity::<String>(1024, 1024 * 10_000), 104);
        assert_eq!(learned_capacity::<String>(1, 50_000_000), 1);
        assert_eq!(learned_capacity::<()>(1024, 0), 2048);
    }

    #[test]
    fn a_batch_is_divided_with_its_times() {
        let mut batch = Batch { records: vec!['a', 'b', 'c'], times: vec![1, 2, 3] };
        assert_eq!(batch.split_off(1), Batch { records: vec!['b', 'c'], times: vec![2, 3] });
        assert_eq!(batch, Batch { records: vec!['a'], times: vec![1] });
        let mut untimed = Batch::from(vec!['a', 'b']);
        assert_eq!((untimed.split_off(1), untimed), (Batch::from(vec!['b']), Batch::from(vec!['a'])));
    }

    #[test]
    fn a_batch_has_a_bound_in_records_and_in_bytes() {
        assert_eq!(batch_capacity::<u8>(), 2048);
        assert_eq!(batch_capacity::<()>(), 2048);
        assert_eq!(batch_capacity::<[u64; 16]>(), 256);
        assert_eq!(batch_capacity::<[u64; 4096]>(), 16);
    }
}
