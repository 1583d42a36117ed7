//! Compares RocksDB with the heap under the same accesses, snapshots and restores.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};
use tempfile::TempDir;
use tidemill_model::id::SubtaskIndex;
use tidemill_model::key::Key;
use tidemill_model::key_group::KeyGroupRange;

use super::*;
use crate::engine::snapshot::{StateId, ValueEncoding};
use crate::record::Data;
use crate::state::snapshot::frozen::decode_entries;
use crate::state::snapshot::kept::tests::sections;
use crate::state::{KeyedStateSnapshot, KeyedTable};

const GROUPS: u32 = 16;

/// A memory limit small enough to force constant eviction.
const TINY: usize = 64 * 1024;

pub(crate) struct TestStore {
    pub(crate) store: std::rc::Rc<RocksStore>,
    _folder: TempDir,
}

impl TestStore {
    /// Creates an empty store with little memory.
    pub(crate) fn of_groups(groups: u32) -> Self {
        Self::with_memory(groups, TINY)
    }

    fn with_memory(groups: u32, bytes: usize) -> Self {
        let folder = TempDir::new().unwrap();
        let range = KeyGroupRange::of(SubtaskIndex(0), 1, groups);
        let state = StoreFolder::make(folder.path().join("state")).unwrap();
        let store = RocksStore::open(state, bytes, (range, groups), Default::default(), Default::default()).unwrap();
        Self { store, _folder: folder }
    }

    pub(crate) fn table<K: Key, V: Data>(&self, name: &str) -> KeyedTable<K, V> {
        self.store.table(&id(name))
    }

    /// Runs a full compaction as the store's last one, so that its tables stay from then on.
    pub(crate) fn compact(&self) {
        self.store.opened.db.set_options(&[("disable_auto_compactions", "true")]).unwrap();
        self.store.opened.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }
}

fn range(subtask: u32, parallelism: u32) -> KeyGroupRange {
    KeyGroupRange::of(SubtaskIndex(subtask), parallelism, GROUPS)
}

fn id(name: &str) -> StateId {
    StateId { operator: "operator".to_owned(), name: name.to_owned() }
}

fn store(folder: &std::path::Path, range: &KeyGroupRange) -> std::rc::Rc<RocksStore> {
    let folder = StoreFolder::make(folder.to_owned()).unwrap();
    RocksStore::open(folder, TINY, (range.clone(), GROUPS), Default::default(), Default::default()).unwrap()
}

fn on_disk<V: Data>(store: &std::rc::Rc<RocksStore>, name: &str) -> KeyedTable<u64, V> {
    store.table(&id(name))
}

fn entries<V: Data>(frozen: &dyn KeyedStateSnapshot) -> BTreeMap<u64, V> {
    let mut all = BTreeMap::new();
    for (section, count) in sections(frozen, ValueEncoding::Described, GROUPS) {
        let before = all.len();
        decode_entries(&section, |key: u64, value: V| drop(all.insert(key, value))).unwrap();
        assert_eq!((all.len() - before) as u64, count);
    }
    all
}

/// Returns a deterministic pseudo-random number.
fn random(step: u64) -> u64 {
    step.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20
}

/// Applies the same batches to both tables.
fn work(disk: &mut KeyedTable<u64, String>, heap: &mut KeyedTable<u64, String>, batches: std::ops::Range<u64>) {
    for batch in batches {
        let steps: Vec<_> = (0..100).map(|step| random(batch * 100 + step)).collect();
        let hashes: Vec<_> = steps.iter().map(|step| (step % 5003).key_hash()).collect();
        disk.prepare(&hashes);
        for (step, hash) in steps.into_iter().zip(hashes) {
            let action = step / 5003 % 6;
            let key = step % 5003;
            match action {
                0 => assert_eq!(disk.get(hash, |other| *other == key), heap.get(hash, |other| *other == key)),
                1 => {
                    disk.put(hash, &key, step.to_string());
                    heap.put(hash, &key, step.to_string());
                }
                2 => assert_eq!(disk.remove(hash, |other| *other == key), heap.remove(hash, |other| *other == key)),
                _ => {
                    let one = disk.get_or_insert_with(hash, &key, || "new".to_owned());
                    let other = heap.get_or_insert_with(hash, &key, || "new".to_owned());
                    assert_eq!(one, other);
                    one.push_str("+1");
                    other.push_str("+1");
                }
            }
        }
    }
}

