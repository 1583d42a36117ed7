//! Exchanges lend records with heap memory. Wide ones pause their batches and merge watermarks in groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{Environment, WatermarkStrategy, Windows};

use crate::recovery::FailOnceFunction;
use crate::rows::{environment, ms};

/// More channels than one word of a gate's bits has.
const WIDTH: u32 = 70;

#[test]
fn buffered_records_and_watermarks_flush_when_input_pauses() {
    let env = environment("streaming", WIDTH);
    let times = WatermarkStrategy::monotonous(|number: &u64| (*number).cast_signed()).with_interval(ms(10));
    let numbers = env.generate_sequence(0.., Some(2_000)).set_parallelism(1).filter(|number| *number <= 300);
    let timed = numbers.assign_timestamps_and_watermarks(times);
    let counts = timed.key_by(|number| *number).fold(0, |count: &mut u64, _| *count += 1);
    let sums = counts.key_by(|_| ()).window(Windows::tumbling(ms(100))).sum(|(_, count)| count).receiver();
    let job = env.execute_async("open").unwrap();
    let next = |_| sums.recv_timeout(Duration::from_secs(120)).unwrap().1;
    assert_eq!([0, 1, 2].map(next), [100; 3]);
    job.cancel().unwrap();
}

/// Without watermarks, only the end of a pause sends a partial batch.
#[test]
fn buffered_records_flush_without_watermarks() {
    let env = environment("streaming", WIDTH);
    let numbers = env.generate_sequence(0.., Some(2_000)).set_parallelism(1).filter(|number| *number < 1_000);
    // This task gets its last record during a pause, and no input wakes it afterwards.
    let passed = numbers.rebalance().map(|number| number + 1).set_parallelism(1);
    let counts = passed.key_by(|number| *number).fold(0, |count: &mut u64, _| *count += 1).receiver();
    let job = env.execute_async("open").unwrap();
    let mut keys: Vec<u64> = (0..1_000).map(|_| counts.recv_timeout(Duration::from_secs(60)).unwrap().0).collect();
    keys.sort_unstable();
    assert!(keys.into_iter().eq(1..=1_000));
    job.cancel().unwrap();
}

/// Counts numbers through two wide exchanges. Returns false if the input ended before the failure.
fn fails_and_recovers(is_unaligned: bool, rate: u64) -> bool {
    let folder = tempfile::tempdir().unwrap();
    let fail_once = FailOnceFunction { checkpoints: folder.path().to_owned(), has_failed: Arc::default() };
    let builder = Environment::builder()
        .parallelism(20)
        .option("execution.runtime-mode", "streaming")
        .option("execution.checkpointing.dir", folder.path().display().to_string())
        .option("execution.checkpointing.interval", "20 ms")
        .option("execution.checkpointing.unaligned.enabled", is_unaligned.to_string());
    let env = builder.with_arguments([""; 0]).unwrap();
    let numbers = env.generate_sequence(0..40_000, Some(rate)).uid("numbers").process(fail_once.clone()).uid("fails");
    let first = numbers.key_by(|number| number % 100).fold(0, |count: &mut u64, _| *count += 1).uid("first");
    let second = first.key_by(|(_, count)| *count).fold(0, |count: &mut u64, _| *count += 1).uid("second").collect();
    let mut counts = env.execute("wide").unwrap().collected(&second).unwrap();
    counts.sort_unstable();
    assert!(counts.into_iter().eq((1..=400).flat_map(|key| (1..=100).map(move |count| (key, count)))));
    fail_once.has_failed.load(Ordering::Relaxed)
}

#[test]
fn a_failure_loses_and_repeats_nothing() {
    for is_unaligned in [false, true] {
        assert!([40_000, 8_000, 1_000].into_iter().any(|rate| fails_and_recovers(is_unaligned, rate)));
    }
}

/// All subtasks leave their snapshots, and end, at the same time.
#[test]
fn thousands_of_subtasks_checkpoint_and_restart() {
    let fails_once = |rate: u64| {
        let folder = tempfile::tempdir().unwrap();
        let fail_once = FailOnceFunction { checkpoints: folder.path().to_owned(), has_failed: Arc::default() };
        let builder = Environment::builder().checkpoints(ms(200), folder.path().to_str().unwrap()).parallelism(2_000);
        let builder =
            builder.option("execution.runtime-mode", "streaming").option("restart-strategy.type", "fixed-delay");
        let env = builder.option("restart-strategy.fixed-delay.attempts", "1").with_arguments([""; 0]).unwrap();
        let numbers = env.generate_sequence(0..4_000, Some(rate)).uid("numbers").global();
        let passed = numbers.process(fail_once.clone()).set_parallelism(1).uid("fails").collect();
        let mut numbers = env.execute("many").unwrap().collected(&passed).unwrap();
        numbers.sort_unstable();
        assert!(numbers.into_iter().eq(0..4_000));
        fail_once.has_failed.load(Ordering::Relaxed)
    };
    assert!([500, 100, 30].into_iter().any(fails_once));
}

static DROPPED_ELSEWHERE: AtomicU64 = AtomicU64::new(0);

/// A record that notices when another thread drops it than the one that made or cloned it.
#[derive(Serialize, Deserialize)]
struct DropTrackingRecord {
    number: u64,
    #[serde(skip)]
    home: Option<ThreadId>,
}

impl DropTrackingRecord {
    fn new(number: u64) -> Self {
        Self { number, home: Some(thread::current().id()) }
    }
}

impl Clone for DropTrackingRecord {
    fn clone(&self) -> Self {
        Self::new(self.number)
    }
}

impl Drop for DropTrackingRecord {
    fn drop(&mut self) {
        let is_elsewhere = self.home.is_some_and(|home| home != thread::current().id());
        DROPPED_ELSEWHERE.fetch_add(is_elsewhere.into(), Ordering::Relaxed);
    }
}

#[test]
fn most_records_are_freed_by_their_creating_thread() {
    let env = environment("batch", 2);
    let records = env.generate_sequence(0..1_000_000, None).map(DropTrackingRecord::new).rebalance();
    let sums = records.key_by(|record| record.number % 2).fold(0, |sum: &mut u64, record| *sum += record.number);
    let sums = sums.collect();
    let mut sums = env.execute("home").unwrap().collected(&sums).unwrap();
    sums.sort_unstable();
    assert_eq!(sums, [(0, 249_999_500_000), (1, 250_000_000_000)]);
    // Either end of a channel may drop its last batches.
    assert!(DROPPED_ELSEWHERE.load(Ordering::Relaxed) < 400_000);
}
