//! Prefetching for a batch of lookups, which overlaps cache misses with the processing of earlier keys.
//!
//! A key's bucket is prefetched two prefetch distances before its use. One distance before, the bucket is read and its
//! slot is prefetched. That slot is retained as a guess, which saves the lookup a second search.

use tidemill_model::key::KeyHash;

use super::prefetch::PREFETCH_DISTANCE;
use super::table::Table;

const GUESSES: usize = 2 * PREFETCH_DISTANCE;

/// A ring with the guessed slots of the keys that come next.
#[derive(Debug)]
pub(super) struct LookAhead(Box<[u32; GUESSES]>);

impl LookAhead {
    pub(super) fn new() -> Self {
        Self(Box::new([0; GUESSES]))
    }

    /// Returns a guess for the slot of `hashes[index]`. Indexes must count up from 0. `table` finds the table of an index
    /// and its hash.
    #[inline(always)]
    pub(super) fn guess<'a, K: 'a, V: 'a>(
        &mut self,
        hashes: &[KeyHash],
        index: usize,
        table: impl Fn(usize, KeyHash) -> Option<&'a Table<K, V>>,
    ) -> u32 {
        if index == 0 {
            self.start(hashes, &table);
        }
        if let Some(&hash) = hashes.get(index + GUESSES)
            && let Some(table) = table(index + GUESSES, hash)
        {
            table.prefetch_index(hash);
        }
        let later = index + PREFETCH_DISTANCE;
        if let Some(&hash) = hashes.get(later)
            && let Some(table) = table(later, hash)
        {
            self.note(later, table, hash);
        }
        self.peek(index)
    }

    /// Returns the guess for an index at most one distance ahead.
    #[inline(always)]
    pub(super) fn peek(&self, index: usize) -> u32 {
        self.0[index % GUESSES]
    }

    #[inline(never)]
    fn start<'a, K: 'a, V: 'a>(
        &mut self,
        hashes: &[KeyHash],
        table: &impl Fn(usize, KeyHash) -> Option<&'a Table<K, V>>,
    ) {
        let first =
            |count: usize| (0..count).zip(hashes).filter_map(|(index, &hash)| Some((index, table(index, hash)?, hash)));
        first(GUESSES).for_each(|(_, table, hash)| table.prefetch_index(hash));
        first(PREFETCH_DISTANCE).for_each(|(index, table, hash)| self.note(index, table, hash));
    }

    #[inline(always)]
    fn note<K, V>(&mut self, index: usize, table: &Table<K, V>, hash: KeyHash) {
        let slot = table.guess(hash);
        table.prefetch_slot(slot);
        self.0[index % GUESSES] = slot;
    }
}
