//! Tests of exactly-once recovery from checkpoints, with a uid on every operator that accepts one.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tidemill::{
    BroadcastProcessFunction, Collected, Collector, Data, DataStream, Environment, KeyedBroadcastProcessFunction,
    KeyedContext, Pipe, ProcessContext, ProcessFunction, SinkFunction, UserError, WatermarkStrategy, Windows,
};

const COUNT: u64 = 3_000;
const KEYS: u64 = 7;

/// Forwards records, and fails once after a checkpoint file appears.
#[derive(Clone)]
pub(crate) struct FailOnceFunction {
    pub(crate) checkpoints: PathBuf,
    pub(crate) has_failed: Arc<AtomicBool>,
}

impl FailOnceFunction {
    fn is_time(&self) -> bool {
        let entries =
            |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut files = entries(self.checkpoints.clone()).flat_map(entries).flat_map(entries);
        files.any(|file| !file.to_string_lossy().contains('#')) && !self.has_failed.swap(true, Ordering::Relaxed)
    }
}

impl<T: Data> ProcessFunction<T> for FailOnceFunction {
    type Out = T;

    fn process(&mut self, record: T, _: &mut ProcessContext<'_>, out: &mut Collector<T>) -> Result<(), UserError> {
        if !self.has_failed.load(Ordering::Relaxed) && self.is_time() {
            return Err("this happens once".into());
        }
        out.emit(record);
        Ok(())
    }

    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        // Too large to inline in the metadata, so each checkpoint writes a file.
        Ok(Some((0..=u8::MAX).cycle().take(2048).collect()))
    }
}

fn key_of(number: &u64) -> u64 {
    number % KEYS
}

/// Generates the numbers below [`COUNT`] at a limited rate. Each number is its own event time.
fn numbers(env: &Environment, uid: &str) -> DataStream<impl Pipe<Out = u64> + use<>> {
    let times = WatermarkStrategy::monotonous(|number: &u64| i64::try_from(*number).unwrap());
    let numbers = env.generate_sequence(0..COUNT, Some(rate(env))).uid(uid);
    numbers.assign_timestamps_and_watermarks(times).uid(&format!("{uid}-times"))
}

/// Source rates in records per second. The slower rates are for busy machines that take no checkpoint in time.
const RATES: [&str; 4] = ["6000", "1500", "400", "100"];

fn rate(env: &Environment) -> u64 {
    env.args()[0].parse().unwrap()
}

/// Runs a checkpointed job at parallelism 1 and 3, with one failure each.
#[track_caller]
fn run(job: impl Fn(&Environment, FailOnceFunction)) {
    for parallelism in ["1", "3"] {
        let fails_at = |rate: &str| {
            let folder = TempDir::new().unwrap();
            let directory = format!("execution.checkpointing.dir=file://{}", folder.path().display());
            let mode = "execution.runtime-mode=streaming";
            let interval = "execution.checkpointing.interval=10 ms";
            let arguments = ["-p", parallelism, "-D", mode, "-D", interval, "-D", &directory, rate];
            let fail_once = FailOnceFunction { checkpoints: folder.path().to_owned(), has_failed: Arc::default() };
            job(&Environment::with_arguments(arguments).unwrap(), fail_once.clone());
            fail_once.has_failed.load(Ordering::Relaxed)
        };
        assert!(RATES.into_iter().any(fails_at), "the job had no checkpoint to go on from");
    }
}

/// Runs the job from `build` and checks its output, ignoring order.
#[track_caller]
fn check<T: Data + Debug + Ord>(
    build: impl Fn(&Environment, FailOnceFunction) -> Collected<T>,
    expected: impl IntoIterator<Item = T>,
) {
    let mut expected: Vec<T> = expected.into_iter().collect();
    expected.sort();
    run(|env, fail_once| {
        let records = build(env, fail_once);
        let mut records = env.execute("recovers").unwrap().collected(&records).unwrap();
        records.sort();
        assert!(records == expected, "{} records, not {}, or others", records.len(), expected.len());
    });
}

