//! The cache of a disk-backed state. It tracks which entries are resident in the tables of [`KeyGroupTables`].
//!
//! All entries of a hash are loaded together, and hashes are loaded in batches. Dirty entries are written back when
//! memory runs short, or handed to the snapshot writer in shared tables. Eviction approximates LRU with the
//! second-chance algorithm.

use std::rc::Rc;

use tidemill_model::key::{Key, KeyHash};

use self::presence::StoredHashes;
use self::residency::CacheEntryMetadata;
use self::sizes::{GrowthEstimate, owned_bytes};
use super::dirty_entries::DirtyEntries;
use super::table_cache::{EntryConsumer, EntryReviser, TableCache};
use crate::record::Data;
use crate::state::KeyedStateSnapshot;
use crate::state::heap::groups::KeyGroupTables;
use crate::state::heap::table::Table;
use crate::state::snapshot::changes::stored_hash;
use crate::user_error::UserError;

mod disk;
mod eviction;
mod memory;
mod presence;
mod residency;
mod sizes;

pub(crate) use self::disk::CacheBackingStore;
pub(crate) use self::memory::CacheMemoryBudget;
pub(in crate::state) use self::memory::CacheMemoryShare;

/// Number of hashes read at a time during a full scan.
const SCANNED_AT_ONCE: usize = 4096;

/// Number of in-memory slots that cost as much to scan as one hash on disk.
const SLOTS_PER_SCAN: usize = 16;

/// Tracks a state's resident entries, and owns the disk that holds the rest.
pub(crate) struct Cache<K, V> {
    disk: Box<dyn CacheBackingStore<K, V>>,
    resident: Table<(), CacheEntryMetadata>,
    /// Number of snapshots taken, plus one. Invariant: changes from earlier epochs have been written back or handed
    /// over.
    epoch: u32,
    /// Hashes changed in this epoch. Invariant: each occurs as often as in `evicted`, plus once if it is dirty.
    changed: Vec<KeyHash>,
    /// Hashes in `changed` that were written back on eviction.
    evicted: Vec<KeyHash>,
    growth: GrowthEstimate,
    /// Estimated memory of the resident hashes.
    bytes: usize,
    /// The part of `bytes` that is exempt from the limit because it belongs to large, active hashes. Includes 50%
    /// headroom, so that growing hashes are measured only occasionally.
    spared_bytes: usize,
    memory: CacheMemoryShare,
    /// The eviction cursor; `None` until the first eviction.
    hand: Option<usize>,
    /// The cursor of [`retain_some`](Self::retain_some).
    scanned_to: KeyHash,
    missing: Vec<KeyHash>,
    stored: StoredHashes,
}

impl<K: Key, V: Data> Cache<K, V> {
    /// Creates an empty cache, limited to roughly its share of `memory`.
    pub(crate) fn new(disk: Box<dyn CacheBackingStore<K, V>>, memory: &Rc<CacheMemoryBudget>) -> Self {
        Self {
            disk,
            resident: Table::new(),
            epoch: CacheEntryMetadata::UNCHANGED + 1,
            changed: Vec::new(),
            evicted: Vec::new(),
            growth: GrowthEstimate::default(),
            bytes: 0,
            spared_bytes: 0,
            memory: CacheMemoryShare::of(memory),
            hand: None,
            scanned_to: KeyHash(0),
            missing: Vec::new(),
            stored: StoredHashes::unknown(),
        }
    }

    /// Whether entries own heap memory.
    const ON_HEAP: bool = std::mem::needs_drop::<(K, V)>();

    /// Slot memory per hash. Tables have up to twice as many slots as entries, unless eviction keeps them full.
    const SLOT_BYTES: usize = (Table::<K, V>::slot_bytes() + Table::<(), CacheEntryMetadata>::slot_bytes())
        * if Self::ON_HEAP { 2 } else { 1 };

    fn residency(&mut self, hash: KeyHash) -> Option<&mut CacheEntryMetadata> {
        self.resident.get_mut(hash, |()| true)
    }
}

