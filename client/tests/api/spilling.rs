//! Tests that results do not depend on whether state was spilled.

use std::fmt::Debug;
use std::time::Duration;

use tidemill::{BoxedStream, Data, Environment, Trigger, WatermarkStrategy, Windows};

use crate::support::{SplitMix64, failure, sorted};

const EVENTS: u64 = 30_000;
const SECOND: Duration = Duration::from_secs(1);
const STREAMING: &str = "-Dexecution.runtime-mode=streaming";
const BATCH: &str = "-Dexecution.runtime-mode=batch";

/// A key and a number, which is also the event time.
type Event = (String, u64);

/// Returns events from one subtask, so that their order is fixed. A tenth of them have the same key.
fn events(env: &Environment) -> BoxedStream<Event> {
    let event = |number: u64| {
        let key = if number.is_multiple_of(10) { 0 } else { SplitMix64(number).below(10_000) };
        (format!("customer-{key}"), number ^ 255)
    };
    let times = WatermarkStrategy::bounded_out_of_orderness(SECOND, |event: &Event| event.1.cast_signed());
    let numbers = env.generate_sequence(0..EVENTS, None).set_parallelism(1);
    numbers.map(event).assign_timestamps_and_watermarks(times.with_early_watermarks()).boxed()
}

/// Depends on the order of its calls.
fn mix(mixed: &mut u64, (_, number): Event) {
    *mixed = mixed.wrapping_mul(31).wrapping_add(number);
}

fn environment(options: &[&str]) -> Environment {
    Environment::with_arguments([&["-p", "2", "-Drestart-strategy.type=none"], options].concat()).unwrap()
}

/// Compares a job's results with ample memory, with some key groups on disk, and with two key groups that need dividing.
fn check<T: Data + Ord + Debug>(options: &[&str], build: impl Fn(&Environment) -> BoxedStream<T>) {
    let run = |further: &[&str]| {
        let env = environment(&[options, further].concat());
        let results = build(&env).collect();
        let ended = env.execute("spilling").unwrap();
        (sorted(ended.collected(&results).unwrap()), ended.counter("spilled-bytes").is_some())
    };
    let (expected, has_spilled) = run(&[]);
    assert!(expected.len() > 1_000 && !has_spilled);
    let little = "-Dstate.memory.fixed-per-slot=200kb";
    for further in [&[little][..], &[little, "-Dpipeline.max-parallelism=2"]] {
        let (found, has_spilled) = run(further);
        assert!(has_spilled && found == expected, "{options:?} {further:?}: {} of {}", found.len(), expected.len());
    }
}

fn modes() -> Vec<&'static [&'static str]> {
    let on_disk: &[&str] = &[STREAMING, "-Dstate.backend.type=rocksdb"];
    [&[STREAMING][..], &[BATCH]].into_iter().chain(cfg!(feature = "rocksdb").then_some(on_disk)).collect()
}

#[test]
fn tumbling_windows_fold_spilled_records_in_their_order() {
    for options in modes() {
        let windows = || Windows::tumbling(12 * SECOND);
        check(options, |env| events(env).key_by_ref(|event| &event.0).window(windows()).fold(0, mix).boxed());
    }
}

#[test]
fn sliding_windows_merge_spilled_panes_in_their_order() {
    let merge = |mixed: &mut u64, later| mix(mixed, (String::new(), later));
    for options in modes() {
        check(options, |env| {
            let windows = events(env).key_by_ref(|event| &event.0).window(Windows::sliding(15 * SECOND, 5 * SECOND));
            windows.fold_merging(0, mix, merge).boxed()
        });
    }
}

#[test]
fn window_joins_find_their_spilled_partners() {
    for options in modes() {
        check(options, |env| {
            let [left, right] = [0, 1].map(|shift| events(env).key_by(move |event| event.1 / 2 + shift));
            left.join(right).window(Windows::tumbling(20 * SECOND)).apply(|left, right| (left.1, right.1)).boxed()
        });
    }
}

#[test]
fn lists_of_few_keys_spill() {
    check(&[STREAMING], |env| {
        let windows = events(env).key_by(|event| event.1 % 8).window(Windows::tumbling(40 * SECOND));
        let lists = windows.fold(Vec::new(), |list: &mut Vec<Event>, event| list.push(event));
        lists.flat_map(|(_, list)| list.into_iter().enumerate()).boxed()
    });
}

#[test]
fn too_many_panes_take_their_spilled_contents_along() {
    check(&[STREAMING], |env| {
        let held_back = WatermarkStrategy::bounded_out_of_orderness(60 * SECOND, |event: &Event| event.1.cast_signed());
        let keyed = events(env).assign_timestamps_and_watermarks(held_back).key_by(|event| event.1 % 2);
        keyed.window(Windows::tumbling(Duration::from_millis(7))).fold(0, mix).boxed()
    });
}

#[test]
fn aggregates_spill_in_batch_mode() {
    check(&[BATCH], |env| events(env).key_by_ref(|event| &event.0).fold(0, mix).boxed());
}

#[test]
fn sessions_and_triggers_spill_in_batch_mode() {
    let keyed = |env: &Environment| events(env).key_by_ref(|event| &event.0);
    check(&[BATCH], |env| keyed(env).window(Windows::session(3 * SECOND)).count().boxed());
    check(&[BATCH], |env| keyed(env).count_window(2).fold(0, mix).boxed());
    check(&[BATCH], |env| keyed(env).window(Windows::whole_input()).fold(0, mix).boxed());
    check(&[BATCH], |env| {
        let windows = keyed(env).window(Windows::tumbling(10 * SECOND));
        windows.trigger(Trigger::continuous_event_time(4 * SECOND)).fold(0, mix).boxed()
    });
}

#[test]
fn deferred_windows_are_not_late_for_the_next_window() {
    check(&[BATCH], |env| {
        let counts = events(env).key_by_ref(|event| &event.0).window(Windows::tumbling(5 * SECOND)).count();
        let windows = counts.key_by_ref(|count| &count.0).window(Windows::tumbling(20 * SECOND));
        windows.sum(|count| &mut count.1).boxed()
    });
}

#[test]
fn panic_on_a_spilled_record_names_its_operator() {
    let env = environment(&[STREAMING, "-Dstate.memory.fixed-per-slot=1b"]);
    let windows = events(&env).key_by(|_| ()).window(Windows::tumbling(60 * SECOND));
    windows.fold(0, |_: &mut u8, event| assert!(event.1 != 29_000, "bad record")).name("Check").discard();
    let failure = failure(env.execute("spilling"));
    assert!(failure.message.contains("bad record") && failure.operator.as_deref() == Some("Check"), "{failure}");
}
