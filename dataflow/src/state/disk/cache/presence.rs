//! Knows most hashes that are not on disk, so that a new key costs no lookup.
//!
//! A Bloom filter has all stored hashes below a bound, apart from the resident ones. The bound starts at zero, because a
//! restored store is unknown. Each lookup that finds nothing pays for a few steps of a scan, which raises the bound. The
//! scan stops when the filter is half full, so a larger store is covered in part. A filter that has filled up, also with
//! hashes that were deleted since, starts anew.

use tidemill_model::key::KeyHash;

use super::CacheBackingStore;
use crate::state::distinct::key_filter::KeyFilter;

/// The filter takes this part of a cache's share, beside that share.
const MEMORY_PART: usize = 8;

/// A full filter lets a sixth of the absent hashes pass.
const BITS_PER_HASH_MIN: usize = 5;

/// Scanning this much of a store takes less time than a lookup.
const SCANNED_BYTES_PER_LOOKUP: usize = 128;

const LOOKUPS_PER_SCAN: usize = 256;

pub(super) struct StoredHashes {
    /// `None` while it would be empty.
    filter: Option<KeyFilter>,
    /// The number of different hashes in the filter.
    load: usize,
    /// The least hash of which the filter knows nothing. `None`: it covers all.
    bound: Option<KeyHash>,
    vain_lookups: usize,
}

impl StoredHashes {
    pub(super) fn unknown() -> Self {
        Self { filter: None, load: 0, bound: Some(KeyHash(0)), vain_lookups: 0 }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.filter.as_ref().map_or(0, KeyFilter::memory_bytes)
    }

    fn capacity(&self) -> usize {
        8 * self.memory_bytes() / BITS_PER_HASH_MIN
    }

    fn covers(&self, hash: KeyHash) -> bool {
        self.bound.is_none_or(|bound| hash < bound)
    }

    /// Removes the hashes that are surely not on disk.
    pub(super) fn retain_possible(&self, hashes: &mut Vec<KeyHash>) {
        hashes.retain(|hash| !self.covers(*hash) || self.filter.as_ref().is_some_and(|filter| filter.may_have(*hash)));
    }

    /// Notes that a hash is on disk. `share` is the cache's memory.
    pub(super) fn add(&mut self, hash: KeyHash, share: usize) {
        if !self.covers(hash) {
            return;
        }
        let filter = self.filter.get_or_insert_with(|| KeyFilter::with_bytes(share / MEMORY_PART));
        if !filter.may_have(hash) {
            filter.add_all(&[hash]);
            self.load += 1;
        }
        if self.load > self.capacity() {
            *self = Self::unknown();
        }
    }

    /// Counts lookups that have found nothing, and scans when they have paid for it.
    pub(super) fn learn(&mut self, vain_lookups: usize, disk: &mut dyn CacheBackingStore, share: usize) {
        let Some(from) = self.bound.filter(|_| self.load <= self.capacity() / 2) else { return };
        self.vain_lookups += vain_lookups;
        if self.vain_lookups < LOOKUPS_PER_SCAN {
            return;
        }
        let mut hashes = Vec::new();
        self.bound =
            disk.scan_hashes(from, std::mem::take(&mut self.vain_lookups) * SCANNED_BYTES_PER_LOOKUP, &mut hashes);
        for hash in hashes {
            self.add(hash, share);
        }
    }
}