impl<K: Key, V: Data> Cache<K, V> {
    fn read_missing(&mut self, groups: &mut KeyGroupTables<K, V>) {
        self.bytes += self.missing.len() * Self::SLOT_BYTES;
        self.stored.retain_possible(&mut self.missing);
        if self.missing.is_empty() {
            return;
        }
        self.missing.sort_unstable();
        let mut vain_lookups = self.missing.len();
        let resident = &mut self.resident;
        let bytes = &mut self.bytes;
        self.disk.read(&self.missing, &mut |hash, entries| {
            vain_lookups -= 1;
            let table = groups.table_mut(hash);
            entries.into_iter().for_each(|(key, value)| table.put(hash, key, value));
            let heap_bytes = owned_bytes(table, hash);
            if let Some(residency) = resident.get_mut(hash, |()| true) {
                residency.heap_bytes = heap_bytes;
                *bytes += usize::try_from(heap_bytes).unwrap_or(usize::MAX);
            }
        });
        self.missing.clear();
        self.stored.learn(vain_lookups, self.disk.as_mut(), self.memory.bytes());
    }

    /// Writes all dirty entries to disk.
    fn write_back(&mut self, groups: &KeyGroupTables<K, V>) {
        self.write_back_up_to(usize::MAX, groups);
    }

    /// Measures all dirty hashes, and writes those that own at most `bytes_max`. The others stay dirty.
    fn write_back_up_to(&mut self, bytes_max: usize, groups: &KeyGroupTables<K, V>) {
        self.disk.settle();
        let mut changed = std::mem::take(&mut self.changed);
        changed.sort_unstable();
        // A hash that stays dirty must be listed once, because an eviction cancels one listing.
        changed.dedup();
        let mut entries: Vec<(&K, &V)> = Vec::new();
        for hash in changed {
            let residency = self.resident.get_mut(hash, |()| true);
            let Some(residency) = residency.filter(|residency| residency.changed_in() == self.epoch) else { continue };
            let heap_bytes = owned_bytes(groups.table(hash), hash);
            let before = std::mem::replace(&mut residency.heap_bytes, heap_bytes);
            self.bytes = (self.bytes + heap_bytes as usize).saturating_sub(before as usize);
            if heap_bytes as usize > bytes_max {
                self.changed.push(hash);
                continue;
            }
            entries.clear();
            entries.extend(groups.table(hash).of_hash(hash));
            self.disk.write(hash, &entries);
            residency.set_changed_in(CacheEntryMetadata::UNCHANGED);
        }
        self.disk.commit();
        self.evicted.clear();
    }

    /// Empties the cache, which must have been written back.
    fn forget_resident(&mut self, groups: &mut KeyGroupTables<K, V>) {
        for (hash, _, _) in self.resident.drain() {
            groups.table_mut(hash).retain_hash(hash, |_, _| false);
        }
        self.bytes = 0;
        self.spared_bytes = 0;
        self.stored = StoredHashes::unknown();
    }
}

impl<K: Key, V: Data> TableCache<K, V> for Cache<K, V> {
    fn check(&mut self) -> Result<(), UserError> {
        self.disk.check()
    }

    fn prepare(&mut self, hashes: &mut dyn Iterator<Item = KeyHash>, groups: &mut KeyGroupTables<K, V>) {
        self.measure_last_change(groups);
        self.make_room(groups);
        self.missing.extend(hashes.map(stored_hash));
        self.missing.iter().for_each(|&hash| self.resident.prefetch_index(hash));
        self.missing.iter().for_each(|&hash| self.resident.prefetch_guess(self.resident.guess(hash)));
        self.missing.retain(|&hash| match self.resident.find(hash, |()| true) {
            Some(slot) => {
                self.resident.entry(slot).1.set_used();
                false
            }
            None => {
                self.resident.add(hash, (), CacheEntryMetadata::new());
                groups.table(hash).prefetch_index(hash);
                true
            }
        });
        self.read_missing(groups);
    }

    fn look(&mut self, hash: KeyHash, groups: &mut KeyGroupTables<K, V>) {
        match self.residency(stored_hash(hash)) {
            Some(residency) => residency.set_used(),
            None => self.prepare(&mut [hash].into_iter(), groups),
        }
    }

    fn change(&mut self, hash: KeyHash, groups: &mut KeyGroupTables<K, V>) {
        let hash = stored_hash(hash);
        self.look(hash, groups);
        self.measure_last_change(groups);
        let Some(residency) = self.resident.get_mut(hash, |()| true) else { return };
        if Self::ON_HEAP {
            self.bytes += self.growth.note_change(hash, residency);
        }
        if residency.changed_in() != self.epoch {
            residency.set_changed_in(self.epoch);
            self.changed.push(hash);
        }
    }

    fn peek(&mut self, hashes: &[KeyHash], each: &mut dyn FnMut(KeyHash, &V)) {
        self.disk.read(hashes, &mut |hash, entries| entries.iter().for_each(|(_, value)| each(hash, value)));
    }

