//! All paths of windows give the same values, in time that is linear in their input.

use std::time::Duration;

use tidemill::testing::{TestHarness, TestStream};
use tidemill::{BoxedStream, Trigger, WatermarkStrategy, Windows};

use crate::rows::{Row, Sum, environment, ms, sessions, sliding, summed, timed};

#[test]
fn nan_does_not_mask_the_maximum() {
    let env = environment("batch", 1);
    let readings = env.from_collection(vec![(0, f64::NAN), (1, 1.0), (6, f64::NAN), (7, 9.0)]);
    let readings =
        readings.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|row: &(i64, f64)| row.0)).share();
    let greatest = |slide| {
        readings.stream().window_all(Windows::sliding(ms(10), ms(slide))).max(|row| &mut row.1).map(|row| row.1)
    };
    let (tumbling, sliding) = (greatest(10).collect(), greatest(5).collect());
    let least = readings.stream().key_by(|_| ()).min_by(|row| row.1).collect();
    let result = env.execute("max").unwrap();
    assert_eq!(result.collected(&tumbling).unwrap(), [9.0]);
    assert_eq!(result.collected(&sliding).unwrap(), [1.0, 9.0, 9.0]);
    assert_eq!(result.collected(&least).unwrap(), [(1, 1.0)]);
}

#[test]
fn merging_fold_adds_initial_value_once() {
    let env = environment("batch", 1);
    let windows = timed(env.from_collection(vec![(1, 1), (6, 1)])).window_all(Windows::sliding(ms(10), ms(5)));
    let sums =
        windows.fold_merging(100, |sum, row| *sum += row.1, |sum, other| *sum += other).map(|sum| sum.1).collect();
    assert_eq!(env.execute("fold").unwrap().collected(&sums).unwrap(), [101, 102, 101]);
}

#[test]
fn windows_near_the_maximum_timestamp_all_fire() {
    let mut job = TestHarness::new(|rows: TestStream<Row>| sliding(rows.boxed(), 50, 10, 0)).unwrap();
    job.push((0, 1), i64::MAX - 2).unwrap();
    job.watermark(i64::MAX - 1).unwrap();
    assert_eq!(job.records().len(), 5);
}

#[test]
fn continuous_trigger_interval_is_independent_of_the_session_gap() {
    let early = |rows: TestStream<Row>| {
        summed!(rows.window_all(Windows::session(ms(3))).trigger(Trigger::continuous_event_time(ms(10))))
    };
    let mut job = TestHarness::new(early).unwrap();
    for time in 0..40 {
        job.push((time, 1), time).and_then(|()| job.watermark(time)).unwrap();
    }
    job.watermark(100).unwrap();
    assert_eq!(job.records().iter().map(|sum| sum.2).collect::<Vec<_>>(), [11, 21, 31, 40, 40]);
}

/// Returns the CPU time of a task that holds one window for each of `count` shuffled rows.
fn cpu_time(count: i64, windows: fn(BoxedStream<Row>) -> BoxedStream<Sum>) -> Duration {
    let env = environment("batch", 1);
    let rows = timed(env.from_iter(move || (0..count).map(move |number| (number * 7919 % count * 1000, 1))));
    let own_time = |_| {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
        text.split(' ').next().unwrap().parse::<u64>().unwrap()
    };
    let last = windows(rows).filter(move |sum| sum.0 == (count - 1) * 1000).map(own_time).collect();
    Duration::from_nanos(env.execute("many").unwrap().collected(&last).unwrap()[0])
}

#[test]
fn many_windows_of_one_key_take_linear_time() {
    let kinds: [fn(BoxedStream<Row>) -> BoxedStream<Sum>; 4] = [
        |rows| sliding(rows, 1000, 1000, 0),
        |rows| summed!(rows.window_all(Windows::tumbling(ms(1000))).trigger(Trigger::event_time())),
        |rows| sessions(rows, 500, 1),
        |rows| sessions(rows, 500, 0),
    ];
    for (index, windows) in kinds.into_iter().enumerate() {
        let (few, many) = (cpu_time(8_000, windows), cpu_time(64_000, windows));
        // Quadratic time would make it 64 times as long.
        assert!(many < 24 * few, "kind {index}: {few:?} and {many:?}");
    }
}
