//! Tests that one built-in aggregate never continues from the results of another.

use std::time::Duration;

use tidemill::Windows;
use tidemill::testing::TestStream;

use super::{BACKENDS, RestoreSetup};

fn same_key(_: &u64) {}

#[test]
fn a_sum_is_no_maximum() {
    for backend in BACKENDS {
        let places = RestoreSetup::new((backend, backend), (1, 1));
        let mut job = places.before(|numbers: TestStream<u64>| numbers.key_by(same_key).sum(|it| it).uid("result"));
        job.push([(0, 60), (0, 70)]);
        places.save(job);
        let maximum = |numbers: TestStream<u64>| numbers.key_by(same_key).max(|it| it).uid("result");
        let refusal = places.after(&[], maximum).refused();
        assert!(refusal.contains("holds the results of `sum`, but the program computes `max`"), "{refusal}");

        let renamed = |numbers| maximum(numbers).uid("maximum");
        let mut job = places.after(&["execution.state-recovery.ignore-unclaimed-state=true"], renamed);
        job.push([(0, 5)]);
        assert_eq!(job.records(), [5]);

        let own = |numbers: TestStream<u64>| numbers.key_by(same_key).reduce(|sum, it| *sum += it).uid("result");
        let mut job = places.after(&[], own);
        job.push([(0, 5)]);
        assert_eq!(job.records(), [135]);
    }
}

#[test]
fn a_windows_sum_is_no_maximum() {
    let windows = |numbers: TestStream<u64>| numbers.key_by(same_key).window(Windows::tumbling(Duration::from_secs(1)));
    let places = RestoreSetup::new(("heap", "heap"), (1, 1));
    let mut job = places.before(|numbers| windows(numbers).sum(|it| it).uid("result"));
    job.push([(0, 60), (0, 70)]);
    places.save(job);
    let refusal = places.after(&[], |numbers| windows(numbers).max(|it| it).uid("result")).refused();
    assert!(refusal.contains("holds the results of `sum`"), "{refusal}");
}
