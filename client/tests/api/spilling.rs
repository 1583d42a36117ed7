//! Tests that results do not depend on whether state was spilled.

mod clock;
#[cfg(feature = "rocksdb")]
mod rocksdb;
mod skipped_fields;

use std::fmt::Debug;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tidemill::{
    BoxedStream, Collector, Data, Environment, KeyedContext, KeyedProcessFunction, ListState, MapState, StateRegistry,
    Timer, Trigger, UserError, WatermarkStrategy, Windows,
};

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

/// Each closure would compile its operator again, so the tests share this selector.
fn customer(event: &Event) -> &String {
    &event.0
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
        check(options, |env| events(env).key_by_ref(customer).window(windows()).fold(0, mix).boxed());
    }
}

#[test]
fn sliding_windows_merge_spilled_panes_in_their_order() {
    let merge = |mixed: &mut u64, later| mix(mixed, (String::new(), later));
    for options in modes() {
        check(options, |env| {
            let windows = events(env).key_by_ref(customer).window(Windows::sliding(15 * SECOND, 5 * SECOND));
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
    check(&[BATCH], |env| events(env).key_by_ref(customer).fold(0, mix).boxed());
}

#[test]
fn distinct_emits_first_records_that_are_not_late() {
    for options in modes() {
        check(options, |env| events(env).key_by_ref(customer).distinct().boxed());
        check(options, |env| {
            let first = events(env).key_by_ref(customer).distinct();
            first.key_by(|event| event.1 % 500).window(Windows::tumbling(2 * SECOND)).count().boxed()
        });
    }
}

#[test]
fn distinct_keeps_the_order_of_its_records() {
    for options in modes() {
        check(options, |env| {
            let first = events(env).key_by_ref(customer).distinct().set_parallelism(1);
            let numbered = first
                .key_by(|_| ())
                .map_with_state(|count: &mut Option<u64>, event: Event| (*count.insert(count.unwrap_or(0) + 1), event));
            numbered.boxed()
        });
    }
}

#[test]
fn window_join_emits_a_large_product_in_steps() {
    static AHEAD: AtomicI64 = AtomicI64::new(0);
    let env = environment(&[STREAMING]);
    let [left, right] = [0, 1].map(|_| events(&env).filter(|event| event.1 < 768).key_by(|event| event.1 % 256 / 255));
    let pairs = left.join(right).window(Windows::tumbling(SECOND)).apply(|left, right| {
        assert!(AHEAD.fetch_add(1, Ordering::Relaxed) < 10_000);
        left.1 * 768 + right.1
    });
    let pairs = pairs.inspect(|_| _ = AHEAD.fetch_sub(1, Ordering::Relaxed)).collect();
    let expected = (0..768 * 768).filter(|pair| pair / 768 % 256 / 255 == pair % 256 / 255);
    assert!(sorted(env.execute("product").unwrap().collected(&pairs).unwrap()).into_iter().eq(expected));
}

/// Emits what it has stored of a key, some time after each of the key's records.
#[derive(Clone, Default)]
struct ShowLater {
    numbers: ListState<u64>,
    by_digit: MapState<u64, u64>,
}

impl KeyedProcessFunction<String, Event> for ShowLater {
    type Out = (String, i64, usize, Option<u64>);

    fn open(&mut self, states: &mut StateRegistry<'_, String>) -> Result<(), UserError> {
        (self.numbers, self.by_digit) = (states.list("numbers")?, states.map("digits")?);
        Ok(())
    }

    fn process(
        &mut self,
        (_, number): Event,
        context: &mut KeyedContext<'_, String>,
        _: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        self.numbers.add(context, number);
        if let Some(earlier) = self.by_digit.get(context, &(number % 3)).copied() {
            context.delete_event_timer(earlier.cast_signed());
        }
        self.by_digit.put(context, number % 3, number);
        context.set_event_timer(number.cast_signed());
        context.set_processing_timer(i64::MAX - 1);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, String>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let (count, removed) = (self.numbers.get(context).len(), self.by_digit.remove(context, &0));
        out.emit((context.key().clone(), timer.time, count, removed));
        Ok(())
    }
}

#[test]
fn functions_with_states_and_timers_spill_in_batch_mode() {
    check(&[BATCH], |env| events(env).key_by_ref(customer).process(ShowLater::default()).boxed());
    check(&[BATCH], |env| {
        let sorted = events(env).key_by_ref(customer).sort_by_time().stream();
        sorted.key_by_ref(customer).window(Windows::tumbling(10 * SECOND)).fold(0, mix).boxed()
    });
}

#[test]
fn sessions_and_triggers_spill_in_batch_mode() {
    let keyed = |env: &Environment| events(env).key_by_ref(customer);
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
        let counts = events(env).key_by_ref(customer).window(Windows::tumbling(5 * SECOND)).count();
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

#[test]
fn timers_and_joins_survive_a_move_during_the_replay() {
    // The frequent key gets 3 MB of records.
    let long = |env: &Environment| {
        let lengthen = |(key, number): Event| (if key == "customer-0" { key.repeat(100) } else { key }, number);
        events(env).map(lengthen).key_by_ref(customer)
    };
    check(&[BATCH], |env| long(env).sort_by_time().stream().map(|event| event.1).boxed());
    check(&[BATCH], |env| {
        let joined = long(env).interval_join(long(env), 0, 10);
        joined.process(|left, right| (left.1, right.1)).boxed()
    });
}
