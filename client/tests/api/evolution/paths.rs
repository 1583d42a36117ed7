//! Tests that the fast paths of sessions and joins agree with their general, stored forms.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::testing::{TestJob, TestStream};
use tidemill::{
    Collector, DataStream, KeyedContext, KeyedProcessFunction, Pipe, StateRegistry, Trigger, UserError, ValueState,
    Windows,
};

use super::{RestoreSetup, SingleInputTestJob, places};

/// Key, session gap and sequence number.
type Click = (u8, u64, u32);

/// Key, and a trace of the order in which records were added and sessions merged.
type Visit = (u8, String);

fn visits(clicks: TestStream<Click>, trigger: Trigger<Click>) -> DataStream<impl Pipe<Out = Visit> + use<>> {
    let sessions = Windows::dynamic_session(|click: &Click| Duration::from_millis(click.1));
    let add = |text: &mut String, click: Click| *text = format!("{text} {}", click.2);
    let merge = |text: &mut String, later: String| *text = format!("({text}|{later})");
    clicks
        .key_by(|click| click.0)
        .window(sessions)
        .trigger(trigger)
        .fold_merging(String::new(), add, merge)
        .uid("visits")
}

fn fast(clicks: TestStream<Click>) -> DataStream<impl Pipe<Out = Visit> + use<>> {
    visits(clicks, Trigger::event_time())
}

/// Disables the fast path by purging, which does not affect the result of a session that fires once.
fn general(clicks: TestStream<Click>) -> DataStream<impl Pipe<Out = Visit> + use<>> {
    visits(clicks, Trigger::event_time().purging())
}

/// Feeds clicks out of order, some of them late.
fn feed(job: &mut SingleInputTestJob<Click, Visit>, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let mut random = fastrand::Rng::with_seed(number.into());
        let now = i64::from(number) - 100;
        job.push([(now + random.i64(-20..40), (random.u8(..6), random.u64(1..14), number))]);
        if random.u8(..8) == 0 {
            job.watermark(now);
        }
    }
}

#[test]
fn session_fast_path_matches_general_path() {
    let mut jobs = [RestoreSetup::job((1, "heap"), &[], fast), RestoreSetup::job((1, "heap"), &[], general)];
    jobs.iter_mut().for_each(|job| feed(job, 0..6_000));
    assert!(jobs[0].records().iter().filter(|(_, text)| text.contains('|')).count() > 100);
    assert!(jobs[0].output.events() == jobs[1].output.events());
}

#[test]
fn savepoint_does_not_change_session_results() {
    let mut whole = RestoreSetup::job((1, "heap"), &[], general);
    feed(&mut whole, 0..300);
    for places in places() {
        let mut job = places.before(fast);
        feed(&mut job, 0..150);
        let mut visits = job.records();
        places.save(job);
        let mut job = places.after(&[], fast);
        feed(&mut job, 150..300);
        visits.extend(job.records());
        visits.sort();
        assert_eq!(visits, whole.records());
    }
}

/// State layout of an interval join in release 840c7fd.
#[derive(Clone, Serialize, Deserialize)]
struct LegacyJoinBuffers {
    left: VecDeque<(i64, u32)>,
    right: VecDeque<(i64, u32)>,
    timer: Option<i64>,
}

/// Writes the same state as the join of release 840c7fd, which was a process function.
#[derive(Clone, Default)]
struct LegacyJoinFunction(ValueState<LegacyJoinBuffers>);

impl KeyedProcessFunction<u32, u32> for LegacyJoinFunction {
    type Out = (u32, u32);

    fn open(&mut self, states: &mut StateRegistry<'_, u32>) -> Result<(), UserError> {
        self.0 = states.value("buffers")?;
        Ok(())
    }

    fn process(
        &mut self,
        _: u32,
        context: &mut KeyedContext<'_, u32>,
        _: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        self.0.set(
            context,
            LegacyJoinBuffers { left: [(100, 1), (108, 2)].into(), right: [(107, 3)].into(), timer: Some(110) },
        );
        context.set_event_timer(110);
        Ok(())
    }
}

