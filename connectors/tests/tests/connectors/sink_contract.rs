//! What every sink must survive.

use std::collections::BTreeSet;

use tidemill::MarkedSink;
use tidemill_test_servers::until;

use crate::cluster::Cluster;
use crate::sorted;

/// Runs a job that writes ascending numbers through a fault of the server, a lost task manager and four rescalings.
///
/// `read` returns the visible numbers in the destination's order. The result is its answer after the last stop.
pub(crate) fn survive(job: &[&str], fault: impl FnOnce(), mut read: impl FnMut() -> Vec<u64>) -> Vec<u64> {
    let mut cluster = Cluster::start(1);
    let mut await_progress = |cluster: &Cluster| {
        cluster.await_checkpoint();
        let before = read().into_iter().max();
        until("further numbers are visible", || read().into_iter().max() > before);
    };
    cluster.run(3, None, job);
    await_progress(&cluster);
    fault();
    await_progress(&cluster);
    cluster.kill_task_manager(0);
    await_progress(&cluster);
    for (resumed, rescaled) in [(4, 2), (1, 3)] {
        cluster.run(resumed, Some(&cluster.stop()), job);
        await_progress(&cluster);
        cluster.rescale(rescaled);
    }
    await_progress(&cluster);
    cluster.stop();
    read()
}

#[track_caller]
pub(crate) fn assert_each_once(numbers: &[u64]) {
    let wrong = (0..).zip(sorted(numbers)).find(|(expected, found)| expected != *found);
    assert_eq!(wrong, None, "the expected and the found number, among {}", numbers.len());
}

#[track_caller]
pub(crate) fn assert_each_once_in_order_by_digit(numbers: &[u64]) {
    assert_each_once(numbers);
    assert!((0..10).all(|digit| numbers.iter().filter(|number| *number % 10 == digit).is_sorted()));
}

/// Checks each digit's numbers for gaps and order. A stopped job may have sent further numbers of some digits.
#[track_caller]
pub(crate) fn assert_each_at_least_once(numbers: &[u64]) {
    let mut seen = BTreeSet::new();
    for &number in numbers {
        assert!(number < 10 || seen.contains(&(number - 10)), "{number} lacks its predecessor");
        seen.insert(number);
    }
    assert!((0..10).all(|digit| seen.contains(&digit)));
}

pub(crate) fn staged<T>(sink: &impl MarkedSink<T>, record: T) -> Vec<u8> {
    let mut staged = Vec::new();
    sink.clone().stage(record, i64::MIN, &mut staged).unwrap();
    staged
}
