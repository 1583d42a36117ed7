//! Tests that late records stay late after a savepoint, unless the program opts out.

use std::time::Duration;

use tidemill::testing::TestStream;
use tidemill::{DataStream, Pipe, WatermarkStrategy, Windows};

use super::{RestoreSetup, SingleInputTestJob, places};

type Sale = (char, u64);

fn sums(sales: TestStream<Sale>) -> DataStream<impl Pipe<Out = Sale> + use<>> {
    let windows = Windows::tumbling(Duration::from_secs(10));
    sales.key_by(|sale| sale.0).window(windows).sum(|sale| &mut sale.1).uid("sums")
}

/// Fires one window for each of two keys, and leaves a second window open for key `a`.
fn begin(job: &mut SingleInputTestJob<Sale, Sale>) {
    job.push([(1_000, ('a', 1)), (1_000, ('b', 1)), (15_000, ('a', 2))]);
    job.watermark(14_999);
    assert_eq!(job.records(), [('a', 1), ('b', 1)]);
}

#[test]
fn restored_fired_window_ignores_late_records() {
    for places in places() {
        let mut job = places.before(sums);
        begin(&mut job);
        places.save(job);
        let mut job = places.after(&[], sums);
        job.push([(5_000, ('a', 100)), (5_000, ('b', 100)), (16_000, ('b', 3))]);
        job.watermark(i64::MAX - 1);
        assert_eq!(job.records(), [('a', 2), ('b', 3)]);
    }
}

#[test]
fn event_time_can_be_reset_at_a_restore() {
    for places in places() {
        let mut job = places.before(sums);
        begin(&mut job);
        places.save(job);
        let mut job = places.after(&["execution.state-recovery.ignore-watermarks=true"], sums);
        job.push([(5_000, ('a', 100)), (5_000, ('b', 100)), (16_000, ('b', 3))]);
        job.watermark(i64::MAX - 1);
        assert_eq!(job.records(), [('a', 2), ('a', 100), ('b', 3), ('b', 100)]);
    }
}

#[test]
fn restored_window_within_lateness_keeps_accumulating() {
    fn sums(sales: TestStream<Sale>) -> DataStream<impl Pipe<Out = Sale> + use<>> {
        let windows = sales.key_by(|sale| sale.0).window(Windows::tumbling(Duration::from_secs(10)));
        windows.allowed_lateness(Duration::from_secs(60)).sum(|sale| &mut sale.1).uid("sums")
    }
    for places in places() {
        let mut job = places.before(sums);
        begin(&mut job);
        places.save(job);
        let mut job = places.after(&[], sums);
        job.push([(5_000, ('a', 100)), (5_000, ('b', 100))]);
        assert_eq!(job.records(), [('a', 101), ('b', 101)]);
    }
}

#[test]
fn restored_interval_join_keeps_its_watermark() {
    for places in places() {
        let join = |sales: TestStream<Sale>| {
            let sales = sales.share();
            let left = sales.stream().key_by(|sale| sale.0);
            let right = sales.stream().key_by(|sale| sale.0);
            left.interval_join(right, 0, 10).process(|left, right| (left.0, left.1 * 10 + right.1)).uid("pairs")
        };
        let mut job = places.before(join);
        job.push([(1_000, ('a', 1))]);
        job.watermark(1_005);
        places.save(job);
        let mut job = places.after(&[], join);
        job.push([(1_002, ('a', 2)), (1_008, ('a', 3))]);
        assert_eq!(job.records(), [('a', 13), ('a', 33)]);
    }
}

#[test]
fn a_future_limit_mends_and_protects_event_time() {
    const YEAR_2099: i64 = 4_070_908_800_000;
    let counts = |times: TestStream<i64>| {
        let times = times.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time));
        let windows = times.uid("times").key_by(|_| 'a').window(Windows::tumbling(Duration::from_secs(10)));
        windows.count().uid("counts")
    };
    let places = RestoreSetup::new(("heap", "heap"), (1, 1));
    let mut job = places.before(counts);
    job.push([(0, YEAR_2099)]);
    job.job.set_processing_time(1_000).unwrap();
    places.save(job);
    let mut job = places.after(&["pipeline.event-time.future-limit=1h"], counts);
    for (step, time) in (1..).zip([1_000, YEAR_2099 + 60_000, 2_000, 3_000, 11_000]) {
        job.push([(0, time)]);
        job.job.set_processing_time(step * 1_000).unwrap();
    }
    assert_eq!(job.records(), [('a', 3)]);
}
