//! Tests of states with a manual clock and simple oracles.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tidemill_model::id::SubtaskIndex;
use tidemill_model::key_group::KeyGroup;

use super::*;
use crate::engine::snapshot::ValueEncoding;
use crate::state::{KeyedStateSnapshot, TimeToLive, decode_entries, sections};

const GROUPS: u32 = 16;

/// Returns a manual clock and its settable time.
fn clock() -> (ProcessingClock, Arc<AtomicI64>) {
    let time = Arc::new(AtomicI64::new(1_000));
    (ProcessingClock::Manual(Arc::clone(&time)), time)
}

/// Returns an in-memory store for all key groups, and its settable time.
fn store() -> (StateStore<u64>, Arc<AtomicI64>) {
    let (clock, time) = clock();
    (StateStore::of(KeyGroupRange::of(SubtaskIndex(0), 1, GROUPS), GROUPS, clock), time)
}

/// Returns one store per backend, each with its settable time.
fn stores() -> Vec<(StateStore<u64>, Arc<AtomicI64>)> {
    vec![
        store(),
        #[cfg(feature = "rocksdb")]
        {
            let (clock, time) = clock();
            (StateStore::on_disk(TestStore::of_groups(GROUPS), clock), time)
        },
    ]
}

fn descriptor(time_to_live: Option<TimeToLive>) -> StateDescriptor {
    let descriptor = StateDescriptor::new("state");
    match time_to_live {
        Some(time_to_live) => descriptor.with_time_to_live(time_to_live),
        None => descriptor,
    }
}

fn ten() -> TimeToLive {
    TimeToLive::new(Duration::from_millis(10))
}

fn value_table(store: &mut StateStore<u64>, time_to_live: Option<TimeToLive>) -> &mut ValueTable<u64, String> {
    let shape = (StateKind::Value, vec!["String"], None);
    let index = store.register(descriptor(time_to_live), shape, ValueTable::<u64, String>::new).unwrap();
    store.state(index)
}

fn list_table(store: &mut StateStore<u64>, time_to_live: Option<TimeToLive>) -> &mut ListTable<u64, u8> {
    let shape = (StateKind::List, vec!["u8"], None);
    let index = store.register(descriptor(time_to_live), shape, ListTable::<u64, u8>::new).unwrap();
    store.state(index)
}

fn maps(store: &mut StateStore<u64>, time_to_live: Option<TimeToLive>) -> &mut MapStateEntries<u64, u8, char> {
    let shape = (StateKind::Map, vec!["u8", "char"], None);
    let index = store.register(descriptor(time_to_live), shape, MapStateEntries::<u64, u8, char>::new).unwrap();
    store.state(index)
}

/// Freezes the store's first state, as at a barrier.
fn freeze(store: &mut StateStore<u64>) -> Box<dyn KeyedStateSnapshot> {
    let frozen = store.states[0].state.freeze();
    #[cfg(feature = "rocksdb")]
    if let StateStoreBackend::TestOnDisk(test) = &store.owner {
        test.store.set_aside();
        // Request the files as the snapshot writer does.
        frozen.stored().unwrap().files.files().unwrap();
    }
    frozen
}

/// Counts the keys in the store's first state, including expired keys.
fn held(store: &mut StateStore<u64>) -> usize {
    let frozen = freeze(store);
    let groups = 0..frozen.groups().len();
    usize::try_from(
        groups.map(|group| frozen.encode(group, ValueEncoding::Wire, &mut Vec::new()).unwrap()).sum::<u64>(),
    )
    .unwrap()
}

#[test]
fn state_name_is_registered_once_with_its_schema() {
    let (mut store, _) = store();
    let mut registry = StateRegistry::new(&mut store);
    registry.map::<u8, String>(descriptor(Some(ten()))).unwrap();
    let error = registry.value::<u8>("state").unwrap_err();
    assert!(error.to_string().starts_with("cannot register state \"state\": this operator already uses"), "{error}");
    let schema = store.states[0].schema.clone();
    assert_eq!((schema.name.as_str(), schema.kind), ("state", StateKind::Map));
    assert_eq!((schema.types, store.states[0].expiry.is_some()), (vec!["u8", "alloc::string::String"], true));
}

