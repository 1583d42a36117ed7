//! Records that are combined before the exchange give the results of those that are not.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};

use tidemill::testing::{TestHarness, TestStream};
use tidemill::{Aggregate, Environment, WatermarkStrategy, Windows};

use super::{Event, PerRecordWatermarks, event, key_of, timed, value_of};
use crate::rows::ms;
use crate::support::{SplitMix64, environment_in_mode, failure, sorted};

/// Returns disordered events, some of them late. Their keys repeat, then hardly do, and then repeat again.
fn events() -> Vec<Event> {
    let mut random = SplitMix64(3);
    let of = |number: i64| {
        let key = random.below(if (4_000..4_500).contains(&number) { 300 } else { 5 });
        let disorder = if random.below(20) == 0 { 900 } else { 50 };
        let time = number - random.below(disorder).cast_signed();
        Event { watermark: (number % 50 == 0).then_some(number - 51), ..event(key, time, random.below(100)) }
    };
    (0..20_000).map(of).collect()
}

#[test]
fn combined_counts_and_sums_equal_those_of_single_records() {
    let events = events();
    let mut windows = BTreeMap::<(u64, i64), (u64, u64)>::new();
    let mut watermark = i64::MIN;
    let mut late = 0;
    for event in &events {
        let last = event.time.div_euclid(200) * 200;
        late += i64::from(last + 399 <= watermark);
        for start in [last - 200, last].into_iter().filter(|start| start + 399 > watermark) {
            let (count, sum) = windows.entry((event.key, start)).or_default();
            *count += 1;
            *sum += event.value;
        }
        watermark = event.watermark.unwrap_or(watermark);
    }
    let expected = |of: fn(&(u64, u64)) -> u64| Vec::from_iter(windows.iter().map(|(id, it)| (*id, of(it))));
    for memory in ["1 gb", "1 b"] {
        let memory = format!("-Dstate.memory.fixed-per-slot={memory}");
        let env = Environment::with_arguments(["-p", "2", "-Dexecution.runtime-mode=streaming", &memory]).unwrap();
        let sliding = Windows::sliding(ms(400), ms(200));
        let windowed = || timed(&env, &events).key_by(key_of).window(sliding).with_window();
        let counts = windowed().count().map(|(key, window, count)| ((key, window.start), count)).collect();
        let sums = windowed().sum(value_of);
        let sums = sums.map(|(key, window, sum)| ((key, window.start), sum.value)).collect();
        let result = env.execute("combined").unwrap();
        assert!(sorted(result.collected(&counts).unwrap()) == expected(|it| it.0), "{memory}");
        assert!(sorted(result.collected(&sums).unwrap()) == expected(|it| it.1), "{memory}");
        assert_eq!(result.counter("late-records-dropped"), Some(2 * late));
    }
}

/// Counts the records that reach the window, and adds their values.
#[derive(Clone)]
struct Arrivals;

impl Aggregate<Event> for Arrivals {
    type Accumulator = [u64; 2];
    type Out = [u64; 2];

    fn create(&mut self) -> [u64; 2] {
        [0; 2]
    }

    fn add(&mut self, totals: &mut [u64; 2], event: Event) {
        self.merge(totals, [1, event.value]);
    }

    fn merge(&mut self, totals: &mut [u64; 2], [count, sum]: [u64; 2]) {
        totals[0] += count;
        totals[1] += sum;
    }

    fn result(&mut self, totals: [u64; 2]) -> [u64; 2] {
        totals
    }
}

