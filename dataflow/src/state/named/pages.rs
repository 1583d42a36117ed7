//! Splits large disk-backed maps and lists into pages that are read, written and evicted individually.
//!
//! The state's main table holds small collections whole, and an empty collection for each paged key. Pages are entries
//! of a second table, in their key's key group. They form a two-level B+ tree ordered by `Ord`. RocksDB cannot sort the
//! entries itself, because a user type's encoded bytes have a different order.

mod frozen;
mod page;

use std::collections::{BTreeMap, btree_map};

use tidemill_model::key::{Key, KeyHash};
use typed_arena::Arena;

use self::frozen::PagesSnapshot;
use self::page::{DIRECTORY, Page, PageDirectory, PageKey, page_hash};
use super::state_table::entries_from;
use crate::engine::snapshot::ValueEncoding;
use crate::record::Data;
use crate::state::{KeyedStateSnapshot, KeyedTable};

/// A page's target encoded size and maximum number of entries.
const PAGE_BYTES: usize = 4096;
const PAGE_ENTRIES_MAX: usize = 64;

/// The directory has one map key for each page. Pages with long keys are larger, so that it needs about this much for
/// each entry.
const DIRECTORY_BYTES_PER_ENTRY: usize = 8;

/// A collection that would fill more pages than this is split into pages.
const WHOLE_PAGES_MAX: usize = 2;

/// One in this many new entries is encoded to estimate the entry size.
const SAMPLED_EVERY: usize = 64;

/// The entries `U -> V` of the keys that have pages. Invariant: no page is empty, and a directory has a page.
pub(super) struct PagedEntries<K, U: Ord, V> {
    table: KeyedTable<PageKey<K>, Page<U, V>>,
    /// The moving average of an entry's encoded size.
    entry_bytes: usize,
    /// The same for its map key alone.
    key_bytes: usize,
    observed: usize,
    /// Copies of the pages that the last iterator has reached: its references outlive their eviction.
    lent: Arena<BTreeMap<U, V>>,
}

impl<K: Key, U: Ord + Data, V: Data> PagedEntries<K, U, V> {
    pub(super) fn new(table: KeyedTable<PageKey<K>, Page<U, V>>) -> Self {
        Self { table, entry_bytes: 1, key_bytes: 1, observed: 0, lent: Arena::new() }
    }

    /// Samples a new entry's size, whether or not its collection is paged.
    pub(super) fn observe(&mut self, entry: &U, value: &impl Data) {
        if self.observed.is_multiple_of(SAMPLED_EVERY) {
            let key_bytes = encoded_bytes(entry);
            let entry_bytes = key_bytes + encoded_bytes(value);
            let average =
                |before: usize, bytes: usize| if self.observed == 0 { bytes } else { (3 * before + bytes) / 4 };
            self.entry_bytes = average(self.entry_bytes, entry_bytes).max(1);
            self.key_bytes = average(self.key_bytes, key_bytes);
        }
        self.observed += 1;
    }

    /// Returns whether a collection of this length should be paged.
    pub(super) fn is_large(&self, length: usize) -> bool {
        length > WHOLE_PAGES_MAX * self.page_entries()
    }

    pub(super) fn get(&mut self, hash: KeyHash, key: &K, entry: &U) -> Option<&V> {
        let number = self.directory(hash, key)?.page_of(entry);
        read(&mut self.table, hash, key, number)?.entries()?.get(entry)
    }

    pub(super) fn get_mut(&mut self, hash: KeyHash, key: &K, entry: &U) -> Option<&mut V> {
        let number = self.directory(hash, key)?.page_of(entry);
        self.change(hash, key, number)?.entries_mut()?.get_mut(entry)
    }

    /// Returns the greatest entry of a key.
    pub(super) fn last(&mut self, hash: KeyHash, key: &K) -> Option<(&U, &V)> {
        let number = self.directory(hash, key)?.numbers().next_back()?;
        read(&mut self.table, hash, key, number)?.entries()?.last_key_value()
    }

    pub(super) fn has(&mut self, hash: KeyHash, key: &K) -> bool {
        self.directory(hash, key).is_some()
    }

    pub(super) fn put(&mut self, hash: KeyHash, key: &K, entry: U, value: V) {
        let Some(directory) = self.directory(hash, key) else {
            let directory = PageDirectory::new();
            let number = directory.page_of(&entry);
            let mut entries = BTreeMap::new();
            entries.insert(entry, value);
            self.create(hash, key, number, Page::Entries(entries));
            return self.create(hash, key, DIRECTORY, Page::Directory(directory));
        };
        let number = directory.page_of(&entry);
        let is_last_page = directory.numbers().next_back() == Some(number);
        let limit = self.page_entries();
        let Some(entries) = self.change(hash, key, number).and_then(Page::entries_mut) else { return };
        let is_append = is_last_page && entries.last_key_value().is_some_and(|(last, _)| *last < entry);
        entries.insert(entry, value);
        if entries.len() <= limit {
            return;
        }
        // Appends leave full pages behind, which are never written again.
        let kept = if is_append { entries.len() - 1 } else { entries.len() / 2 };
        let Some(start) = entries.keys().nth(kept).cloned() else { return };
        let upper = entries.split_off(&start);
        if let Some(Page::Directory(directory)) = self.change(hash, key, DIRECTORY) {
            let number = directory.link(start);
            self.create(hash, key, number, Page::Entries(upper));
        }
    }

    pub(super) fn remove(&mut self, hash: KeyHash, key: &K, entry: &U) -> Option<V> {
        let number = self.directory(hash, key)?.page_of(entry);
        let entries = self.change(hash, key, number)?.entries_mut()?;
        let removed = entries.remove(entry);
        if entries.is_empty() {
            self.unlink(hash, key, entry);
        }
        removed
    }