    fn slot_count(&self) -> usize {
        self.disk.hashes_max().saturating_mul(SLOTS_PER_SCAN)
    }

    fn retain_some(
        &mut self,
        budget: usize,
        groups: &mut KeyGroupTables<K, V>,
        keep: &mut dyn FnMut(&K, &mut V) -> bool,
    ) {
        if !self.disk.is_settled() {
            // Skip this sweep instead of waiting for the snapshot writer.
            return;
        }
        let resident = &mut self.resident;
        let mut in_memory = Vec::new();
        let mut rewritten = Vec::new();
        let mut left = budget.div_ceil(SLOTS_PER_SCAN);
        // Wrap around once at the end.
        for _ in 0..2 {
            let mut seen = 0;
            let next = self.disk.scan(self.scanned_to, left, &mut |hash, mut entries| {
                seen += 1;
                if resident.get(hash, |()| true).is_some() {
                    in_memory.push(hash);
                    return;
                }
                let before = entries.len();
                entries.retain_mut(|(key, value)| keep(key, value));
                if entries.len() < before {
                    rewritten.push((hash, entries));
                }
            });
            let from_the_beginning = self.scanned_to == KeyHash(0);
            self.scanned_to = next.unwrap_or(KeyHash(0));
            left = left.saturating_sub(seen);
            if next.is_some() || from_the_beginning || left == 0 {
                break;
            }
        }
        for (hash, entries) in &rewritten {
            let entries: Vec<(&K, &V)> = entries.iter().map(|(key, value)| (key, value)).collect();
            self.disk.write(*hash, &entries);
        }
        self.disk.commit();
        for hash in in_memory {
            if groups.table_mut(hash).retain_hash(hash, &mut *keep) > 0 {
                self.change(hash, groups);
            }
        }
    }

    fn revise(&mut self, groups: &mut KeyGroupTables<K, V>, each: EntryReviser<'_, K, V>) {
        self.write_back(groups);
        self.forget_resident(groups);
        let mut from = Some(KeyHash(0));
        while let Some(start) = from {
            let mut revised = Vec::new();
            from = self.disk.scan(start, SCANNED_AT_ONCE, &mut |hash, mut entries| {
                let mut changed = false;
                entries.iter_mut().for_each(|(key, value)| changed |= each(hash, key, value));
                if changed {
                    revised.push((hash, entries));
                }
            });
            for (hash, entries) in &revised {
                self.disk.write(*hash, &entries.iter().map(|(key, value)| (key, value)).collect::<Vec<_>>());
            }
            self.disk.commit();
        }
    }

    fn drain(&mut self, groups: &mut KeyGroupTables<K, V>, each: EntryConsumer<'_, K, V>) {
        self.write_back(groups);
        let mut from = Some(KeyHash(0));
        let mut goes_on = true;
        while let Some(start) = from.filter(|_| goes_on) {
            from = self.disk.scan(start, SCANNED_AT_ONCE, &mut |hash, entries| {
                for (key, value) in entries {
                    goes_on = goes_on && each(hash, key, value);
                }
            });
        }
        if !goes_on {
            return;
        }
        self.forget_resident(groups);
        self.disk.clear();
    }

    fn take_in(&mut self, entries: Vec<(KeyHash, K, V)>) {
        self.stored = StoredHashes::unknown();
        // Sorting places moves no values, and its code is the same for all types.
        let mut order: Vec<(KeyHash, usize)> = entries.iter().map(|entry| stored_hash(entry.0)).zip(0..).collect();
        order.sort_unstable();
        let mut of_hash = Vec::new();
        for together in order.chunk_by(|one, other| one.0 == other.0) {
            of_hash.clear();
            for &(_, place) in together {
                let (_, key, value) = &entries[place];
                of_hash.push((key, value));
            }
            self.disk.write(together[0].0, &of_hash);
        }
        self.disk.commit();
    }

    fn freeze(&mut self, groups: &mut KeyGroupTables<K, V>) -> Box<dyn KeyedStateSnapshot> {
        let changed = std::mem::take(&mut self.changed);
        let evicted = std::mem::take(&mut self.evicted);
        self.epoch += 1;
        self.disk.freeze(DirtyEntries::new(groups.share(), changed, evicted))
    }

    fn index_bytes(&self) -> usize {
        self.resident.slot_count() * Table::<(), CacheEntryMetadata>::slot_bytes() + self.stored.memory_bytes()
    }
}