fn clear_long(table: &mut KeyedTable<u64, String>) {
    // The sweep only sees entries once they are on disk.
    drop(table.freeze());
    let written: Result<(), ()> = table.revise(|_, _, _| Ok(false));
    written.unwrap();
    table.retain_some(usize::MAX / 2, &mut |_, value| value.len() < 15);
}

#[test]
fn rocksdb_store_agrees_with_the_heap() {
    let folder = TempDir::new().unwrap();
    let all = range(0, 1);
    let store = store(&folder.path().join("state"), &all);
    let mut disk = on_disk::<String>(&store, "one");
    let mut other = on_disk::<u64>(&store, "other");
    let mut heap = KeyedTable::of(&all, GROUPS);
    other.put(7u64.key_hash(), &7, 77);
    for round in 0..4 {
        work(&mut disk, &mut heap, round * 100..round * 100 + 100);
        clear_long(&mut disk);
        clear_long(&mut heap);
        let on_disk = disk.freeze();
        let on_heap = heap.freeze();
        let others = other.freeze();
        store.set_aside();
        assert_eq!(entries::<String>(on_disk.as_ref()), entries(on_heap.as_ref()));
        assert_eq!(entries(others.as_ref()), BTreeMap::from([(7, 77u64)]));
    }
    let mut drained = BTreeMap::new();
    let shown: Result<(), ()> = disk.drain(|hash, key, value| {
        assert_eq!(key.key_hash(), hash);
        drained.insert(key, value);
        Ok(())
    });
    assert_eq!((shown, &drained), (Ok(()), &entries(heap.freeze().as_ref())));
    assert!(drained.len() > 1000, "{}", drained.len());
    assert_eq!(disk.get(7u64.key_hash(), |key| *key == 7), None);
    assert_eq!(other.get(7u64.key_hash(), |key| *key == 7), Some(&77));
}

/// Snapshots two states while the task continues. Each snapshot is written immediately, concurrently, later or never.
#[test]
fn snapshots_ignore_later_changes_regardless_of_the_writing_thread() {
    let folder = TempDir::new().unwrap();
    let all = range(0, 1);
    // With little memory the task must write before the snapshot writer does. The larger limit fits the whole state.
    for memory in [TINY, 16 * 1024 * 1024] {
        let state = StoreFolder::make(folder.path().join("state")).unwrap();
        let store =
            RocksStore::open(state, memory, (all.clone(), GROUPS), Default::default(), Default::default()).unwrap();
        let mut disk = on_disk::<String>(&store, "one");
        let mut other = on_disk::<u64>(&store, "other");
        let mut heap = KeyedTable::of(&all, GROUPS);
        for round in 0..12 {
            work(&mut disk, &mut heap, round * 30..round * 30 + 30);
            (0..50u64).for_each(|key| other.put(key.key_hash(), &key, round));
            let on_disk = disk.freeze();
            let on_heap = heap.freeze();
            let others = other.freeze();
            store.set_aside();
            let check = move || {
                assert_eq!(entries::<String>(on_disk.as_ref()), entries(on_heap.as_ref()));
                assert_eq!(entries(others.as_ref()), (0..50u64).map(|key| (key, round)).collect());
            };
            match round % 4 {
                // The snapshot is abandoned.
                0 => drop(check),
                1 => check(),
                // The snapshot is written during or after further changes.
                2 => std::thread::scope(|scope| {
                    scope.spawn(check);
                    work(&mut disk, &mut heap, 1_000 + round * 30..1_000 + round * 30 + 30);
                }),
                _ => {
                    work(&mut disk, &mut heap, 1_000 + round * 30..1_000 + round * 30 + 30);
                    (0..50u64).for_each(|key| other.put(key.key_hash(), &key, 99));
                    check();
                }
            }
        }
        let mut drained = BTreeMap::new();
        let shown: Result<(), ()> = disk.drain(|_, key, value| {
            drained.insert(key, value);
            Ok(())
        });
        assert_eq!((shown, drained), (Ok(()), entries(heap.freeze().as_ref())));
    }
}