#[test]
fn value_expires_after_its_ttl() {
    for (mut store, clock) in stores() {
        let table = value_table(&mut store, Some(ten()));
        let hash = 7u64.key_hash();
        table.put(hash, &7, "a".to_owned());
        clock.store(1_009, Ordering::Relaxed);
        assert_eq!(table.get(hash, &7).map(String::as_str), Some("a"));
        table.get_mut(hash, &7).unwrap().push('b');
        clock.store(1_018, Ordering::Relaxed);
        assert_eq!(table.get(hash, &7).map(String::as_str), Some("ab"));
        clock.store(1_019, Ordering::Relaxed);
        assert_eq!(table.get(hash, &7), None);
        assert_eq!(table.get_or_insert_with(hash, &7, || "c".to_owned()), "c");
        clock.store(1_029, Ordering::Relaxed);
        assert_eq!(table.remove(hash, &7), None);
        assert_eq!(held(&mut store), 0);
    }
}

#[test]
fn read_refreshes_the_ttl_only_if_configured() {
    for (time_to_live, alive) in [(ten(), false), (ten().refreshed_by_reads(), true)] {
        let (mut store, clock) = store();
        let table = value_table(&mut store, Some(time_to_live));
        let hash = 7u64.key_hash();
        table.put(hash, &7, "a".to_owned());
        clock.store(1_009, Ordering::Relaxed);
        assert!(table.get(hash, &7).is_some());
        clock.store(1_018, Ordering::Relaxed);
        assert_eq!(table.get(hash, &7).is_some(), alive);
    }
}

#[test]
fn expired_values_are_cleared_incrementally() {
    for (mut store, clock) in stores() {
        let table = value_table(&mut store, Some(ten()));
        for key in 0..1_000u64 {
            table.put(key.key_hash(), &key, key.to_string());
        }
        clock.store(1_009, Ordering::Relaxed);
        for key in 0..10u64 {
            table.get_mut(key.key_hash(), &key).unwrap();
        }
        clock.store(1_010, Ordering::Relaxed);
        store.settle(1);
        assert!(held(&mut store) >= 1_000 - SWEPT_PER_RECORD, "no more than the budget at once");
        // There are at most eight slots per key, and moving to the next group also uses budget.
        for _ in 0..8_000 / SWEPT_PER_RECORD {
            store.settle(1);
        }
        assert_eq!(held(&mut store), 10);
    }
}

#[test]
fn list_elements_expire_individually() {
    for (mut store, clock) in stores() {
        let table = list_table(&mut store, Some(ten()));
        let hash = 7u64.key_hash();
        table.extend(hash, &7, [1, 2]);
        clock.store(1_005, Ordering::Relaxed);
        table.extend(hash, &7, [3]);
        // Expiry times stay ordered when the clock goes backwards.
        clock.store(1_001, Ordering::Relaxed);
        table.extend(hash, &7, [4]);
        clock.store(1_010, Ordering::Relaxed);
        assert_eq!(table.get(hash, &7), [3, 4]);
        clock.store(1_015, Ordering::Relaxed);
        assert!(table.get(hash, &7).is_empty());
        table.set(hash, &7, vec![5]);
        assert_eq!(table.get(hash, &7), [5]);
        clock.store(1_025, Ordering::Relaxed);
        assert!(table.clear(hash, &7).is_empty());
        table.set(hash, &7, vec![6]);
        clock.store(1_035, Ordering::Relaxed);
        // The sweep only sees entries once they are on disk.
        drop(freeze(&mut store));
        store.state::<ListTable<u64, u8>>(0).sweep(1_000);
        assert_eq!(held(&mut store), 0);
    }
}

