//! Per-record cost of the window engine: assignment, aggregation and amortized firing.

use std::hint::black_box;

use criterion::{Criterion, Throughput};
use tidemill_dataflow::engine::timers::TimerQueue;
use tidemill_dataflow::engine::window::{
    AddRecordOutcome, Assigner, FiredWindowContents, KeyWindows, PaneSharingMode, TimeDomain, TimeWindow,
    TimerRegistrar, WatermarkAndProcessingTime, WindowCallbacks, WindowDefinition,
};
use tidemill_model::key::{Key, KeyHash};

use crate::{cpu, mix};

const KEYS: u64 = 1_000;
/// Records per iteration.
const RECORDS: u64 = 1 << 16;
/// Records per millisecond of event time. Equals the average number of records per key in a one-second window.
const RECORDS_PER_MS: u64 = 100;
const RECORDS_PER_WATERMARK: u64 = 1 << 14;

/// Measures this thread's CPU time. One iteration counts and sums 65,536 time-ordered records with 1,000 keys. The
/// watermark advances every 16,384 records and fires due windows.
pub(crate) fn benches(criterion: &mut Criterion) {
    let assigners = [
        ("tumbling 1 s", Assigner::tumbling(1_000, 0)),
        ("sliding 10 s by 1 s", Assigner::sliding(10_000, 1_000, 0)),
        ("session 50 ms", Assigner::session(50)),
    ];
    let mut group = criterion.benchmark_group("window");
    group.throughput(Throughput::Elements(RECORDS));
    for (name, assigner) in assigners {
        let assigner = assigner.expect("the lengths are positive");
        group.bench_function(name, |bencher| {
            let windowing =
                WindowDefinition::new(assigner, None, 0, PaneSharingMode::Panes).expect("the settings are lawful");
            let mut stream = Stream::new(windowing);
            bencher.iter_custom(|iterations| cpu::of_calls(iterations, || (0..RECORDS).for_each(|_| stream.record())));
        });
    }
    group.finish();
}

type CountAndSum = (u64, u64);

/// A record generator with the window operator's state.
struct Stream {
    windowing: WindowDefinition<u64>,
    keys: Vec<KeyWindows<CountAndSum>>,
    timers: TimerQueue<usize>,
    watermark: i64,
    number: u64,
}

/// The window host for one key: counts, sums, sets timers and discards results.
struct BenchWindowCallbacks<'a> {
    timers: &'a mut TimerQueue<usize>,
    key: usize,
    hash: KeyHash,
}

impl TimerRegistrar for BenchWindowCallbacks<'_> {
    fn register(&mut self, _domain: TimeDomain, time: i64) {
        self.timers.set(time, self.hash, self.key);
    }

    fn delete(&mut self, _domain: TimeDomain, time: i64) {
        self.timers.delete(time, self.hash, &self.key);
    }
}

impl WindowCallbacks<u64, CountAndSum> for BenchWindowCallbacks<'_> {
    fn fold(&mut self, contents: &mut Option<CountAndSum>, value: u64) {
        let (count, sum) = contents.get_or_insert_default();
        *count += 1;
        *sum = sum.wrapping_add(value);
    }

    fn merge(&mut self, into: &mut CountAndSum, from: CountAndSum) {
        into.0 += from.0;
        into.1 = into.1.wrapping_add(from.1);
    }

    fn emit(&mut self, window: TimeWindow, contents: FiredWindowContents<'_, CountAndSum>) {
        black_box((window, contents.get()));
    }
}

impl Stream {
    fn new(windowing: WindowDefinition<u64>) -> Self {
        let keys = (0..KEYS).map(|_| KeyWindows::default()).collect();
        Self { windowing, keys, timers: TimerQueue::default(), watermark: i64::MIN, number: 0 }
    }

    fn record(&mut self) {
        let time = i64::try_from(self.number / RECORDS_PER_MS).expect("small");
        let random = mix(self.number);
        self.number += 1;
        let key = random % KEYS;
        let hash = key.key_hash();
        let now = self.now();
        let key = usize::try_from(key).expect("small");
        let mut host = BenchWindowCallbacks { timers: &mut self.timers, key, hash };
        let added = self.windowing.add(&mut self.keys[key], random >> 32, time, now, &mut host);
        assert!(matches!(added, AddRecordOutcome::Kept), "records come in order");
        if self.number.is_multiple_of(RECORDS_PER_WATERMARK) {
            self.advance(time - 1);
        }
    }

    fn advance(&mut self, watermark: i64) {
        self.watermark = watermark;
        while let Some((time, hash, key)) = self.timers.pop_due(watermark) {
            let now = self.now();
            let mut host = BenchWindowCallbacks { timers: &mut self.timers, key, hash };
            let windowing = &self.windowing;
            let keys = &mut self.keys[key];
            windowing.on_timer(keys, TimeDomain::Event, time, now, &mut host);
        }
    }

    fn now(&self) -> WatermarkAndProcessingTime {
        WatermarkAndProcessingTime { watermark: self.watermark, processing_time: 0 }
    }
}