#[test]
fn snapshot_defers_rocksdb_writes_to_its_async_phase() {
    let test = TestStore::with_memory(GROUPS, 16 * 1024 * 1024);
    let mut table = test.table::<u64, u64>("numbers");
    (0..3000u64).for_each(|key| table.put(key.key_hash(), &key, key));
    let written = || test.store.opened.db.property_int_value("rocksdb.estimate-num-keys").unwrap().unwrap();
    let frozen = table.freeze();
    test.store.set_aside();
    table.put(7u64.key_hash(), &7, 0);
    assert_eq!(written(), 0);
    assert_eq!(entries::<u64>(frozen.as_ref()).len(), 3000);
    assert_eq!(written(), 3000);
}

#[test]
fn store_snapshot_is_immutable_and_deletes_its_files_on_drop() {
    let folder = TempDir::new().unwrap();
    let all = range(0, 1);
    let path = folder.path().join("state");
    let store = store(&path, &all);
    let mut table = on_disk::<u64>(&store, "numbers");
    (0..3000u64).for_each(|key| table.put(key.key_hash(), &key, key));
    let frozen = table.freeze();
    store.set_aside();
    (0..6000u64).for_each(|key| table.put(key.key_hash(), &key, 0));
    let later = table.freeze();
    store.set_aside();
    drop((table, store));
    assert_eq!(entries(frozen.as_ref()), (0..3000u64).map(|key| (key, key)).collect());
    assert_eq!(entries(later.as_ref()), (0..6000u64).map(|key| (key, 0u64)).collect());
    drop((frozen, later));
    assert!(!path.exists(), "nothing is left");
}

/// Returns a table whose keys are all on disk, each with itself as its value.
fn cold_table(test: &TestStore, keys: u64) -> KeyedTable<u64, u64> {
    let mut heap = KeyedTable::of(&range(0, 1), GROUPS);
    for key in 0..keys {
        heap.put(key.key_hash(), &key, key);
    }
    let mut table = test.table("numbers");
    for (section, _) in sections(heap.freeze().as_ref(), ValueEncoding::Wire, GROUPS) {
        table.restore_section(&section).unwrap();
    }
    table
}

#[test]
fn refill_saves_lookups_and_keeps_changes() {
    let test = TestStore::with_memory(GROUPS, 16 * 1024 * 1024);
    let mut table = cold_table(&test, 20_000);
    for key in 0..100_u64 {
        table.remove(key.key_hash(), |other| *other == key);
    }
    for key in 100..200_u64 {
        table.put(key.key_hash(), &key, 0);
    }
    // The disk still has the old values, while the snapshot has not been written.
    let _unwritten = table.freeze();
    test.store.set_aside();
    for key in (0..20_000_u64).rev() {
        let expected = (key >= 100).then_some(if key < 200 { 0 } else { key });
        assert_eq!(table.get(key.key_hash(), |other| *other == key).copied(), expected);
    }
    assert!(test.store.misses.get() < 6_000, "{}", test.store.misses.get());
}

#[test]
fn refill_ends_if_the_state_cannot_fit() {
    let test = TestStore::with_memory(GROUPS, 1024 * 1024);
    let mut table = cold_table(&test, 50_000);
    for key in 0..1_000_u64 {
        assert_eq!(table.get(key.key_hash(), |other| *other == key), Some(&key));
    }
    let resident: usize = (0..GROUPS as usize).map(|group| table.keys_in(group)).sum();
    assert!(resident < 1_500, "{resident}");
}

#[test]
fn heap_snapshot_restores_into_rocksdb() {
    let folder = TempDir::new().unwrap();
    let half = range(1, 2);
    let mut heap = KeyedTable::of(&range(0, 1), GROUPS);
    (0..3000u64).for_each(|key| heap.put(key.key_hash(), &key, key));
    let store = store(&folder.path().join("state"), &half);
    let mut table = on_disk::<u64>(&store, "numbers");
    let frozen = heap.freeze();
    for (section, _) in sections(frozen.as_ref(), ValueEncoding::Wire, GROUPS) {
        if half.contains(section.group) {
            table.restore_section(&section).unwrap();
        }
    }
    for key in 0..3000u64 {
        let owned = half.contains(tidemill_model::key_group::KeyGroup::of(key.key_hash(), GROUPS));
        if owned {
            assert_eq!(table.get(key.key_hash(), |other| *other == key), Some(&key));
        }
    }
    let frozen = table.freeze();
    store.set_aside();
    let kept: BTreeMap<u64, u64> = entries(frozen.as_ref());
    let owned = |key: &u64| half.contains(tidemill_model::key_group::KeyGroup::of(key.key_hash(), GROUPS));
    assert_eq!(kept.keys().copied().collect::<Vec<_>>(), (0..3000u64).filter(owned).collect::<Vec<_>>());
}