#[test]
fn connected_streams_recover() {
    check(
        |env, fail_once| {
            let both =
                numbers(env, "left").connect(numbers(env, "right")).map(|number| (0, number), |number| (1, number));
            both.uid("both").process(fail_once).uid("fails").collect()
        },
        (0..2).flat_map(|side| (0..COUNT).map(move |number| (side, number))),
    );
}

#[test]
fn keyed_connected_streams_recover() {
    check(
        |env, fail_once| {
            let left = numbers(env, "left").key_by(key_of);
            let right = numbers(env, "right").key_by(|number| *number);
            let both = left.connect(right).map(|number| (0, number), |number| (1, number));
            both.uid("both").process(fail_once).uid("fails").collect()
        },
        (0..2).flat_map(|side| (0..COUNT).map(move |number| (side, number))),
    );
}

#[test]
fn interval_joins_recover() {
    check(
        |env, fail_once| {
            let left = numbers(env, "left").key_by(key_of);
            let right = numbers(env, "right").key_by(key_of);
            let pairs = left.interval_join(right, 0, KEYS as i64).process(|left, right| (*left, *right));
            pairs.uid("pairs").process(fail_once).uid("fails").collect()
        },
        (0..COUNT).flat_map(|left| [left, left + KEYS].map(|right| (left, right))).filter(|(_, right)| *right < COUNT),
    );
}

#[test]
fn window_joins_and_co_groups_recover() {
    let window = || Windows::tumbling(Duration::from_millis(KEYS * 10));
    let keyed = |env: &Environment, uid: &str| numbers(env, uid).key_by(key_of);
    check(
        |env, fail_once| {
            let pairs =
                keyed(env, "left").join(keyed(env, "right")).window(window()).apply(|left, right| (*left, *right));
            pairs.uid("pairs").process(fail_once).uid("fails").collect()
        },
        (0..COUNT).flat_map(|left| {
            let start = left - left % (KEYS * 10);
            let same_key = (0..10).map(move |step| start + left % KEYS + step * KEYS);
            same_key.filter(|right| *right < COUNT).map(move |right| (left, right))
        }),
    );
    check(
        |env, fail_once| {
            let groups = keyed(env, "left").co_group(keyed(env, "right")).window(window());
            let groups = groups
                .apply(|key, left, right, out| out.push((*key, left.len(), right.len(), left.iter().min().copied())));
            groups.uid("groups").process(fail_once).uid("fails").collect()
        },
        (0..COUNT).filter(|first| first % (KEYS * 10) < KEYS).map(|first| {
            let count = (0..10).filter(|step| first + step * KEYS < COUNT).count();
            (first % KEYS, count, count, Some(first))
        }),
    );
}

/// Internally tagged enum, common in JSON input. Its `Deserialize` needs a self-describing format.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum TaggedEvent {
    Even { key: u64, count: u64 },
    Odd { key: u64, count: Option<u64> },
}

impl TaggedEvent {
    fn new(key: u64, count: u64) -> Self {
        if key.is_multiple_of(2) { Self::Even { key, count } } else { Self::Odd { key, count: Some(count) } }
    }

    fn parts(&self) -> (u64, u64) {
        match *self {
            Self::Even { key, count } => (key, count),
            Self::Odd { key, count } => (key, count.unwrap_or_default()),
        }
    }
}

#[test]
fn tagged_enum_state_recovers() {
    check(
        |env, fail_once| {
            let seen = numbers(env, "numbers").map(|number| TaggedEvent::new(number % KEYS, 1)).uid("seen");
            let sums =
                seen.key_by(|seen: &TaggedEvent| seen.parts().0).reduce(|sum: &mut TaggedEvent, seen: TaggedEvent| {
                    *sum = TaggedEvent::new(sum.parts().0, sum.parts().1 + seen.parts().1);
                });
            sums.uid("sums").process(fail_once).uid("fails").collect()
        },
        (0..COUNT).map(|number| TaggedEvent::new(number % KEYS, number / KEYS + 1)),
    );
}

