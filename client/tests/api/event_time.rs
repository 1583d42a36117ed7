//! Tests of event-time edge cases: files with overlapping time ranges, and the end of input.

use std::fs;
use std::time::Duration;

use tempfile::TempDir;
use tidemill::{
    Collector, DataStream, Environment, KeyedContext, KeyedProcessFunction, Pipe, ProcessContext, ProcessFunction,
    RuntimeMode, Timer, UserError, WatermarkGenerator, WatermarkStrategy, Windows,
};

fn environment(parallelism: u32, mode: RuntimeMode) -> Environment {
    let env = Environment::with_arguments(["-p", &parallelism.to_string()]).unwrap();
    env.set_runtime_mode(mode);
    env
}

const MINUTE: i64 = 60_000;

/// Emits reminders 10, 30 and 60 minutes after an order. Each timer registers the next.
#[derive(Clone)]
struct ReminderFunction;

impl KeyedProcessFunction<i64, i64> for ReminderFunction {
    type Out = i64;

    fn process(
        &mut self,
        time: i64,
        context: &mut KeyedContext<'_, i64>,
        _: &mut Collector<i64>,
    ) -> Result<(), UserError> {
        context.set_event_timer(time + 10 * MINUTE);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, i64>,
        out: &mut Collector<i64>,
    ) -> Result<(), UserError> {
        let order = *context.key();
        let age = (timer.time - order) / MINUTE;
        out.emit(age);
        match age {
            10 => context.set_event_timer(order + 30 * MINUTE),
            30 => context.set_event_timer(order + 60 * MINUTE),
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn chained_timers_stop_at_the_last_event_time() {
    const ORDERS: usize = 300;
    let last_watermark = (ORDERS as i64 - 1) * MINUTE - 1;
    // A timer beyond the last watermark fires at the end of input, and its successor never fires.
    let due = |minutes: i64| (0..ORDERS as i64).filter(|order| (order + minutes) * MINUTE <= last_watermark).count();
    let expected = [(10, ORDERS), (30, due(10)), (60, due(30))];
    let modes = [(RuntimeMode::Batch, None), (RuntimeMode::Streaming, None), (RuntimeMode::Streaming, Some(600))];
    for ((mode, rate), parallelism) in modes.into_iter().flat_map(|mode| [(mode, 1), (mode, 3)]) {
        let env = environment(parallelism, mode);
        let orders =
            env.generate_sequence(0..ORDERS as u64, rate).map(|number| i64::try_from(number).unwrap() * MINUTE);
        let orders = orders.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time));
        let reminders = orders.key_by(|time| *time).process(ReminderFunction).collect();
        let result = env.execute("reminders").unwrap();
        let reminders = result.collected(&reminders).unwrap();
        let counts = expected.map(|(age, _)| (age, reminders.iter().filter(|other| **other == age).count()));
        assert_eq!(counts, expected, "{mode:?}, {rate:?}, {parallelism} subtasks");
        let ignored = i64::try_from(ORDERS - due(30)).unwrap();
        assert_eq!(result.counter("timers-after-end-of-input"), Some(ignored), "{mode:?}, {rate:?}");
    }
}

/// Emits a watermark for every record.
#[derive(Clone)]
struct PunctuatedWatermarks;

impl WatermarkGenerator<i64> for PunctuatedWatermarks {
    fn on_record(&mut self, _: &i64, time: i64) -> Option<i64> {
        Some(time - 1)
    }

    fn on_interval(&mut self) -> Option<i64> {
        None
    }
}

/// Reads timestamps from a folder's files, one per line.
fn times(env: &Environment, folder: &TempDir) -> DataStream<impl Pipe<Out = i64> + use<>> {
    env.read_text_file(folder.path()).map(|line| line.parse::<i64>().unwrap())
}

const SECONDS: i64 = 6_000;

/// Writes one log per host. Each covers the same 100 minutes, with one line per second.
fn logs(hosts: usize) -> TempDir {
    let folder = TempDir::new().unwrap();
    let log: String = (0..SECONDS).map(|second| format!("{}\n", second * 1_000)).collect();
    for host in 0..hosts {
        fs::write(folder.path().join(format!("{host}.log")), &log).unwrap();
    }
    folder
}

#[test]
fn files_with_overlapping_times_have_no_late_records() {
    let folder = logs(4);
    for (mode, parallelism) in [(RuntimeMode::Batch, 1), (RuntimeMode::Streaming, 1), (RuntimeMode::Streaming, 3)] {
        let env = environment(parallelism, mode);
        let strategy = WatermarkStrategy::new(|time: &i64| *time, PunctuatedWatermarks);
        let times = times(&env, &folder).assign_timestamps_and_watermarks(strategy);
        let counts = times.key_by(|_| 0_u64).window(Windows::tumbling(Duration::from_secs(60))).count().collect();
        let result = env.execute("logs").unwrap();
        let counts = result.collected(&counts).unwrap();
        assert_eq!(counts, vec![(0, 240); 100], "{mode:?}, {parallelism} subtasks");
        assert_eq!(result.counter("late-records-dropped"), None);
    }
}

/// Emits the distance from the current watermark to each record's timestamp.
#[derive(Clone)]
struct LaggingWatermarks;

impl ProcessFunction<i64> for LaggingWatermarks {
    type Out = i64;

    fn process(
        &mut self,
        time: i64,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<i64>,
    ) -> Result<(), UserError> {
        out.emit(time.saturating_sub(context.watermark()));
        Ok(())
    }
}

#[test]
fn ordered_files_advance_event_time_within_and_across_files() {
    let strategy = || WatermarkStrategy::new(|time: &i64| *time, PunctuatedWatermarks);
    let folder = logs(2);
    let behind = |in_order: bool, file: &str| {
        let env = environment(1, RuntimeMode::Streaming);
        let strategy = if in_order { strategy().with_splits_in_order() } else { strategy() };
        let times = env.read_text_file(folder.path().join(file)).map(|line| line.parse::<i64>().unwrap());
        let behind = times.assign_timestamps_and_watermarks(strategy).process(LaggingWatermarks).collect();
        env.execute("times").unwrap().collected(&behind).unwrap()
    };
    // Records are one second apart, and each watermark trails its record by one millisecond.
    assert_eq!(behind(false, "0.log")[1..], vec![1_001; 5_999]);
    assert_eq!(behind(true, "")[1..6_000], vec![1_001; 5_999]);
    assert!(behind(false, "")[..6_000].iter().all(|behind| *behind == i64::MAX), "the second file waits");
}

#[test]
fn watermarks_between_periodic_ticks_are_opt_in() {
    let default = WatermarkStrategy::monotonous(|time: &i64| *time);
    let early = default.clone().with_early_watermarks();
    for (strategy, expected) in [(early, vec![7_998]), (default, vec![])] {
        let mut job = tidemill::testing::TestJob::with_arguments(["-p", "1"]).unwrap();
        let (input, times) = job.input::<i64>();
        let output = job.output(times.assign_timestamps_and_watermarks(strategy));
        (0..8_001).for_each(|time| job.push(&input, time, None).unwrap());
        assert_eq!(output.watermarks(), expected);
    }
}