#[test]
fn stores_rescale_from_two_to_three() {
    let folder = TempDir::new().unwrap();
    let mut frozen = Vec::new();
    for subtask in 0..2 {
        let groups = range(subtask, 2);
        let store = store(&folder.path().join(format!("old-{subtask}")), &groups);
        let mut table = on_disk::<u64>(&store, "numbers");
        for key in 0..3000u64 {
            if groups.contains(tidemill_model::key_group::KeyGroup::of(key.key_hash(), GROUPS)) {
                table.put(key.key_hash(), &key, key);
            }
        }
        frozen.push(table.freeze());
        store.set_aside();
    }
    let mut kept = BTreeMap::new();
    for subtask in 0..3 {
        let store = store(&folder.path().join(format!("new-{subtask}")), &range(subtask, 3));
        // Give the restored state's old number to another state.
        let _first = on_disk::<u64>(&store, "first");
        for old in &frozen {
            let stored = old.stored().unwrap();
            let states = BTreeMap::from([(id("numbers"), stored.number)]);
            store.take_over(stored.files.files().unwrap().folder(), &states).unwrap();
        }
        let mut table = on_disk::<u64>(&store, "numbers");
        let part = table.freeze();
        store.set_aside();
        kept.extend(entries::<u64>(part.as_ref()));
    }
    assert_eq!(kept, (0..3000u64).map(|key| (key, key)).collect());
}

#[test]
fn the_memory_of_a_store_does_not_grow_with_its_state() {
    const MEMORY: usize = 4 * 1024 * 1024;
    // Each table may exceed its limit by one batch.
    const BATCH: usize = 2 * 1000 * 300;
    let test = TestStore::with_memory(GROUPS, MEMORY);
    let mut tables = ["one", "other"].map(|name| test.table::<u64, String>(name));
    let property = |name| test.store.opened.db.property_int_value(name).unwrap().unwrap();
    let mut most = 0;
    let mut written = 0;
    for batch in 0..150 {
        let keys: Vec<_> = (0..1000).map(|step| random(batch * 1000 + step)).collect();
        let hashes: Vec<_> = keys.iter().map(Key::key_hash).collect();
        for table in &mut tables {
            table.prepare(&hashes);
            for (key, hash) in keys.iter().zip(&hashes) {
                let text = format!("{key:x}").repeat(10);
                written += text.len();
                table.put(*hash, key, text);
            }
        }
        let cached: usize = tables.iter().map(|table| table.memory_bytes(|_, text| text.capacity())).sum();
        let database = property("rocksdb.size-all-mem-tables") + property("rocksdb.block-cache-usage");
        most = most.max(cached + usize::try_from(database).unwrap());
    }
    assert!(written > 5 * MEMORY, "{written} bytes of state");
    assert!(most < MEMORY + BATCH, "{most} bytes of memory");
    assert!(most > MEMORY / 4, "{most} bytes of memory: most of it is for nothing");
}

thread_local! {
    static ENCODED: Cell<usize> = const { Cell::new(0) };
}

/// A string that counts its encodings.
#[derive(Clone, Deserialize)]
#[serde(transparent)]
struct SerializationCounter(String);

impl Serialize for SerializationCounter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_measured = std::any::type_name::<S>().contains("heap_bytes");
        ENCODED.set(ENCODED.get() + usize::from(!is_measured));
        self.0.serialize(serializer)
    }
}

#[test]
fn hot_value_larger_than_the_cache_is_not_written_with_every_batch() {
    const BATCHES: u32 = 1_000;
    let test = TestStore::of_groups(GROUPS);
    let mut table = test.table::<u64, SerializationCounter>("texts");
    for batch in 1..=u64::from(BATCHES) {
        let keys = [0, batch];
        table.prepare(&keys.map(|key| key.key_hash()));
        for key in keys {
            table
                .get_or_insert_with(key.key_hash(), &key, || SerializationCounter(String::new()))
                .0
                .push_str(&"x".repeat(1024));
        }
    }
    assert_eq!(table.get(0u64.key_hash(), |key| *key == 0).unwrap().0.len(), 1024 * BATCHES as usize);
    // Each small key is evicted once.
    let large = ENCODED.get().saturating_sub(BATCHES as usize);
    assert!(large < 200, "it was written {large} times");
}