#[test]
fn hot_key_is_combined_unless_keys_are_rare_or_windows_fire_again() {
    let arrivals = |rare_keys: u64, repeats: usize, lateness: u64| {
        let env = environment_in_mode(2, "batch");
        let keys = (1..=rare_keys).flat_map(|key| std::iter::repeat_n(key, repeats));
        let events: Vec<_> = keys.chain([0; 1_000]).map(|key| event(key, 0, 1)).collect();
        let add = |_: &u64, held: &mut Event, event: Event| {
            held.value += event.value;
            None
        };
        let windows = timed(&env, &events).key_by(key_of).window(Windows::tumbling(ms(10)));
        let totals =
            windows.allowed_lateness(ms(lateness)).aggregate_combined(add, Arrivals, |key, _, all| (*key, all));
        let totals = totals.collect();
        sorted(env.execute("arrivals").unwrap().collected(&totals).unwrap())[0].1
    };
    assert_eq!(arrivals(100, 1, 0), [1, 1_000]);
    assert_eq!(arrivals(34_000, 1, 0), [1_000, 1_000]);
    assert_eq!(arrivals(34_000, 3, 0), [1_000, 1_000]);
    assert_eq!(arrivals(100, 1, 5), [1_000, 1_000]);
}

/// Each list is combined by itself, because the harness sends a barrier after it. Its one subtask would not combine
/// bare numbers.
fn sum_of<N: tidemill::Data + Copy + std::ops::AddAssign>(lists: [Vec<N>; 2]) -> Vec<N> {
    let sum = |lists: TestStream<Vec<N>>| {
        let named = lists.flat_map(|list| list).map(|number| (String::new(), number));
        named.window_all(Windows::tumbling(ms(10))).sum(|it| &mut it.1).map(|(_, sum)| sum)
    };
    let mut harness = TestHarness::new(sum).unwrap();
    harness.push_all(lists.map(|list| (list, 1))).unwrap();
    harness.watermark(9).unwrap();
    harness.records()
}

#[test]
fn partial_sums_neither_overflow_nor_round() {
    assert_eq!(sum_of([vec![-100_i8], vec![100, 100]]), [100]);
    assert_eq!(sum_of([vec![1e16], vec![1.0, 1.0]]), [1e16]);
}

#[test]
fn sum_of_the_field_that_makes_the_key_keeps_its_groups() {
    let events: Vec<_> = (0..30).map(|value| event(0, 0, value)).collect();
    let env = environment_in_mode(2, "batch");
    // The selector panics for a value beyond those of the input.
    let key = |event: &Event| [0_u8, 1, 2].repeat(10)[usize::try_from(event.value).unwrap()];
    let rolling = timed(&env, &events).key_by(key).sum(value_of).collect();
    let reversed: Vec<_> = events.into_iter().rev().collect();
    let windows = timed(&env, &reversed).key_by(key).window(Windows::tumbling(ms(10)));
    let windowed = windows.sum(value_of).collect();
    let result = env.execute("sums").unwrap();
    for sums in [rolling, windowed] {
        assert_eq!(sorted(result.collected(&sums).unwrap()), [135, 145, 155].map(|sum| event(0, 0, sum)));
    }
}

#[test]
fn reduce_that_changes_its_key_fails_in_batch_mode() {
    let env = environment_in_mode(1, "batch");
    env.generate_sequence(0..6, None).key_by(|number| number % 3).reduce(|sum, number| *sum += number).discard();
    assert!(failure(env.execute("sums")).message.contains("has changed their key"));
}

#[test]
fn each_late_record_counts_although_it_was_combined() {
    let env = environment_in_mode(2, "streaming");
    let (fired, windows) = mpsc::channel();
    let windows = Arc::new(Mutex::new(windows));
    // The second producer gets its event after it has been idle, and knows nothing of the first one's watermark.
    let events = env.from_iter(move || {
        let windows = Arc::clone(&windows);
        let second = move || windows.lock().unwrap().recv().map(|count| event(1, 5, 10 * count)).unwrap();
        [Event { watermark: Some(9), ..event(0, 5, 4) }].into_iter().chain(std::iter::once_with(second))
    });
    let strategy = WatermarkStrategy::new(|event: &Event| event.time, PerRecordWatermarks).with_idleness(ms(5));
    events
        .partition_custom(|event, _| usize::from(event.key == 1))
        .assign_timestamps_and_watermarks(strategy)
        .set_parallelism(2)
        .flat_map(|event| 0..event.value)
        .window_all(Windows::tumbling(ms(10)))
        .count()
        .for_each(move |((), count)| fired.send(count).unwrap());
    assert_eq!(env.execute("late").unwrap().counter("late-records-dropped"), Some(40));
}