#[test]
fn counts_recover() {
    check(
        |env, fail_once| {
            let counts = numbers(env, "numbers").key_by(key_of).count();
            counts.uid("counts").process(fail_once).uid("fails").collect()
        },
        (0..COUNT).map(|number| (number % KEYS, number / KEYS + 1)),
    );
}

/// Forwards the main stream, and fails on a duplicate broadcast record.
#[derive(Clone)]
struct RejectDuplicateBroadcasts;

fn insert(number: u64, seen: &mut BTreeSet<u64>) -> Result<(), UserError> {
    if seen.insert(number) { Ok(()) } else { Err(format!("number {number} comes again").into()) }
}

impl BroadcastProcessFunction<u64, u64> for RejectDuplicateBroadcasts {
    type State = BTreeSet<u64>;
    type Out = u64;

    fn process(
        &mut self,
        number: u64,
        _: &BTreeSet<u64>,
        _: &mut ProcessContext<'_>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        out.emit(number);
        Ok(())
    }

    fn process_broadcast(
        &mut self,
        number: u64,
        seen: &mut BTreeSet<u64>,
        _: &mut ProcessContext<'_>,
        _: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        insert(number, seen)
    }

    fn finish(
        &mut self,
        seen: &BTreeSet<u64>,
        _: &mut ProcessContext<'_>,
        _: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        if seen.len() as u64 == COUNT { Ok(()) } else { Err(format!("{} numbers came", seen.len()).into()) }
    }
}

impl KeyedBroadcastProcessFunction<u64, u64, u64> for RejectDuplicateBroadcasts {
    type State = BTreeSet<u64>;
    type Out = u64;

    fn process(
        &mut self,
        number: u64,
        _: &BTreeSet<u64>,
        _: &mut KeyedContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        out.emit(number);
        Ok(())
    }

    fn process_broadcast(
        &mut self,
        number: u64,
        seen: &mut BTreeSet<u64>,
        _: &mut ProcessContext<'_>,
        _: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        insert(number, seen)
    }
}

#[test]
fn broadcast_state_recovers() {
    check(
        |env, fail_once| {
            let seen = numbers(env, "left").connect_broadcast(numbers(env, "right")).process(RejectDuplicateBroadcasts);
            seen.uid("seen").process(fail_once).uid("fails").collect()
        },
        0..COUNT,
    );
    check(
        |env, fail_once| {
            let keyed = numbers(env, "left").key_by(key_of);
            let seen = keyed.connect_broadcast(numbers(env, "right")).process(RejectDuplicateBroadcasts);
            seen.uid("seen").process(fail_once).uid("fails").collect()
        },
        0..COUNT,
    );
}

/// Sends numbers in batches of 1,000, like a database sink.
#[derive(Clone)]
struct BufferingSink {
    held: Vec<u64>,
    sent: Arc<Mutex<BTreeSet<u64>>>,
}

impl SinkFunction<u64> for BufferingSink {
    fn write(&mut self, number: u64, _: i64) -> Result<(), UserError> {
        self.held.push(number);
        if self.held.len() == 1_000 { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), UserError> {
        self.sent.lock().unwrap().extend(self.held.drain(..));
        Ok(())
    }

    fn finish(&mut self) -> Result<(), UserError> {
        self.flush()
    }
}

#[test]
fn sink_function_buffers_recover() {
    run(|env, fail_once| {
        let sink = BufferingSink { held: Vec::new(), sent: Arc::default() };
        let numbers = env.generate_sequence(0..COUNT * 10, Some(rate(env) * 10)).uid("numbers");
        numbers.process(fail_once).uid("fails").sink_to(sink.clone()).uid("sink");
        env.execute("in batches").unwrap();
        assert_eq!(sink.sent.lock().unwrap().len() as u64, COUNT * 10);
    });
}

#[test]
fn counters_recover() {
    run(|env, fail_once| {
        let seen = env.counter("seen");
        let counted = numbers(env, "numbers").map(move |number| {
            seen.add(1);
            number
        });
        counted.uid("counts").rebalance().process(fail_once).uid("fails").discard().uid("end");
        assert_eq!(env.execute("counts").unwrap().counter("seen"), Some(COUNT as i64));
    });
}
