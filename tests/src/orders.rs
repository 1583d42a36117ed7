//! A keyed, windowed job whose output does not depend on failures, and its expected output.
//!
//! Each input line is `time key value`. The job writes the key's running count for each line (`count key n`). It also
//! sums each key's values in one-second event-time windows (`window key start sum`). Times ascend within and across
//! files, so no record is late.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tidemill::{
    Aggregate, Collector, Data, Environment, KeyedContext, KeyedProcessFunction, StateDescriptor, StateRegistry,
    TimeToLive, UserError, ValueState, WatermarkStrategy, Windows,
};

/// Number of keys, large enough that checkpoints store state in files rather than inline.
pub const KEYS: u64 = 500;
/// Lines per second of event time.
const LINES_PER_SECOND: u64 = 500;

type Order = (i64, u64, u64);

/// Derives an order from a line number.
fn order(number: u64) -> Order {
    let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(31);
    let time = i64::try_from(number * 1000 / LINES_PER_SECOND).unwrap_or(i64::MAX);
    (time, mixed % KEYS, mixed % 1009)
}

/// Writes `count` lines into several files of a new folder.
pub fn write_input(folder: &Path, count: u64, files: u64) -> Result<()> {
    std::fs::create_dir(folder).context("make the input's folder")?;
    for file in 0..files {
        let numbers = count * file / files..count * (file + 1) / files;
        let line = |(time, key, value): Order| format!("{time} {key} {value}\n");
        let text: String = numbers.map(order).map(line).collect();
        std::fs::write(folder.join(format!("{file:04}")), text).context("write the input")?;
    }
    Ok(())
}

/// Returns the sorted output for `count` input lines.
pub fn expected(count: u64) -> Vec<String> {
    let mut counts = BTreeMap::new();
    let mut sums = BTreeMap::new();
    let mut lines = Vec::new();
    for (time, key, value) in (0..count).map(order) {
        let seen: &mut u64 = counts.entry(key).or_default();
        *seen += 1;
        lines.push(format!("count {key} {seen}"));
        *sums.entry((key, time / 1000 * 1000)).or_insert(0) += value;
    }
    lines.extend(sums.into_iter().map(|((key, start), sum): (_, u64)| format!("window {key} {start} {sum}")));
    lines.sort();
    lines
}

/// Compares `found` with the expected output for `count` input lines.
pub fn check(found: &[String], count: u64) -> Result<()> {
    let expected = expected(count);
    if found == expected {
        return Ok(());
    }
    let mut numbers = BTreeMap::<&str, i64>::new();
    expected.iter().for_each(|line| *numbers.entry(line).or_default() -= 1);
    found.iter().for_each(|line| *numbers.entry(line).or_default() += 1);
    numbers.retain(|_, number| *number != 0);
    let some: Vec<_> = numbers.iter().take(20).collect();
    ensure!(
        some.is_empty(),
        "{} lines differ from those of a run without failures, among them {some:?}",
        numbers.len()
    );
    Ok(())
}

/// Totals each key's window sums, regardless of window size.
pub fn sums_of_windows(lines: &[String]) -> BTreeMap<&str, u64> {
    let mut sums = BTreeMap::new();
    for line in lines {
        if let ["window", key, _, sum] = line.split(' ').collect::<Vec<_>>()[..] {
            *sums.entry(key).or_default() += sum.parse().unwrap_or(u64::MAX / 2);
        }
    }
    sums
}

/// Program versions for state evolution tests.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum ProgramVersion {
    /// The original program.
    First,
    /// Compatible, extended state types.
    Grown,
    /// Extended state types, two-second windows and a one-day time to live for counts.
    Wide,
    /// Incompatible state types.
    Other,
}

