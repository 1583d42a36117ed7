//! Compares paged maps and lists with the heap backend, and checks the cost of large collections.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tidemill_model::key_group::KeyGroupRange;

use super::*;
use crate::state::disk::rocks::tests::TestStore;
use crate::state::named::any_state::{AnyState, StateTableFactory};
use crate::state::named::list::ListTable;
use crate::state::named::map::MapStateEntries;
use crate::state::named::paged_map::PagedMaps;
use crate::state::named::time_to_live::{ExpiryChecker, TimeToLive};
use crate::state::{MapTable, sections};
use crate::support::clock::ProcessingClock;

const GROUPS: u32 = 4;
const RANGE: KeyGroupRange = KeyGroupRange(0..GROUPS);

struct StoreFixture {
    disk: TestStore,
    clock: Arc<AtomicI64>,
    expiry: Option<ExpiryChecker>,
}

impl StoreFixture {
    fn new(expires: bool) -> Self {
        let clock = Arc::new(AtomicI64::new(0));
        let time_to_live = TimeToLive::new(Duration::from_millis(600));
        let expiry = expires.then(|| ExpiryChecker::new(time_to_live, ProcessingClock::Manual(Arc::clone(&clock))));
        Self { disk: TestStore::of_groups(GROUPS), clock, expiry }
    }