#[test]
fn interval_join_restores_state_of_the_first_release() {
    for places in places() {
        let mut job = places.before(|numbers: TestStream<u32>| {
            numbers.key_by(|_| 0u32).process(LegacyJoinFunction::default()).uid("pairs")
        });
        job.push([(0, 0)]);
        places.save(job);
        let mut job = places.after(&[], |numbers: TestStream<u32>| {
            let numbers = numbers.share();
            let [left, right] = [(); 2].map(|()| numbers.stream().key_by(|_| 0u32));
            left.interval_join(right, -10, 10).process(|left, right| (*left, *right)).uid("pairs")
        });
        job.push([(109, 4)]);
        job.watermark(117);
        job.push([(118, 5)]);
        assert_eq!(job.records(), [(1, 4), (2, 4), (2, 5), (4, 3), (4, 4), (4, 5), (5, 4), (5, 5)]);
    }
}

#[test]
fn a_join_releases_records_when_they_expire() {
    /// Record whose live copies are counted through an `Arc`.
    #[derive(Clone, Serialize, Deserialize)]
    struct RefCountedRecord(u8, #[serde(skip)] Option<Arc<()>>);

    // A narrow join releases slices of 64 ms.
    let narrow = [(72, 4), (73, 1), (136, 1), (137, 0)];
    for (upper, expected) in [(2_010, [(2_029, 4), (2_030, 2), (2_099, 1), (2_100, 0)]), (10, narrow)] {
        let alive = Arc::new(());
        let mut job = TestJob::new().unwrap();
        let (lefts, left) = job.input::<RefCountedRecord>();
        let (rights, right) = job.input::<u8>();
        let join = left.key_by(|left| left.0).interval_join(right.key_by(|right| *right), 0, upper);
        let _pairs = job.output(join.process(|left, _| left.1.is_some()));
        for (key, time) in [(1, 50), (1, 20), (2, 20), (1, 90)] {
            job.push(&lefts, RefCountedRecord(key, Some(Arc::clone(&alive))), time).unwrap();
        }
        for (watermark, retained) in expected {
            job.watermark(&lefts, watermark).unwrap();
            job.watermark(&rights, watermark).unwrap();
            assert_eq!(Arc::strong_count(&alive) - 1, retained);
        }
    }
}

/// Returns a join's pairs in their order, for unordered records. Times and bounds are multiplied by `scale`. The job
/// takes three savepoints, and restarts from the second.
fn pairs_in_order((lower, upper): (i64, i64), scale: i64, has_watermarks: bool) -> Vec<(u32, u32)> {
    let places = RestoreSetup::new(("heap", "heap"), (1, 1));
    let start = |restored: Option<String>| {
        let folder = format!("-Dexecution.checkpointing.dir={}", places.path("checkpoints"));
        let settings = ["-p".to_owned(), "1".to_owned(), folder, "-Dexecution.checkpointing.interval=1 h".to_owned()];
        let restored = restored.map(|path| format!("-Dexecution.state-recovery.path={path}"));
        let mut job = TestJob::with_arguments(settings.into_iter().chain(restored)).unwrap();
        let [(lefts, left), (rights, right)] = [(); 2].map(|()| job.input::<u32>());
        let [left, right] = [left, right].map(|numbers| numbers.key_by(|number| number % 3));
        let join = left.interval_join(right, lower * scale, upper * scale);
        let output = job.output(join.process(|left, right| (*left, *right)).uid("pairs"));
        (job, [lefts, rights], output)
    };
    let (mut job, mut inputs, mut output) = start(None);
    let mut random = fastrand::Rng::with_seed(1);
    let mut pairs = Vec::new();
    for number in 0..if has_watermarks { 1_000 } else { 3_500 } {
        let now = i64::from(number) - 300;
        // Without watermarks, stray records exceed the limit of slices.
        let time = if !has_watermarks && number > 750 && random.bool() { 100 * now } else { now + random.i64(-9..90) };
        job.push(&inputs[random.usize(..2)], number, time * scale).unwrap();
        if has_watermarks && number % 7 == 0 {
            inputs.iter().for_each(|input| job.watermark(input, now * scale).unwrap());
        }
        if [250, 500, 750].contains(&number) {
            job.save(&places.path(&number.to_string())).unwrap();
        }
        if number == 500 {
            pairs = output.records();
            (job, inputs, output) = start(Some(places.path("500")));
        }
    }
    [pairs, output.records()].concat()
}

#[test]
fn scaling_times_and_bounds_keeps_interval_join_pairs_and_order() {
    for (bounds, has_watermarks) in [((-16, 16), true), ((5, 30), true), ((-9, -2), true), ((0, 10), false)] {
        let wide = pairs_in_order(bounds, 1_000, has_watermarks);
        assert!(wide.len() > 300, "{bounds:?}");
        assert!(pairs_in_order(bounds, 1, has_watermarks) == wide, "{bounds:?}");
    }
}