/// A counter kept in keyed state.
trait Count: Data + Default {
    fn next(&mut self) -> u64;
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Seen {
    count: u32,
}

impl Count for Seen {
    fn next(&mut self) -> u64 {
        self.count += 1;
        self.count.into()
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct SeenOrders {
    #[serde(default)]
    since_then: u64,
    #[serde(alias = "count")]
    orders: u64,
}

impl Count for SeenOrders {
    fn next(&mut self) -> u64 {
        self.since_then += 1;
        self.orders += 1;
        self.orders
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Unrelated {
    count: Vec<String>,
}

impl Count for Unrelated {
    fn next(&mut self) -> u64 {
        self.count.push(String::new());
        self.count.len() as u64
    }
}

/// Counts the records of each key.
#[derive(Clone)]
struct CountPerKey<C> {
    time_to_live: Option<TimeToLive>,
    seen: ValueState<C>,
}

impl<C: Count> KeyedProcessFunction<u64, Order> for CountPerKey<C> {
    type Out = String;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.seen = states.value(match self.time_to_live {
            Some(time_to_live) => StateDescriptor::new("seen").with_time_to_live(time_to_live),
            None => "seen".into(),
        })?;
        Ok(())
    }

    fn process(
        &mut self,
        (_, key, _): Order,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<String>,
    ) -> Result<(), UserError> {
        let mut seen = self.seen.get(context).cloned().unwrap_or_default();
        out.emit(format!("count {key} {}", seen.next()));
        self.seen.set(context, seen);
        Ok(())
    }
}

/// Adds the values of orders.
#[derive(Clone)]
struct Sum;

impl Aggregate<Order> for Sum {
    type Accumulator = u64;
    type Out = u64;

    fn create(&mut self) -> u64 {
        0
    }

    fn add(&mut self, sum: &mut u64, (_, _, value): Order) {
        *sum += value;
    }

    fn merge(&mut self, sum: &mut u64, from: u64) {
        *sum += from;
    }

    fn result(&mut self, sum: u64) -> u64 {
        sum
    }
}

/// Delays that throttle subtasks until the job is released.
#[derive(Debug, Clone, Copy)]
pub struct ThrottleDelays {
    /// Delay per line before `FIRST_MS`. A single subtask reads these lines.
    pub first: Duration,
    /// Delay per later line.
    pub others: Duration,
    /// Delay per result, which fills the upstream channels.
    pub results: Duration,
}

impl FromStr for ThrottleDelays {
    type Err = anyhow::Error;

    /// Parses `FIRST,OTHERS,RESULTS` in microseconds. `OTHERS` defaults to `FIRST`, and `RESULTS` to zero.
    fn from_str(text: &str) -> Result<Self> {
        let numbers = text.split(',').map(|number| Ok(Duration::from_micros(number.parse()?)));
        let numbers: Vec<Duration> = numbers.collect::<Result<_>>()?;
        let first = *numbers.first().context("a pace")?;
        let others = numbers.get(1).copied().unwrap_or(first);
        Ok(Self { first, others, results: numbers.get(2).copied().unwrap_or_default() })
    }
}

/// Event time up to which `ThrottleDelays::first` applies. Covers less than one file.
const FIRST_MS: i64 = 15_000;

/// Runs the job, throttled by `pace` until the release file exists.
pub fn run(
    env: &Environment,
    version: ProgramVersion,
    input: &Path,
    pace: ThrottleDelays,
    places: (PathBuf, PathBuf),
) -> Result<()> {
    match version {
        ProgramVersion::First => run_counting::<Seen>(env, input, pace, places, version),
        ProgramVersion::Grown | ProgramVersion::Wide => run_counting::<SeenOrders>(env, input, pace, places, version),
        ProgramVersion::Other => run_counting::<Unrelated>(env, input, pace, places, version),
    }
}

fn run_counting<C: Count>(
    env: &Environment,
    input: &Path,
    pace: ThrottleDelays,
    (output, release): (PathBuf, PathBuf),
    version: ProgramVersion,
) -> Result<()> {
    let is_wide = matches!(version, ProgramVersion::Wide);
    let time_to_live = is_wide.then(|| TimeToLive::new(Duration::from_secs(24 * 60 * 60)));
    let window = Duration::from_secs(if is_wide { 2 } else { 1 });
    let mut lines_released = false;
    let mut results_released = pace.results.is_zero();
    let results_release = release.clone();
    let slow = move |line: String| {
        if !results_released {
            std::thread::sleep(pace.results);
            results_released = results_release.exists();
        }
        line
    };
    let parse = move |line: String| {
        let mut numbers = line.split(' ').map(|number| number.parse::<u64>().unwrap_or(u64::MAX));
        let mut next = || numbers.next().unwrap_or(u64::MAX);
        let order = (i64::try_from(next()).unwrap_or(i64::MAX), next(), next());
        if !lines_released {
            std::thread::sleep(if order.0 < FIRST_MS { pace.first } else { pace.others });
            lines_released = release.exists();
        }
        order
    };
    let orders = env
        .read_text_file(input)
        .uid("lines")
        .map(parse)
        .uid("parse")
        .assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|order: &Order| order.0))
        .uid("times")
        .share();
    let counts = CountPerKey::<C> { time_to_live, seen: ValueState::default() };
    let counts = orders.stream().key_by(|order| order.1).process(counts).uid("counts");
    let windows = orders
        .stream()
        .key_by(|order| order.1)
        .window(Windows::tumbling(window))
        .aggregate_with(Sum, |key, window, sum| format!("window {key} {} {sum}", window.start))
        .uid("windows");
    let results = counts.union(windows).map(slow).uid("results");
    results.write_as_text(output).rolling(1 << 20, Duration::from_secs(3600)).uid("sink");
    env.execute("orders")?;
    Ok(())
}