#[test]
fn read_refreshes_a_whole_lists_ttl_if_configured() {
    for (mut store, clock) in stores() {
        let table = list_table(&mut store, Some(ten().refreshed_by_reads()));
        let hash = 7u64.key_hash();
        table.extend(hash, &7, [1]);
        clock.store(1_005, Ordering::Relaxed);
        table.extend(hash, &7, [2]);
        clock.store(1_009, Ordering::Relaxed);
        assert_eq!(table.get(hash, &7), [1, 2]);
        clock.store(1_018, Ordering::Relaxed);
        assert_eq!(table.clear(hash, &7), [1, 2]);
    }
}

#[test]
fn map_entries_expire_individually() {
    for (mut store, clock) in stores() {
        let table = &mut maps(&mut store, Some(ten())).maps;
        let hash = 7u64.key_hash();
        table.put(hash, &7, 1, 'a');
        clock.store(1_005, Ordering::Relaxed);
        table.put(hash, &7, 2, 'b');
        table.put(hash, &7, 3, 'c');
        clock.store(1_010, Ordering::Relaxed);
        assert_eq!(table.get(hash, &7, &1), None);
        assert_eq!(table.iter(hash, &7, None).collect::<Vec<_>>(), [(&2, &'b'), (&3, &'c')]);
        *table.get_mut(hash, &7, &3).unwrap() = 'd';
        clock.store(1_015, Ordering::Relaxed);
        assert_eq!(table.iter(hash, &7, None).collect::<Vec<_>>(), [(&3, &'d')]);
        assert_eq!(table.remove(hash, &7, &2), None);
        clock.store(1_020, Ordering::Relaxed);
        assert_eq!(table.remove(hash, &7, &3), None);
        assert_eq!(held(&mut store), 0);
    }
}

#[test]
fn maps_agree_with_an_oracle_and_empty_ones_take_no_room() {
    for (mut store, _) in stores() {
        let table = &mut maps(&mut store, None).maps;
        let mut oracle = BTreeMap::new();
        for step in 0..20_000u64 {
            let random = step.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20;
            let key = random % 37;
            let entry = u8::try_from(random / 37 % 5).unwrap();
            let letter = char::from(b'a');
            let hash = key.key_hash();
            match random / 1_000 % 8 {
                0..4 => {
                    table.put(hash, &key, entry, letter);
                    oracle.insert((key, entry), letter);
                }
                4..7 => assert_eq!(table.remove(hash, &key, &entry), oracle.remove(&(key, entry))),
                _ => {
                    table.clear(hash, &key);
                    oracle.retain(|(other, _), _| *other != key);
                }
            }
            let entries: Vec<_> = table.iter(hash, &key, None).map(|(entry, _)| (key, *entry)).collect();
            assert_eq!(entries, oracle.range((key, 0)..=(key, u8::MAX)).map(|(entry, _)| *entry).collect::<Vec<_>>());
        }
        let mut keys: Vec<_> = oracle.keys().map(|(key, _)| *key).collect();
        keys.dedup();
        assert_eq!(held(&mut store), keys.len());
    }
}

/// Registers a value state and a map state, with a time to live or in the form that cannot have one.
fn register_both(store: &mut StateStore<u64>, is_timed: bool) {
    let mut states = StateRegistry::new(store);
    if is_timed {
        states.value::<String>(StateDescriptor::new("value").with_time_to_live(ten())).unwrap();
        states.map::<u8, char>(StateDescriptor::new("map").with_time_to_live(ten())).unwrap();
    } else {
        states.never_timed_value::<String>("value").unwrap();
        states.never_timed_map::<u8, char>("map").unwrap();
    }
}

