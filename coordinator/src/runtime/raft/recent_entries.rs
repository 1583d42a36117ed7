//! Caches the log's tail, so that replicating and applying new entries needs no reads or decoding.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::entry::RaftEntry;

use super::types::Entry;

/// Cache capacity: several times the data in flight to an up-to-date follower.
const BYTES_MAX: usize = 4 << 20;

/// Clones share the cache.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentEntries(Arc<Mutex<CachedEntries>>);

#[derive(Debug, Default)]
struct CachedEntries {
    /// Entries with their encoded lengths. Invariant: they form a contiguous suffix of the log.
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl RecentEntries {
    /// Caches appended entries, and evicts the oldest entries when full.
    pub(crate) fn append(&self, appended: Vec<(Entry, usize)>) {
        let mut held = self.held();
        for (entry, bytes) in appended {
            if held.entries.back().is_some_and(|(last, _)| last.index() + 1 != entry.index()) {
                *held = CachedEntries::default();
            }
            held.entries.push_back((entry, bytes));
            held.bytes += bytes;
        }
        while held.bytes > BYTES_MAX {
            held.drop_first();
        }
    }

    /// Reads entries from `start` until the log ends or `wanted(index, encoded_length)` returns `false`. Returns `None`
    /// on a cache miss.
    pub(crate) fn read(&self, start: u64, mut wanted: impl FnMut(u64, usize) -> bool) -> Option<Vec<Entry>> {
        let held = self.held();
        let (first, _) = held.entries.front()?;
        let skipped = usize::try_from(start.checked_sub(first.index())?).ok()?;
        let later = held.entries.iter().skip(skipped);
        let read = later.take_while(|(entry, bytes)| wanted(entry.index(), *bytes));
        Some(read.map(|(entry, _)| entry.clone()).collect())
    }

    /// Discards the entries at and after `from`.
    pub(crate) fn truncate(&self, from: u64) {
        let mut held = self.held();
        while held.entries.back().is_some_and(|(last, _)| last.index() >= from) {
            let bytes = held.entries.pop_back().map_or(0, |(_, bytes)| bytes);
            held.bytes -= bytes;
        }
    }

    /// Discards the entries up to and including `upto`.
    pub(crate) fn purge(&self, upto: u64) {
        let mut held = self.held();
        while held.entries.front().is_some_and(|(first, _)| first.index() <= upto) {
            held.drop_first();
        }
    }

    fn held(&self) -> MutexGuard<'_, CachedEntries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CachedEntries {
    fn drop_first(&mut self) {
        let bytes = self.entries.pop_front().map_or(0, |(_, bytes)| bytes);
        self.bytes -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::super::types::{Committed, LogId};
    use super::*;

    fn entries(indices: std::ops::Range<u64>, term: u64, bytes: usize) -> Vec<(Entry, usize)> {
        let entry = |index| Entry::new(LogId::new(Committed::new(term), index), EntryPayload::Blank);
        indices.map(|index| (entry(index), bytes)).collect()
    }

    fn read(recent: &RecentEntries, range: std::ops::Range<u64>) -> Option<Vec<(u64, u64)>> {
        let read = recent.read(range.start, |index, _| range.contains(&index))?;
        Some(read.iter().map(|entry| (**entry.log_id.committed_leader_id(), entry.log_id.index())).collect())
    }

    #[test]
    fn cached_entries_match_the_log() {
        let recent = RecentEntries::default();
        assert_eq!(read(&recent, 0..9), None, "the log may have entries that were appended before");
        recent.append(entries(3..6, 1, 10));
        assert_eq!(read(&recent, 3..5), Some(vec![(1, 3), (1, 4)]));
        assert_eq!(read(&recent, 5..9), Some(vec![(1, 5)]));
        assert_eq!(read(&recent, 6..9), Some(vec![]), "the log ends there");
        assert_eq!(read(&recent, 2..9), None, "the first of them is in the database only");
    }

    #[test]
    fn truncated_and_purged_entries_leave_the_cache() {
        let recent = RecentEntries::default();
        recent.append(entries(1..9, 1, 10));
        recent.truncate(6);
        recent.append(entries(6..8, 2, 10));
        recent.purge(3);
        assert_eq!(read(&recent, 4..9), Some(vec![(1, 4), (1, 5), (2, 6), (2, 7)]));
        assert_eq!(read(&recent, 3..9), None);
        recent.truncate(0);
        assert_eq!(read(&recent, 4..9), None);
    }

    #[test]
    fn gap_in_the_log_resets_the_cache() {
        let recent = RecentEntries::default();
        recent.append(entries(1..4, 1, 10));
        recent.append(entries(7..8, 1, 10));
        assert_eq!(read(&recent, 1..9), None);
        assert_eq!(read(&recent, 7..9), Some(vec![(1, 7)]));
    }

    #[test]
    fn oldest_cached_entries_are_evicted() {
        let recent = RecentEntries::default();
        recent.append(entries(1..6, 1, BYTES_MAX / 4));
        assert_eq!(read(&recent, 1..6), None);
        assert_eq!(read(&recent, 2..6).map(|read| read.len()), Some(4));
        recent.append(entries(6..7, 1, BYTES_MAX + 1));
        assert_eq!(read(&recent, 6..7), None, "larger than all that is kept");
    }
}
