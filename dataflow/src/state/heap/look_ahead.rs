//! Prefetching for a batch of lookups, one block of keys at a time.
//!
//! A first loop prefetches the block's buckets. A second loop reads them and prefetches the slots. Short loops keep many
//! cache misses in flight. Each slot is retained as a guess, which saves the lookup a second search.

use tidemill_model::key::KeyHash;

use super::prefetch::PREFETCH_BLOCK;
use super::table::{NO_GUESS, Table};

/// The guessed slots of the current block.
#[derive(Debug)]
pub(in crate::state) struct PrefetchedSlots(Box<[u32; PREFETCH_BLOCK]>);

impl PrefetchedSlots {
    pub(in crate::state) fn new() -> Self {
        Self(Box::new([NO_GUESS; PREFETCH_BLOCK]))
    }

    /// Returns a guess for the slot of `hashes[index]`. Indexes must count up from 0. `table` finds the table of an index
    /// and its hash.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(in crate::state) fn guess<'a, K: 'a, V: 'a>(
        &mut self,
        hashes: &[KeyHash],
        index: usize,
        table: impl Fn(usize, KeyHash) -> Option<&'a Table<K, V>>,
    ) -> u32 {
        if index.is_multiple_of(PREFETCH_BLOCK) {
            self.start_block(&hashes[index..], index, table);
        }
        self.0[index % PREFETCH_BLOCK]
    }

    pub(in crate::state) fn guesses(&self) -> &[u32; PREFETCH_BLOCK] {
        &self.0
    }

    #[inline(never)]
    fn start_block<'a, K: 'a, V: 'a>(
        &mut self,
        hashes: &[KeyHash],
        first: usize,
        table: impl Fn(usize, KeyHash) -> Option<&'a Table<K, V>>,
    ) {
        let mut tables = [None; PREFETCH_BLOCK];
        for (offset, (&hash, found)) in hashes.iter().zip(&mut tables).enumerate() {
            *found = table(first + offset, hash).inspect(|table| table.prefetch_index(hash));
        }
        for ((&hash, table), guess) in hashes.iter().zip(&tables).zip(self.0.iter_mut()) {
            if let Some(table) = table {
                *guess = table.guess(hash);
                table.prefetch_guess(*guess);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tidemill_model::key::Key;

    use super::*;

    #[test]
    fn prefetched_slots_match_direct_lookups_across_hash_tables() {
        let hashes: Vec<_> = (0..200u32).map(|key| key.key_hash()).collect();
        let mut tables = [Table::new(), Table::new()];
        hashes.iter().enumerate().for_each(|(index, hash)| tables[index % 3 % 2].put(*hash, index, ()));
        let mut ahead = PrefetchedSlots::new();
        for count in [1, PREFETCH_BLOCK, PREFETCH_BLOCK + 1, 200] {
            for index in 0..count {
                let guess = ahead.guess(&hashes[..count], index, |index, _| tables.get(index % 3));
                assert!(tables.get(index % 3).is_none_or(|table| table.guess(hashes[index]) == guess));
            }
        }
    }
}
