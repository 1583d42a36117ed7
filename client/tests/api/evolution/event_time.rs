//! Tests that late records stay late after a savepoint, unless the program opts out.

use std::time::Duration;

use tidemill::testing::TestStream;
use tidemill::{DataStream, Pipe, WatermarkStrategy, Windows};

use super::{A, B, RestoreSetup, Sale, SingleInputTestJob, places, shop};

fn price(sale: &mut Sale) -> &mut i64 {
    &mut sale.1
}

fn sums(sales: TestStream<Sale>) -> DataStream<impl Pipe<Out = Sale> + use<>> {
    let windows = Windows::tumbling(Duration::from_secs(10));
    sales.key_by(shop).window(windows).sum(price).uid("sums")
}

/// Fires one window for each of two keys, and leaves a second window open for key `A`.
fn begin(job: &mut SingleInputTestJob<Sale, Sale>) {
    job.push([(1_000, (A, 1)), (1_000, (B, 1)), (15_000, (A, 2))]);
    job.watermark(14_999);
    assert_eq!(job.records(), [(A, 1), (B, 1)]);
}

#[test]
fn restored_fired_window_ignores_late_records() {
    for places in places() {
        let mut job = places.before(sums);
        begin(&mut job);
        places.save(job);
        let mut job = places.after(&[], sums);
        job.push([(5_000, (A, 100)), (5_000, (B, 100)), (16_000, (B, 3))]);
        job.watermark(i64::MAX - 1);
        assert_eq!(job.records(), [(A, 2), (B, 3)]);
    }
}

#[test]
fn event_time_can_be_reset_at_a_restore() {
    for places in places() {
        let mut job = places.before(sums);
        begin(&mut job);
        places.save(job);
        let mut job = places.after(&["execution.state-recovery.ignore-watermarks=true"], sums);
        job.push([(5_000, (A, 100)), (5_000, (B, 100)), (16_000, (B, 3))]);
        job.watermark(i64::MAX - 1);
        assert_eq!(job.records(), [(A, 2), (A, 100), (B, 3), (B, 100)]);
    }
}

#[test]
fn restored_window_within_lateness_keeps_accumulating() {
    fn sums(sales: TestStream<Sale>) -> DataStream<impl Pipe<Out = Sale> + use<>> {
        let windows = sales.key_by(shop).window(Windows::tumbling(Duration::from_secs(10)));
        windows.allowed_lateness(Duration::from_secs(60)).sum(price).uid("sums")
    }
    for places in places() {
        let mut job = places.before(sums);
        begin(&mut job);
        places.save(job);
        let mut job = places.after(&[], sums);
        job.push([(5_000, (A, 100)), (5_000, (B, 100))]);
        assert_eq!(job.records(), [(A, 101), (B, 101)]);
    }
}

#[test]
fn restored_interval_join_keeps_its_watermark() {
    for places in places() {
        let join = |sales: TestStream<Sale>| {
            let sales = sales.share();
            let left = sales.stream().key_by(shop);
            let right = sales.stream().key_by(shop);
            left.interval_join(right, 0, 10).process(|left, right| (left.0, left.1 * 10 + right.1)).uid("pairs")
        };
        let mut job = places.before(join);
        job.push([(1_000, (A, 1))]);
        job.watermark(1_005);
        places.save(job);
        let mut job = places.after(&[], join);
        job.push([(1_002, (A, 2)), (1_008, (A, 3))]);
        assert_eq!(job.records(), [(A, 13), (A, 33)]);
    }
}

#[test]
fn a_future_limit_mends_and_protects_event_time() {
    const YEAR_2099: i64 = 4_070_908_800_000;
    let counts = |times: TestStream<i64>| {
        let times = times.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time));
        let windows = times.uid("times").key_by(|_| 0_u64).window(Windows::tumbling(Duration::from_secs(10)));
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
    assert_eq!(job.records(), [(0, 3)]);
}
