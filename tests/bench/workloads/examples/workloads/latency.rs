//! W6: the time that events take from the source into keyed state, at a fixed rate.

use std::time::Duration;

use tidemill::{Counter, DataStream, Environment, JobExecutionResult, Pipe, WatermarkStrategy, Windows};
use tidemill_workloads::events;
use tidemill_workloads::options::Options;
use tidemill_workloads::report::{Report, monotonic};

/// Events per second, of all subtasks together.
const RATE: u64 = 100_000;
const WARM_UP_SECONDS: u64 = 10;

/// The length of windows that stay open while latency is measured.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The first buckets are one microsecond wide; the last one begins after more than an hour.
const BUCKETS: u64 = 256;

/// A key or count, a value or sum, and the microsecond at which the source made the latest event.
type StampedEvent = (u64, u64, u64);

pub(crate) fn event_count(options: &Options) -> u64 {
    (WARM_UP_SECONDS + options.seconds) * RATE
}

pub(crate) fn of_running_sums(env: &Environment, options: &Options) {
    let histogram = Histogram::new(env);
    stamped(env, options)
        .key_by(|event| event.0)
        .fold((0, 0, 0), |sums, event| add(sums, (1, event.1, event.2)))
        .uid("sums")
        .map(move |(_, (_, _, stamp))| histogram.record(stamp))
        .uid("latencies")
        .discard()
        .uid("end");
}

pub(crate) fn of_windows(env: &Environment, options: &Options) {
    let windows = timed(env, options).key_by(|event| event.0).window(Windows::tumbling(DAY));
    windows.fold_merging((0, 0, 0), measuring(env), add).uid("sums").discard().uid("end");
}

pub(crate) fn of_sessions(env: &Environment, options: &Options) {
    let sessions = timed(env, options).key_by(|event| event.0).window(Windows::session(DAY));
    sessions.fold_merging((0, 0, 0), measuring(env), add).uid("sums").discard().uid("end");
}

/// Reports quantiles in milliseconds, each as the end of its bucket.
pub(crate) fn add_quantiles(report: &mut Report, result: &JobExecutionResult) {
    let count = |bucket: u64| result.counter(&counter_name(bucket)).unwrap_or(0);
    let total: i64 = (0..BUCKETS).map(count).sum();
    report.add("measured", total);
    for (name, per_mille) in [("p50_ms", 500), ("p99_ms", 990), ("p99_9_ms", 999), ("max_ms", 1000)] {
        let mut seen = 0;
        let bucket = (0..BUCKETS).find(|&bucket| {
            seen += count(bucket);
            seen > 0 && seen * 1000 >= total * per_mille
        });
        report.add(name, bucket.map_or(0.0, |bucket| start_micros(bucket + 1) as f64 / 1000.0));
    }
}

fn stamped(env: &Environment, options: &Options) -> DataStream<impl Pipe<Out = StampedEvent> + use<>> {
    let keys = options.keys;
    env.generate_sequence(0..event_count(options), Some(RATE))
        .uid("numbers")
        .map(move |number| {
            let (key, value) = events::keyed(number, keys);
            (key, value, now_micros())
        })
        .uid("events")
}

fn timed(env: &Environment, options: &Options) -> DataStream<impl Pipe<Out = StampedEvent> + use<>> {
    let start = now_micros();
    let time = move |event: &StampedEvent| (event.2.saturating_sub(start) / 1000).cast_signed();
    stamped(env, options).assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(time)).uid("times")
}

/// Returns a fold that measures, since an open window emits nothing.
fn measuring(env: &Environment) -> impl FnMut(&mut StampedEvent, StampedEvent) + Clone + use<> {
    let histogram = Histogram::new(env);
    move |sums, (_, value, stamp)| {
        add(sums, (1, value, stamp));
        histogram.record(stamp);
    }
}

fn add(sums: &mut StampedEvent, (count, sum, stamp): StampedEvent) {
    *sums = (sums.0 + count, sums.1 + sum, stamp);
}

/// Latencies in the job's counters, in buckets that grow by an eighth of a power of two.
#[derive(Clone)]
struct Histogram {
    buckets: Vec<Counter>,
    measured_from: u64,
}

impl Histogram {
    fn new(env: &Environment) -> Self {
        let buckets = (0..BUCKETS).map(|bucket| env.counter(&counter_name(bucket))).collect();
        Self { buckets, measured_from: now_micros() + WARM_UP_SECONDS * 1_000_000 }
    }

    fn record(&self, stamp: u64) {
        if stamp >= self.measured_from {
            self.buckets[usize::try_from(bucket(now_micros() - stamp)).expect("below BUCKETS")].add(1);
        }
    }
}

fn counter_name(bucket: u64) -> String {
    format!("bucket-{bucket:03}")
}

fn bucket(micros: u64) -> u64 {
    if micros < 8 {
        return micros;
    }
    let power = u64::from(micros.ilog2());
    let eighth = (micros >> (power - 3)) & 7;
    ((power - 2) * 8 + eighth).min(BUCKETS - 1)
}

fn start_micros(bucket: u64) -> u64 {
    if bucket < 8 { bucket } else { (8 + bucket % 8) << (bucket / 8 - 1) }
}

fn now_micros() -> u64 {
    u64::try_from(monotonic().as_micros()).unwrap_or(u64::MAX)
}