#[test]
fn never_timed_states_restore_only_entries_without_times() {
    let hash = 7u64.key_hash();
    for is_timed in [false, true] {
        let (mut before, _) = store();
        register_both(&mut before, is_timed);
        before.state::<ValueTable<u64, String>>(0).put(hash, &7, "seven".to_owned());
        before.state::<MapStateEntries<u64, u8, char>>(1).maps.put(hash, &7, 1, 'a');
        let (mut after, _) = store();
        register_both(&mut after, false);
        for (old, new) in before.states.iter_mut().zip(&mut after.states) {
            let was = old.expiry.as_ref().map(ExpiryChecker::stored);
            for (section, _) in sections(&*old.state.freeze(), ValueEncoding::Wire, GROUPS) {
                let refusal = new.state.restore(&section, was).err().map(|error| error.to_string());
                assert_eq!(refusal.map(|text| text.contains("has a time to live")), is_timed.then_some(true));
            }
        }
        let value = after.state::<ValueTable<u64, String>>(0).get(hash, &7).cloned();
        assert_eq!(value.as_deref(), (!is_timed).then_some("seven"));
        let entry = after.state::<MapStateEntries<u64, u8, char>>(1).maps.get(hash, &7, &1).copied();
        assert_eq!(entry, (!is_timed).then_some('a'));
    }
}

#[test]
fn key_group_snapshot_ignores_later_writes() {
    for (mut store, _) in stores() {
        let table = value_table(&mut store, None);
        for key in 0..100u64 {
            table.put(key.key_hash(), &key, key.to_string());
        }
        let frozen = freeze(&mut store);
        let versions = frozen.groups();
        let table = store.state::<ValueTable<u64, String>>(0);
        for key in 0..200u64 {
            table.put(key.key_hash(), &key, "changed".to_owned());
        }
        let mut seen = BTreeMap::new();
        assert_eq!(frozen.groups(), versions);
        for (section, _) in sections(frozen.as_ref(), ValueEncoding::Wire, GROUPS) {
            decode_entries(&section, |key: u64, value: String| drop(seen.insert(key, value))).unwrap();
        }
        assert_eq!(seen, (0..100u64).map(|key| (key, key.to_string())).collect());
    }
}

#[test]
fn key_group_version_changes_only_on_writes() {
    let (mut store, _) = store();
    let table = value_table(&mut store, None);
    for key in 0..100u64 {
        table.put(key.key_hash(), &key, key.to_string());
    }
    let versions = |store: &mut StateStore<u64>| store.states[0].state.freeze().groups();
    let first = versions(&mut store);
    assert_eq!(versions(&mut store), first);
    store.state::<ValueTable<u64, String>>(0).put(7u64.key_hash(), &7, "changed".to_owned());
    let changed: Vec<_> = versions(&mut store).into_iter().zip(first).filter(|(now, before)| now != before).collect();
    let group = KeyGroup::of(7u64.key_hash(), GROUPS);
    let (_, (_, before)) = changed[0];
    assert_eq!(changed, [((group, before + 1), (group, before))]);
}

#[test]
fn expired_values_go_without_records() {
    const KEYS: u64 = 3_000;
    for (mut store, time) in stores() {
        let values = value_table(&mut store, Some(TimeToLive::new(Duration::from_secs(10))));
        for key in 0..KEYS {
            values.put(key.key_hash(), &key, "value".to_owned());
        }
        let start = time.load(Ordering::SeqCst);
        for (until, expected) in [(0, KEYS), (9_000, KEYS), (20_000, 0)] {
            while time.load(Ordering::SeqCst) < start + until {
                time.store(store.sweep_at(time.load(Ordering::SeqCst)).unwrap(), Ordering::SeqCst);
            }
            let frozen = store.states[0].state.freeze();
            #[cfg(feature = "rocksdb")]
            if let StateStoreBackend::TestOnDisk(disk) = &store.owner {
                disk.store.set_aside();
            }
            let stored = crate::state::sections(&*frozen, crate::engine::snapshot::ValueEncoding::Wire, GROUPS);
            assert_eq!(stored.iter().map(|(_, keys)| keys).sum::<u64>(), expected, "after {until} ms");
        }
    }
}