#[test]
fn busy_values_are_not_written_when_others_leave() {
    const BUSY: u64 = 20;
    const BATCHES: u64 = 10_000;
    let test = TestStore::with_memory(GROUPS, 1 << 20);
    let mut table = test.table::<u64, SerializationCounter>("texts");
    for batch in 0..BATCHES {
        let keys = Vec::from_iter((0..BUSY).chain([BUSY + batch]));
        table.prepare(&Vec::from_iter(keys.iter().map(Key::key_hash)));
        for key in keys {
            table.put(key.key_hash(), &key, SerializationCounter(format!("{batch:>1000}")));
        }
    }
    // Each other key is written once, unless it is among the last few hundred.
    assert!((9_000..10_500).contains(&ENCODED.get()), "{} values were written", ENCODED.get());
}

#[test]
fn large_dirty_values_survive_evictions_and_snapshots() {
    let test = TestStore::of_groups(GROUPS);
    let mut table = test.table::<u64, String>("texts");
    let mut expected = BTreeMap::new();
    for step in 0..1_000 {
        let key = random(step) % 12;
        let text = format!("{step:04}").repeat(TINY / 16);
        table.prepare(&[key.key_hash()]);
        assert!(table.get(key.key_hash(), |other| *other == key) == expected.get(&key), "step {step}");
        table.put(key.key_hash(), &key, text.clone());
        expected.insert(key, text);
        if step % 50 == 49 {
            let frozen = table.freeze();
            test.store.set_aside();
            assert!(entries::<String>(frozen.as_ref()) == expected, "snapshot at step {step}");
        }
    }
}

#[test]
fn cache_counts_the_memory_of_new_and_growing_entries() {
    const BUDGET: usize = 4 << 20;
    // Equal numbers take almost no room when encoded.
    for (keys, changes) in [(20_000, 20_000), (200, 10_000)] {
        let disk = TestStore::with_memory(GROUPS, BUDGET);
        let mut table = disk.table::<u64, Vec<u64>>("lists");
        for change in 0..changes {
            let key = change % keys;
            table.prepare(&[key.key_hash()]);
            table.get_or_insert_with(key.key_hash(), &key, Vec::new).extend([0; 128]);
            if change % 500 == 0 {
                let bytes = table.memory_bytes(|_, list| size_of_val(&list[..]));
                assert!(bytes < BUDGET / 4 * 3, "{keys} keys: {bytes} bytes after {change} changes");
            }
        }
    }
}

#[test]
fn savepoint_converts_few_large_values_at_a_time() {
    let test = TestStore::of_groups(1);
    let mut table = test.table::<u64, String>("large");
    for key in 0..20_u64 {
        table.put(key.key_hash(), &key, "x".repeat(200_000));
    }
    let frozen = table.freeze();
    test.store.set_aside();
    let (section, count) = sections(&*frozen, ValueEncoding::Described, 1).remove(0);
    assert_eq!(count, 20);
    let first_chunk_bytes = u32::from_le_bytes(*section.bytes.first_chunk().unwrap());
    assert!(first_chunk_bytes < 1_500_000, "{first_chunk_bytes}");
}

#[test]
fn new_keys_need_no_lookup_and_stored_keys_are_found() {
    let test = TestStore::with_memory(GROUPS, 4 * TINY);
    let lookups = |table: &mut KeyedTable<u64, u64>, keys: std::ops::Range<u64>, stored_before: u64| {
        let before = test.store.misses.get();
        for key in keys {
            let found = std::mem::replace(table.get_or_insert_with(key.key_hash(), &key, || 0), 1);
            assert_eq!(found == 1, key < stored_before, "{key}");
        }
        test.store.misses.get() - before
    };
    let mut table = test.table("numbers");
    assert!(lookups(&mut table, 0..6_000, 0) < 400);
    lookups(&mut table, 0..6_000, 6_000);
    table.revise(|_, _, _| Ok::<_, ()>(false)).unwrap();
    // The table now knows as little of its store as a restored one.
    assert!((500..3_000).contains(&lookups(&mut table, 6_000..12_000, 6_000)));
    // These keys outgrow the filter.
    lookups(&mut table, 0..40_000, 12_000);
    lookups(&mut table, 0..40_000, 40_000);
}
