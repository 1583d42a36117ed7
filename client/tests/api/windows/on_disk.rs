//! Compares RocksDB with the heap for windows, joins and rolling aggregates whose state exceeds memory.

use tidemill::{Environment, RuntimeMode};

use super::oracles::{WindowOutputs, WindowSpec, run};
use super::{Event, environment, event, key_of, timed, value_of};

/// Sized with `KEYS` so that the windows of a tenth of the keys fill the memory set in `on_disk`.
const RECORDS: u64 = 30_000;
const KEYS: u64 = 3_000;

/// Creates an environment with RocksDB state and minimal memory.
fn on_disk(parallelism: u32) -> Environment {
    let parallelism = parallelism.to_string();
    let settings = [
        "restart-strategy.type=none",
        "state.backend.type=rocksdb",
        "state.backend.rocksdb.memory.fixed-per-slot=1 mb",
    ];
    let settings = settings.into_iter().flat_map(|setting| ["-D", setting]);
    Environment::with_arguments(["-p", &parallelism].into_iter().chain(settings)).unwrap()
}

/// Generates out-of-order records, some of them late.
fn events() -> Vec<Event> {
    let of = |number: u64| {
        let mixed = (number ^ number >> 7).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(31);
        let time = i64::try_from(number / 10).unwrap();
        // Some records exceed the allowed lateness.
        let back = if mixed.is_multiple_of(61) { 400 } else { i64::try_from(mixed % 40).unwrap() };
        Event {
            watermark: mixed.is_multiple_of(5).then_some(time - 25),
            ..event(mixed / 64 % KEYS, time - back, number)
        }
    };
    (0..RECORDS).map(of).collect()
}

fn check(shape: WindowSpec, lateness: i64) {
    let events = events();
    for parallelism in [1, 3] {
        let heap = environment(parallelism);
        let disk = on_disk(parallelism);
        for env in [&heap, &disk] {
            env.set_runtime_mode(RuntimeMode::Streaming);
        }
        let WindowOutputs { values, means, late } = run(&events, shape, lateness, &heap);
        let found = run(&events, shape, lateness, &disk);
        assert!(values[0].len() > 5_000 && late.len() > 100, "{} windows, {} late", values[0].len(), late.len());
        assert!(found.values == values && found.means == means, "{shape:?} differ with parallelism {parallelism}");
        assert_eq!(found.late, late);
    }
}

#[test]
fn overlapping_windows_agree_on_disk_and_heap() {
    check(WindowSpec::Regular { size: 100, slide: 50 }, 10);
}

#[test]
fn sessions_agree_on_disk_and_heap() {
    check(WindowSpec::Session { gap: 30 }, 0);
}

/// Runs an interval join and a rolling sum in one job. Avoids late records, because lateness depends on how the inputs
/// interleave.
fn joins_and_sums(env: &Environment) -> [Vec<(u64, u64)>; 2] {
    env.set_runtime_mode(RuntimeMode::Streaming);
    let events: Vec<Event> = events().into_iter().map(|event| Event { watermark: None, ..event }).collect();
    let events = timed(env, &events).share();
    let keyed = || events.stream().key_by(key_of);
    let joined = keyed().interval_join(keyed(), -200, 200).process(|left, right| (left.value, right.value)).collect();
    let sums = keyed().sum(value_of).map(|event| (event.key, event.value)).collect();
    let result = env.execute("joins and sums").unwrap();
    let mut joined = result.collected(&joined).unwrap();
    let mut sums = result.collected(&sums).unwrap();
    joined.sort_unstable();
    sums.sort_unstable();
    [joined, sums]
}

#[test]
fn joins_and_sums_agree_on_disk_and_heap() {
    let [joined, sums] = joins_and_sums(&environment(2));
    assert!(joined.len() > 30_000 && sums.len() == 30_000, "{} pairs, {} sums", joined.len(), sums.len());
    assert!(joins_and_sums(&on_disk(2)) == [joined, sums], "they differ");
}
