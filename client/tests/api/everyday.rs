//! Keys, uids and refusals of the short forms of the API.

use chrono::NaiveDate;
use serde::{Deserialize, Serialize};
use tidemill::testing::{TestEvent, TestHarness, TestJob, TestStream};
use tidemill::{Environment, Key, TimeWindow, Windows};

use crate::rows::{Row, environment, ms, timed};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Key)]
enum Country {
    Unknown,
    Code(String),
    Region { east: bool },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Key)]
struct Place<T> {
    shop: T,
    country: Option<Country>,
}

#[test]
fn derive_key_macro_groups_and_hashes_stably() {
    let place = |number: usize| {
        let countries = [Country::Unknown, Country::Code("de".to_owned()), Country::Region { east: true }];
        Place { shop: (number % 2, NaiveDate::MIN), country: countries.get(number / 2 % 4).cloned() }
    };
    let env = environment("batch", 3);
    let counts = env.from_iter(|| 0..80).key_by(move |number| place(*number)).count().map(|pair| pair.1).collect();
    assert_eq!(env.execute("places").unwrap().collected(&counts).unwrap(), [10; 8]);
    let stored = Place { shop: 7_u8, country: Some(Country::Region { east: true }) };
    assert_eq!(
        stored.key_hash(),
        (Some(("Region".to_owned(), true)), 7_u8).key_hash(),
        "savepoints rely on these bytes"
    );
}

#[test]
fn only_operators_with_state_need_a_uid() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Environment::builder().checkpoints(ms(1000), &folder.path().display().to_string());
    let env = builder.option("execution.runtime-mode", "streaming").with_arguments([""; 0]).unwrap();
    let counts = || {
        timed(env.from_collection(vec![(1, 1)]).uid("rows").map(|row| row)).filter(|_| true).key_by(|row| row.0).count()
    };
    counts().map(|pair| pair.1).discard();
    let error = env.execute("without").unwrap_err().to_string();
    assert!(error.ends_with("add:\n  .uid(\"count\") after Count"), "{error}");
    counts().uid("counts").map(|pair| pair.1).discard();
    env.execute("with").unwrap();
}

#[test]
fn api_misuse_errors_name_the_mistake() {
    let env = environment("batch", 1);
    let error = || env.execute("mistake").unwrap_err().to_string();
    env.from_collection(vec!["x".to_owned()]).try_map(|text| text.parse::<u8>()).discard();
    assert!(error().contains("cannot map the record \"x\": invalid digit"));
    timed(env.from_collection(vec![(10, 1)])).window_all(Windows::custom(|_| TimeWindow::new(0, 10))).count().discard();
    assert!(error().contains("does not contain the record's time 10"));
    env.from_collection(vec![1]).boxed().set_parallelism(2).discard();
    assert!(error().contains("before boxed()"));
    env.from_stream(|| futures::stream::iter([1])).followed_by(env.from_iter(|| [2])).discard();
    assert!(error().contains("a source without end"));
}

#[test]
fn panic_in_from_stream_fails_the_job() {
    let env = Environment::builder().option("restart-strategy.type", "none").with_arguments([""; 0]).unwrap();
    env.from_stream(|| futures::stream::iter((0..2).inspect(|number| assert_eq!(*number, 0, "on purpose")))).discard();
    assert!(env.execute("panic").unwrap_err().to_string().contains("on purpose"));
}

#[test]
fn unpaired_outer_join_record_is_not_late_downstream() {
    let mut job = TestHarness::new(|rows: TestStream<Row>| {
        let (left, right) = rows.branch(|row| row.1 == 0);
        let joined = left.key_by(|_| ()).interval_join_within(right.key_by(|_| ()), ms(0), ms(10));
        joined.outer(|left, right| Some((left.map(|row| row.0), right.map(|row| row.0))))
    })
    .unwrap();
    job.push_all([((0, 0), 0), ((11, 1), 11)])
        .and_then(|()| job.watermark(9))
        .and_then(|()| job.watermark(11))
        .unwrap();
    let (left, right) = (TestEvent::Record((Some(0), None), Some(0)), TestEvent::Record((None, Some(11)), Some(11)));
    assert_eq!(job.events(), [TestEvent::Watermark(-1), left, right, TestEvent::Watermark(1)]);
}

#[test]
fn join_once_frees_a_matched_pair() {
    let mut job = TestJob::new().unwrap();
    let ((rides, first), (fares, second)) = (job.input::<Row>(), job.input::<Row>());
    let output =
        job.output(first.key_by(|row| row.0).join_once(second.key_by(|row| row.0), |ride, fare| (ride.1, fare.1)));
    for (input, value) in [(&rides, 1), (&rides, 2), (&fares, 3), (&fares, 4)] {
        job.push(input, (7, value), None).unwrap();
    }
    assert_eq!((output.records(), job.keys("waiting").unwrap()), (vec![(1, 3), (2, 4)], 0));
    assert!(job.keys("sate").unwrap_err().to_string().contains("no operator has a keyed state named \"sate\""));
}

#[test]
fn joined_pair_gets_the_later_timestamp() {
    for times in [[1, 9], [9, 1]] {
        let mut job = TestJob::new().unwrap();
        let ((rides, first), (fares, second)) = (job.input::<u8>(), job.input::<u8>());
        let output = job.output(first.key_by(|_| ()).join_once(second.key_by(|_| ()), |ride, fare| ride + fare));
        job.push(&rides, 1, times[0]).and_then(|()| job.push(&fares, 2, times[1])).unwrap();
        assert_eq!(output.events(), [TestEvent::Record(3, Some(9))]);
    }
}

#[test]
fn unpaired_join_records_expire_individually() {
    let mut job = TestJob::new().unwrap();
    let ((rides, first), (fares, second)) = (job.input::<u8>(), job.input::<u8>());
    let pairs = first.key_by(|_| ()).join_once(second.key_by(|_| ()), |ride, fare| (ride, fare));
    let output = job.output(pairs.with_time_to_live(ms(100)));
    for (input, value, now) in [(&rides, 1, 0), (&rides, 2, 60), (&fares, 3, 120)] {
        job.set_processing_time(now).and_then(|()| job.push(input, value, None)).unwrap();
    }
    assert_eq!(output.records(), [(2, 3)]);
}

#[test]
fn unpaired_join_records_are_counted() {
    let env = environment("streaming", 2);
    let keyed = |keys: Vec<u8>| env.from_collection(keys).key_by(|key| *key);
    keyed(vec![1, 2, 2, 3]).join_once(keyed(vec![2, 3, 4]), |key, _| key).discard();
    assert_eq!(env.execute("pairs").unwrap().counter("records-without-partner"), Some(3));
}

#[test]
fn temporal_join_drops_expired_versions() {
    let mut job = TestJob::new().unwrap();
    let ((orders, first), (prices, second)) = (job.input::<u8>(), job.input::<u8>());
    let priced = first.key_by(|_| ()).join_as_of(second.key_by(|_| ()), |order, price| (order, price.copied()));
    let output = job.output(priced.versions_last(ms(10)));
    for (input, value, time) in [(&prices, 7, 0), (&orders, 1, 9), (&orders, 2, 10), (&prices, 8, 20)] {
        job.push(input, value, time).unwrap();
    }
    job.watermark(&orders, 30).and_then(|()| job.watermark(&prices, 30)).unwrap();
    assert_eq!((output.records(), job.keys("current").unwrap()), (vec![(1, Some(7)), (2, None)], 0));
}