    /// Iterates in order, and reads a page when the iterator reaches it.
    pub(super) fn iter(&mut self, hash: KeyHash, key: K, mut first: Option<U>) -> impl Iterator<Item = (&U, &V)> {
        self.release_lent();
        let Self { table, lent, .. } = self;
        let lent = &*lent;
        let mut last: Option<&U> = None;
        let mut page = btree_map::Range::default();
        std::iter::from_fn(move || {
            loop {
                if let Some(entry) = page.next() {
                    return Some(entry);
                }
                let directory = read(table, hash, &key, DIRECTORY)?.directory()?;
                let number = match &first {
                    Some(first) => directory.page_of(first),
                    None => directory.page_after(last)?,
                };
                let entries = &*lent.alloc(read(table, hash, &key, number)?.entries()?.clone());
                last = Some(entries.last_key_value()?.0);
                page = entries_from(entries, first.take());
            }
        })
    }

    pub(super) fn retain(&mut self, hash: KeyHash, key: &K, keep: &mut dyn FnMut(&U, &mut V) -> bool) {
        let Some(directory) = self.directory(hash, key) else { return };
        for number in directory.numbers().collect::<Vec<_>>() {
            if let Some(former) = self.change(hash, key, number).and_then(|page| page.retain(keep)) {
                self.unlink(hash, key, &former);
            }
        }
    }

    /// Removes all pages of a key, and passes them to `each` in order.
    pub(super) fn drain(&mut self, hash: KeyHash, key: &K, mut each: impl FnMut(BTreeMap<U, V>)) {
        let Some(Page::Directory(directory)) = self.delete(hash, key, DIRECTORY) else { return };
        for number in directory.numbers() {
            if let Some(Page::Entries(entries)) = self.delete(hash, key, number) {
                each(entries);
            }
        }
    }

    /// Scans the next few pages and removes entries that `keep` rejects. Returns the keys that have lost their last
    /// page.
    pub(super) fn retain_some(&mut self, budget: usize, keep: &mut dyn FnMut(&U, &mut V) -> bool) -> Vec<K> {
        let mut emptied = Vec::new();
        self.table.retain_some(budget.div_ceil(self.page_entries().div_ceil(4)), &mut |place, page| {
            let Some(former) = page.retain(keep) else { return true };
            emptied.push((place.clone(), former));
            false
        });
        let mut ended = Vec::new();
        for (PageKey { key, number }, former) in emptied {
            let hash = key.key_hash();
            // A sweep that wraps around can report a page twice.
            if self.directory(hash, &key).is_some_and(|directory| directory.page_of(&former) == number) {
                self.unlink(hash, &key, &former);
                ended.extend((!self.has(hash, &key)).then_some(key));
            }
        }
        ended
    }

    pub(super) fn estimate_bytes(&self) -> usize {
        self.table.estimate_bytes()
    }

    pub(super) fn settle(&mut self) {
        self.release_lent();
    }

    /// Adds the pages to the main table's snapshot. Savepoints store whole collections, which `join` builds.
    pub(super) fn freeze<C: Data>(
        &mut self,
        whole: Box<dyn KeyedStateSnapshot>,
        join: fn(BTreeMap<U, V>) -> C,
    ) -> Box<dyn KeyedStateSnapshot> {
        Box::new(PagesSnapshot::<K, U, V, C>::new(whole, self.table.freeze_on_disk(), join))
    }

    fn page_entries(&self) -> usize {
        (PAGE_BYTES / self.entry_bytes).max(self.key_bytes / DIRECTORY_BYTES_PER_ENTRY).clamp(1, PAGE_ENTRIES_MAX)
    }

    fn release_lent(&mut self) {
        if self.lent.len() > 0 {
            self.lent = Arena::new();
        }
    }

    /// Deletes the page to which this entry belongs, and the directory with the last page.
    fn unlink(&mut self, hash: KeyHash, key: &K, entry: &U) {
        let Some(Page::Directory(directory)) = self.change(hash, key, DIRECTORY) else { return };
        let number = directory.page_of(entry);
        if !directory.unlink(entry) {
            self.delete(hash, key, DIRECTORY);
        }
        self.delete(hash, key, number);
    }

    fn directory(&mut self, hash: KeyHash, key: &K) -> Option<&PageDirectory<U>> {
        read(&mut self.table, hash, key, DIRECTORY)?.directory()
    }

    fn change(&mut self, hash: KeyHash, key: &K, number: u64) -> Option<&mut Page<U, V>> {
        let hash = page_hash(hash, number);
        // Pages also grow while no look-up misses, so each change makes room first.
        self.table.prepare(&[hash]);
        self.table.get_mut(hash, |other| other.is(key, number))
    }

    fn create(&mut self, hash: KeyHash, key: &K, number: u64, page: Page<U, V>) {
        self.table.put(page_hash(hash, number), &PageKey { key: key.clone(), number }, page);
    }

    fn delete(&mut self, hash: KeyHash, key: &K, number: u64) -> Option<Page<U, V>> {
        self.table.remove(page_hash(hash, number), |other| other.is(key, number))
    }
}

/// Returns 0 for a value that cannot be encoded. It fails the task when it is written.
fn encoded_bytes(value: &impl Data) -> usize {
    ValueEncoding::Wire.encode(value).map_or(0, |(_, bytes)| bytes.len())
}

fn read<'a, K: Key, P: Data>(
    table: &'a mut KeyedTable<PageKey<K>, P>,
    hash: KeyHash,
    key: &K,
    number: u64,
) -> Option<&'a P> {
    table.get(page_hash(hash, number), |other| other.is(key, number))
}

#[cfg(test)]
#[cfg(feature = "rocksdb")]
mod tests;
