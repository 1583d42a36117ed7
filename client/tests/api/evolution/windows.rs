//! Tests of changing window size, alignment or trigger across a savepoint.

use std::time::Duration;

use tidemill::stream::RegularWindows;
use tidemill::testing::TestStream;
use tidemill::{Aggregate, DataStream, Evictor, Pipe, Trigger, Windows};

use super::{A, B, RestoreSetup, Sale, places, shop};

/// The sum of a window: key, start, end, sum.
type Total = (i64, i64, i64, i64);

#[derive(Clone)]
struct Sum;

impl Aggregate<Sale> for Sum {
    type Accumulator = i64;
    type Out = i64;

    fn create(&mut self) -> i64 {
        0
    }

    fn add(&mut self, sum: &mut i64, sale: Sale) {
        *sum += sale.1;
    }

    fn merge(&mut self, sum: &mut i64, other: i64) {
        *sum += other;
    }

    fn result(&mut self, sum: i64) -> i64 {
        sum
    }
}

fn totals(sales: TestStream<Sale>, windows: Windows<RegularWindows>) -> DataStream<impl Pipe<Out = Total> + use<>> {
    let windowed = sales.key_by(shop).window(windows);
    windowed.aggregate_with(Sum, |key, window, sum| (*key, window.start, window.end, sum)).uid("totals")
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Checks the output for two keys after restoring with different windows. Times are in seconds.
#[track_caller]
fn check(
    (before, after): (Windows<RegularWindows>, Windows<RegularWindows>),
    held: &[(i64, i64)],
    new: &[(i64, i64)],
    expected: &[(i64, i64, i64)],
) {
    let sales = |sales: &[(i64, i64)]| -> Vec<(i64, Sale)> {
        sales.iter().flat_map(|&(time, price)| [A, B].map(|key| (time * 1000, (key, price)))).collect()
    };
    for places in places() {
        let mut job = places.before(|stream| totals(stream, before));
        job.push(sales(held));
        job.watermark(held[held.len() - 1].0 * 1000 - 1);
        places.save(job);
        let mut job = places.after(&[], |stream| totals(stream, after));
        job.push(sales(new));
        job.watermark(i64::MAX - 1);
        let totals = |key| expected.iter().map(move |(start, end, sum)| (key, start * 1000, end * 1000, *sum));
        let expected: Vec<Total> = [A, B].into_iter().flat_map(totals).collect();
        assert_eq!(job.records(), expected, "{:?} {:?}", places.backends, places.parallelism);
    }
}

#[test]
fn shortening_windows_keeps_the_ends_of_open_ones() {
    let windows = (Windows::tumbling(seconds(60)), Windows::tumbling(seconds(30)));
    check(windows, &[(10, 1), (40, 10)], &[(45, 100)], &[(0, 60, 11), (30, 60, 100)]);
}

#[test]
fn longer_windows_absorb_the_contained_open_ones() {
    let windows = || (Windows::tumbling(seconds(30)), Windows::tumbling(seconds(60)));
    check(windows(), &[(40, 10)], &[(45, 100)], &[(0, 60, 110)]);
    // The first window ended before the savepoint.
    check(windows(), &[(10, 1), (40, 10)], &[(45, 100)], &[(0, 60, 110)]);
    let sliding = (Windows::tumbling(seconds(30)), Windows::sliding(seconds(60), seconds(30)));
    check(sliding, &[(40, 10)], &[(45, 100)], &[(0, 60, 110), (30, 90, 110)]);
}

#[test]
fn sliding_to_tumbling_change_keeps_the_common_window() {
    let windows = (Windows::sliding(seconds(60), seconds(10)), Windows::tumbling(seconds(60)));
    let in_progress = [(0, 60, 111), (10, 70, 11), (20, 80, 11), (30, 90, 11), (40, 100, 11), (50, 110, 10)];
    check(windows, &[(45, 1), (55, 10)], &[(57, 100)], &in_progress);
}

#[test]
fn tumbling_to_sliding_change_keeps_the_common_window() {
    let windows = (Windows::tumbling(seconds(60)), Windows::sliding(seconds(60), seconds(20)));
    check(windows, &[(10, 1), (40, 10)], &[(45, 100)], &[(0, 60, 111), (20, 80, 100), (40, 100, 100)]);
}

#[test]
fn changed_offset_keeps_the_bounds_of_open_windows() {
    let windows = (Windows::tumbling(seconds(60)), Windows::tumbling(seconds(60)).offset(seconds(15)));
    check(windows, &[(10, 1), (40, 10)], &[(45, 100), (70, 5)], &[(0, 60, 11), (15, 75, 105)]);
}

#[test]
fn unchanged_windows_resume() {
    let windows = || Windows::sliding(seconds(60), seconds(30)).offset(seconds(10));
    check((windows(), windows()), &[(15, 1), (40, 10)], &[(45, 100)], &[(10, 70, 111), (40, 100, 110)]);
}

#[test]
fn windows_that_change_twice_and_back_lose_nothing() {
    let places = RestoreSetup::new((super::BACKENDS[0], super::BACKENDS[0]), (1, 1));
    let again = RestoreSetup::new(places.backends, (1, 1));
    let mut job = places.before(|stream| totals(stream, Windows::tumbling(seconds(60))));
    job.push([(10_000, (A, 1))]);
    places.save(job);
    let checkpoints = format!("execution.checkpointing.dir={}", again.path("checkpoints"));
    let mut job = places.after(&[&checkpoints, "execution.checkpointing.interval=1 h"], |stream| {
        totals(stream, Windows::tumbling(seconds(25)))
    });
    job.push([(20_000, (A, 10)), (30_000, (A, 100))]);
    again.save(job);
    let mut job = again.after(&[], |stream| totals(stream, Windows::tumbling(seconds(60))));
    job.push([(40_000, (A, 1_000))]);
    job.watermark(i64::MAX - 1);
    assert_eq!(job.records(), [(A, 0, 25_000, 10), (A, 0, 60_000, 1_001), (A, 25_000, 50_000, 100)]);
}

#[test]
fn session_gap_may_change_at_a_restore() {
    for places in places() {
        let sessions = |gap| {
            move |sales: TestStream<Sale>| {
                let sessions = sales.key_by(shop).window(Windows::session(seconds(gap)));
                sessions.aggregate_with(Sum, |key, window, sum| (*key, window.start, window.end, sum)).uid("totals")
            }
        };
        let mut job = places.before(sessions(5));
        job.push([(10_000, (A, 1))]);
        places.save(job);
        let mut job = places.after(&[], sessions(20));
        job.push([(14_000, (A, 10)), (33_000, (A, 100))]);
        job.watermark(i64::MAX - 1);
        assert_eq!(job.records(), [(A, 10_000, 53_000, 111)]);
    }
}

#[test]
fn open_windows_use_the_new_trigger() {
    fn totals(sales: TestStream<Sale>, trigger: Trigger<Sale>) -> DataStream<impl Pipe<Out = Total> + use<>> {
        let windowed = sales.key_by(shop).window(Windows::tumbling(seconds(60))).trigger(trigger);
        let windowed = windowed.allowed_lateness(seconds(600));
        windowed.aggregate_with(Sum, |key, window, sum| (*key, window.start, window.end, sum)).uid("totals")
    }
    for places in places() {
        let mut job = places.before(|sales| totals(sales, Trigger::count(3)));
        job.push([(10_000, (A, 1)), (11_000, (A, 10))]);
        places.save(job);
        let mut job = places.after(&[], |sales| totals(sales, Trigger::event_time()));
        job.watermark(59_999);
        assert_eq!(job.records(), [(A, 0, 60_000, 11)]);
    }
}

#[test]
fn incompatible_window_change_names_both_definitions() {
    let places = RestoreSetup::new((super::BACKENDS[0], super::BACKENDS[0]), (1, 1));
    let mut job = places.before(|stream| totals(stream, Windows::tumbling(seconds(60))));
    job.push([(10_000, (A, 1))]);
    places.save(job);
    let refused = |refused: String, told: &str| {
        for part in ["state \"windows\" of operator \"totals\"", "windows of 60s, in event time", told] {
            assert!(refused.contains(part), "{part:?} is told in {refused}");
        }
    };
    let keyed = |sales: TestStream<Sale>| sales.key_by(shop);
    let sessions = |sales| keyed(sales).window(Windows::session(seconds(5))).aggregate(Sum).uid("totals");
    refused(places.after(&[], sessions).refused(), "sessions with gaps of 5s");
    let by_the_clock = |sales| {
        let windows = Windows::tumbling(seconds(60)).in_processing_time();
        keyed(sales).window(windows).aggregate(Sum).uid("totals")
    };
    refused(places.after(&[], by_the_clock).refused(), "windows of 60s, in processing time");
    let evicting = |sales| {
        let windowed = keyed(sales).window(Windows::tumbling(seconds(60))).evictor(Evictor::count(2));
        windowed.aggregate(Sum).uid("totals")
    };
    refused(places.after(&[], evicting).refused(), "list with event times for each of its windows of 60s");
}