    /// Opens a state on the heap and one on disk.
    fn open<S>(&self, name: i64, new: fn(&StateTableFactory<'_>, Option<ExpiryChecker>) -> S) -> [S; 2] {
        let both =
            [StateTableFactory::InMemory(&RANGE, GROUPS), StateTableFactory::OnDisk(&self.disk, name.to_string())];
        both.map(|tables| new(&tables, self.expiry.clone()))
    }

    /// Applies `step` to both backends. Periodically restores each from the other's savepoint.
    fn compare<S: AnyState<u64>>(
        &self,
        new: fn(&StateTableFactory<'_>, Option<ExpiryChecker>) -> S,
        mut step: impl FnMut(&mut [S; 2], String),
    ) {
        let mut both = self.open(0, new);
        for time in 1..=3_900 {
            self.clock.store(time, Ordering::Relaxed);
            step(&mut both, format!("{time:>900}"));
            for state in &mut both {
                state.sweep(usize::from(time % 10 == 0));
                state.settle();
            }
            if time % 1_000 == 0 {
                let frozen = both.each_mut().map(AnyState::freeze);
                self.disk.store.set_aside();
                both = self.open(time, new);
                for (state, frozen) in both.iter_mut().zip(frozen.iter().rev()) {
                    for (section, _) in sections(frozen.as_ref(), ValueEncoding::Described, GROUPS) {
                        state.restore(&section, self.expiry.as_ref().map(ExpiryChecker::stored)).unwrap();
                    }
                }
            }
        }
        if self.expiry.is_some() {
            self.clock.store(10_000, Ordering::Relaxed);
            assert!(self.stored_keys(&mut both[1]) > 0);
            both[1].sweep(1_000_000);
            assert_eq!(self.stored_keys(&mut both[1]), 0, "a sweep leaves nothing of keys that have ended");
        }
    }

    fn stored_keys(&self, state: &mut impl AnyState<u64>) -> u64 {
        let frozen = state.freeze();
        self.disk.store.set_aside();
        sections(frozen.as_ref(), ValueEncoding::Wire, GROUPS).into_iter().map(|(_, count)| count).sum()
    }
}

#[test]
fn paged_map_state_behaves_like_heap_map_state() {
    for expires in [false, true] {
        let mut random = fastrand::Rng::with_seed(1);
        StoreFixture::new(expires).compare(MapStateEntries::<u64, i32, String>::new, |both, value| {
            let key = random.u64(..3);
            let hash = key.key_hash();
            let entry = random.i32(-100..100);
            let action = random.u32(..1_000);
            let [heap, disk] = both.each_mut().map(|MapStateEntries { maps, .. }| -> Vec<String> {
                match action {
                    0 => maps.clear(hash, &key),
                    1..4 => maps.retain(hash, &key, &mut |other, _| other.abs_diff(entry) > 40),
                    4..6 => return (-100..100).filter_map(|entry| maps.remove(hash, &key, &entry)).collect(),
                    6..30 => {
                        return maps.iter(hash, &key, None).map(|(entry, value)| format!("{entry}{value}")).collect();
                    }
                    30..200 => return maps.remove(hash, &key, &entry).into_iter().collect(),
                    200..300 => return maps.get(hash, &key, &entry).into_iter().cloned().collect(),
                    300..400 => maps.get_mut(hash, &key, &entry).into_iter().for_each(|value| value.push('+')),
                    _ => maps.put(hash, &key, entry, value.clone()),
                }
                Vec::new()
            });
            assert!(heap == disk, "action {action} at {}", value.trim());
        });
    }
}

#[test]
fn paged_list_state_behaves_like_heap_list_state() {
    for expires in [false, true] {
        let mut random = fastrand::Rng::with_seed(2);
        StoreFixture::new(expires).compare(ListTable::<u64, String>::new, |both, value| {
            let key = random.u64(..3);
            let hash = key.key_hash();
            let action = random.usize(..1_000);
            let [heap, disk] = both.each_mut().map(|lists| {
                match action {
                    0..2 => return lists.clear(hash, &key),
                    2..4 => lists.set(hash, &key, vec![value.clone(); 3]),
                    4..12 => return lists.get(hash, &key).to_vec(),
                    _ => lists.extend(hash, &key, vec![value.clone(); action % 3]),
                }
                Vec::new()
            });
            assert!(heap == disk, "action {action} at {}", value.trim());
        });
    }
}

#[test]
fn a_map_that_outgrows_the_memory_stays_on_disk() {
    let disk = TestStore::of_groups(GROUPS);
    let tables = StateTableFactory::OnDisk(&disk, "large".to_owned());
    let mut maps = PagedMaps::<u64, u32, String> { whole: tables.open(), pages: tables.open_pages() };
    let hash = 7u64.key_hash();
    (0..10_000).for_each(|entry| maps.put(hash, &7, entry, format!("{entry:>200}")));
    assert_eq!(maps.get(hash, &7, &17).map(|value| value.trim()), Some("17"));
    assert_eq!(maps.iter(hash, &7, None).next().map(|(entry, _)| *entry), Some(0));
    assert_eq!(maps.pages.lent.len(), 1, "an iterator reads the pages that it reaches");
    let in_pages = maps.pages.table.memory_bytes(|_, page| 200 * page.entries().map_or(0, BTreeMap::len));
    let in_memory = in_pages + maps.whole.memory_bytes(|_, map| 200 * map.len());
    assert!(in_memory < 100_000, "{in_memory} of 2,000,000 bytes are in memory");
    assert!(maps.iter(hash, &7, None).map(|(entry, _)| *entry).eq(0..10_000));
    for first in [0, 63, 64, 5_000, 9_999, 10_000] {
        assert!(maps.iter(hash, &7, Some(first)).map(|(entry, _)| *entry).eq(first..10_000));
    }
    maps.settle();
}

#[test]
fn values_that_grow_in_place_are_evicted_to_disk() {
    let disk = TestStore::of_groups(GROUPS);
    let mut pages: PagedEntries<u64, u32, Vec<u64>> =
        StateTableFactory::OnDisk(&disk, "growing".to_owned()).open_pages();
    let hash = 7u64.key_hash();
    // Empty values all fit into memory, so no look-up misses while they grow.
    (0..1_000).for_each(|entry| pages.put(hash, &7, entry, Vec::new()));
    // The cache estimates memory from encoded sizes, and the encoding packs similar numbers.
    let mut random = fastrand::Rng::with_seed(1);
    for entry in 0..1_000 {
        (0..32).for_each(|_| pages.get_mut(hash, &7, &entry).unwrap().push(random.u64(..)));
    }
    pages.settle();
    let in_memory = pages
        .table
        .memory_bytes(|_, page| page.entries().into_iter().flatten().map(|(_, values)| 8 * values.len()).sum());
    assert!(in_memory < 100_000, "{in_memory} of 256,000 bytes are in memory");
    assert_eq!(pages.get(hash, &7, &0).map(Vec::len), Some(32));
}

#[test]
fn long_map_keys_leave_the_directory_small() {
    let mut pages = PagedEntries::new(KeyedTable::of(&KeyGroupRange(0..1), 1));
    let hash = 7_u64.key_hash();
    for number in 0..2_000 {
        let entry = format!("{number:04} abcdefghijklmnopqrst").repeat(40);
        pages.observe(&entry, &());
        pages.put(hash, &7_u64, entry, ());
    }
    assert!(pages.directory(hash, &7).unwrap().numbers().count() < 70);
}

#[test]
fn appends_leave_full_pages() {
    let mut pages = PagedEntries::new(KeyedTable::of(&KeyGroupRange(0..1), 1));
    let hash = 7_u64.key_hash();
    for entry in 0..10 * PAGE_ENTRIES_MAX {
        pages.put(hash, &7_u64, 2 * entry, ());
    }
    assert_eq!(pages.directory(hash, &7).unwrap().numbers().count(), 10);
    // An entry between two pages divides the earlier one in the middle, so the next ones find room.
    for entry in (PAGE_ENTRIES_MAX - 10..PAGE_ENTRIES_MAX).rev() {
        pages.put(hash, &7_u64, 2 * entry + 1, ());
    }
    assert_eq!(pages.directory(hash, &7).unwrap().numbers().count(), 11);
}

#[test]
fn page_is_refused_under_another_order_of_its_keys() {
    use std::cmp::Reverse;

    use super::page::{Page, PageDirectory};
    use crate::engine::snapshot::ValueEncoding::Wire;

    let mut directory = PageDirectory::new();
    for start in [10_u64, 20] {
        directory.link(start);
    }
    for page in [Page::Directory(directory), Page::Entries([(1, 0_u8), (2, 0)].into())] {
        let bytes = Wire.encode_entries(&[(&1_u8, &page)]).unwrap();
        assert_eq!(Wire.decode_entries::<u8, Page<u64, u8>>(&bytes).unwrap().len(), 1);
        let error = Wire.decode_entries::<u8, Page<Reverse<u64>, u8>>(&bytes).unwrap_err().to_string();
        assert!(error.contains("another order"), "{error}");
    }
}
