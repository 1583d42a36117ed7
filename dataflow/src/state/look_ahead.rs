//! Prepares the look-ups of a batch, so that their cache misses overlap.

use tidemill_model::key::KeyHash;

use super::table::Table;

/// The number of keys that are prepared together: their buckets and slots fit into the first-level cache.
const KEYS: usize = 128;

/// The guessed slots of the keys that come next.
#[derive(Debug)]
pub(super) struct LookAhead(Box<[u32; KEYS]>);

impl LookAhead {
    pub(super) fn new() -> Self {
        Self(Box::new([0; KEYS]))
    }

    /// Returns a guess for the slot of `hashes[index]`, which has been prefetched. Indexes must count up from 0.
    /// `table` finds the table of an index and its hash.
    #[inline(always)]
    pub(super) fn guess<'a, K: 'a, V: 'a>(
        &mut self,
        hashes: &[KeyHash],
        index: usize,
        table: impl Fn(usize, KeyHash) -> Option<&'a Table<K, V>>,
    ) -> u32 {
        if index.is_multiple_of(KEYS) {
            self.prepare(hashes, index, table);
        }
        self.0[index % KEYS]
    }

    /// Returns the guess for the key so far behind `index`; `None` if it has not been prepared.
    #[inline(always)]
    pub(super) fn peek(&self, index: usize, distance: usize) -> Option<u32> {
        self.0.get(index % KEYS + distance).copied()
    }

    /// Short loops have many misses under way at once, which one loop for all steps has not.
    #[inline(never)]
    fn prepare<'a, K: 'a, V: 'a>(
        &mut self,
        hashes: &[KeyHash],
        first: usize,
        table: impl Fn(usize, KeyHash) -> Option<&'a Table<K, V>>,
    ) {
        let hashes = &hashes[first..hashes.len().min(first + KEYS)];
        let mut tables = [None; KEYS];
        for (offset, (&hash, found)) in hashes.iter().zip(&mut tables).enumerate() {
            *found = table(first + offset, hash).inspect(|table| table.prefetch_index(hash));
        }
        for ((&hash, table), guess) in hashes.iter().zip(&tables).zip(self.0.iter_mut()) {
            if let Some(table) = table {
                *guess = table.guess(hash);
                table.prefetch_slot(*guess);
            }
        }
    }
}
