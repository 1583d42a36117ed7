//! State that moves to RocksDB when spilling cannot help.

use std::sync::atomic::{AtomicUsize, Ordering};

use tidemill::{Environment, Windows};

use super::{BATCH, EVENTS, Event, SECOND, check, customer, environment, events, mix};

/// The length of the longest list of `Notes` that has come back from its encoding.
static LONGEST_DECODED: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Notes(#[serde(deserialize_with = "measured")] Vec<String>);

fn measured<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let notes: Vec<String> = serde::Deserialize::deserialize(from)?;
    LONGEST_DECODED.fetch_max(notes.len(), Ordering::SeqCst);
    Ok(notes)
}

#[test]
fn deferred_key_that_outgrows_the_memory_moves_to_rocksdb() {
    // The frequent key gets 3,000 notes, and exceeds the limit after a third of them.
    let add = |notes: &mut Notes, (key, number): Event| {
        let padding = if key == "customer-0" { 1000 } else { 0 };
        notes.0.push(format!("{number} {}", "x".repeat(padding)));
    };
    let mixed = |(key, notes): (String, Notes)| {
        let mut mixed = 0;
        for note in notes.0 {
            mix(&mut mixed, (String::new(), note.split_once(' ').unwrap().0.parse().unwrap()));
        }
        (key, mixed)
    };
    check(&[BATCH], |env| events(env).key_by_ref(customer).fold(Notes::default(), add).map(mixed).boxed());
    assert!(LONGEST_DECODED.swap(0, Ordering::SeqCst) > 900);
    check(&[BATCH], |env| {
        let windows = events(env).key_by_ref(customer).window(Windows::tumbling(20 * SECOND));
        windows.fold(Notes::default(), add).map(mixed).boxed()
    });
    assert!(LONGEST_DECODED.swap(0, Ordering::SeqCst) > 900);
    check(&[BATCH], |env| {
        let sessions = events(env).key_by_ref(customer).window(Windows::session(3 * SECOND));
        sessions.fold_merging(Notes::default(), add, |into, from| into.0.extend(from.0)).map(mixed).boxed()
    });
    assert!(LONGEST_DECODED.swap(0, Ordering::SeqCst) > 900);

    // All deferred records fit into one chunk, and the move must not wait for its end.
    let env = Environment::with_arguments(["-p", "1", BATCH, "-Dstate.memory.fixed-per-slot=20mb"]).unwrap();
    let add = |notes: &mut Notes, number: u64| {
        if number < 25_000 {
            notes.0.push("x".repeat(1000));
        } else {
            assert!(LONGEST_DECODED.load(Ordering::SeqCst) > 9_000, "the state has not moved");
        }
    };
    let notes = env.generate_sequence(0..25_001, None).key_by(|_| 0_u8).fold(Notes::default(), add);
    let lengths = notes.map(|(_, notes)| notes.0.len()).collect();
    assert_eq!(env.execute("one chunk").unwrap().collected(&lengths).unwrap(), [25_000]);
}

#[test]
fn records_that_meet_a_time_to_live_are_not_deferred() {
    let env = environment(&[BATCH, "-Dstate.memory.fixed-per-slot=200kb"]);
    let is_repeat = |seen: &mut Option<()>, _: &Event| seen.replace(()).is_some();
    let repeats = events(&env).key_by(|event| event.1 / 2).filter_with_state(is_repeat);
    let repeats = repeats.with_time_to_live(3600 * SECOND).collect();
    let ended = env.execute("repeats").unwrap();
    assert_eq!(ended.collected(&repeats).unwrap().len() as u64, EVENTS / 2);
    assert_eq!(ended.counter("spilled-bytes"), None);
}

/// Cannot be read back if it has reached 2.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "(u64, String)")]
struct Visits(u64, String);

impl TryFrom<(u64, String)> for Visits {
    type Error = &'static str;

    fn try_from((count, padding): (u64, String)) -> Result<Self, Self::Error> {
        if count == 2 && padding.len() > 100 { Err("the value is damaged") } else { Ok(Self(count, padding)) }
    }
}

#[test]
fn function_does_not_run_after_a_failed_read() {
    const KEYS: u64 = 3_000;
    static WRONG_COUNTS: AtomicUsize = AtomicUsize::new(0);
    let small = "-Dstate.backend.rocksdb.memory.fixed-per-slot=1mb";
    let env = environment(&[super::STREAMING, "-Dstate.backend.type=rocksdb", small]);
    let visit = |visits: &mut Visits, number: u64| {
        WRONG_COUNTS.fetch_add(usize::from(visits.0 != number / KEYS), Ordering::SeqCst);
        visits.0 += 1;
    };
    let numbers = env.generate_sequence(0..4 * KEYS, None).set_parallelism(1);
    numbers.key_by(|number| number % KEYS).fold(Visits(0, "x".repeat(2_000)), visit).discard();
    let failure = super::failure(env.execute("damaged"));
    assert!(failure.message.contains("the value is damaged"), "{failure}");
    assert_eq!(WRONG_COUNTS.load(Ordering::SeqCst), 0);
}
