//! Tests of watermark alignment in an embedded cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{
    Boundedness, Discovery, Environment, Error, Reading, RuntimeMode, Source, SourceOutput, SplitEnumerator,
    SplitReader, SplitStatus, UserError, WatermarkStrategy, Windows,
};

const DRIFT: i64 = 500;
const BATCH: i64 = 100;
const SLOW_END: i64 = 2_000;
const FAST_END: i64 = 20_000;

/// Behaviour of the slow split after its last record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SplitEndBehavior {
    End,
    /// Stay idle until the fast split has ended.
    Silence,
    Error,
}

#[derive(Debug)]
struct SharedSplitProgress {
    then: SplitEndBehavior,
    /// Latest timestamp of the slow split.
    slow: AtomicI64,
    fast: AtomicI64,
    /// Maximum lead of the fast split before the slow split ended.
    ahead: AtomicI64,
    slow_has_ended: AtomicBool,
}

impl SharedSplitProgress {
    fn new(then: SplitEndBehavior) -> Arc<Self> {
        let slow = AtomicI64::new(0);
        let fast = AtomicI64::new(0);
        let ahead = AtomicI64::new(0);
        Arc::new(Self { then, slow, fast, ahead, slow_has_ended: AtomicBool::new(false) })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Split {
    Slow { last: i64 },
    Fast { last: i64 },
}

const SLOW: Split = Split::Slow { last: 0 };
const FAST: Split = Split::Fast { last: 0 };

#[derive(Clone)]
struct SkewedSource {
    splits: Vec<Split>,
    boundedness: Boundedness,
    race: Arc<SharedSplitProgress>,
}

impl Source for SkewedSource {
    type Out = i64;
    type Split = Split;
    type Enumerator = OneShotEnumerator;
    type Reader = SkewedReader;

    fn boundedness(&self) -> Boundedness {
        self.boundedness
    }

    fn enumerator(&self, _readers: u32, _restored: Option<()>) -> Result<OneShotEnumerator, UserError> {
        Ok(OneShotEnumerator(self.splits.clone()))
    }

    fn reader(&self, split: Split) -> Result<SkewedReader, UserError> {
        Ok(SkewedReader { split, race: Arc::clone(&self.race) })
    }
}

struct OneShotEnumerator(Vec<Split>);

impl SplitEnumerator for OneShotEnumerator {
    type Split = Split;
    type State = ();

    fn state(&self) {}

    fn discover(&mut self) -> Result<Discovery<Split>, UserError> {
        let splits = std::mem::take(&mut self.0);
        Ok(if splits.is_empty() { Discovery::Done } else { Discovery::Splits(splits) })
    }
}

struct SkewedReader {
    split: Split,
    race: Arc<SharedSplitProgress>,
}

impl SkewedReader {
    /// Emits one record once the fast split has reached its maximum drift.
    fn read_slow<O: SourceOutput<i64>>(&self, last: i64, out: &mut O) -> Result<(Split, Reading), UserError> {
        let fast = self.race.fast.load(Ordering::SeqCst);
        if last == SLOW_END {
            let reading = match self.race.then {
                SplitEndBehavior::Silence if fast < FAST_END => Reading::Wait(Duration::from_millis(1)),
                SplitEndBehavior::Silence | SplitEndBehavior::End => Reading::Ended,
                SplitEndBehavior::Error if fast <= last + DRIFT => Reading::Wait(Duration::from_millis(1)),
                SplitEndBehavior::Error => {
                    self.race.slow_has_ended.store(true, Ordering::SeqCst);
                    return Err("no more of this".into());
                }
            };
            self.race.slow_has_ended.store(true, Ordering::SeqCst);
            return Ok((self.split, reading));
        }
        // No split may run ahead before the slow split's first record.
        if last > 0 && fast <= last + DRIFT {
            return Ok((self.split, Reading::Wait(Duration::from_millis(1))));
        }
        self.race.slow.store(last + 20, Ordering::SeqCst);
        out.emit(last + 20);
        Ok((Split::Slow { last: last + 20 }, Reading::More))
    }

    /// Emits a batch of records without waiting.
    fn read_fast<O: SourceOutput<i64>>(&self, last: i64, out: &mut O) -> (Split, Reading) {
        let end = last + BATCH;
        (last..end).for_each(|last| out.emit(last + 1));
        if !self.race.slow_has_ended.load(Ordering::SeqCst) {
            self.race.ahead.fetch_max(end - self.race.slow.load(Ordering::SeqCst), Ordering::SeqCst);
        }
        self.race.fast.store(end, Ordering::SeqCst);
        (Split::Fast { last: end }, if end == FAST_END { Reading::Ended } else { Reading::More })
    }
}

impl SplitReader for SkewedReader {
    type Out = i64;
    type Split = Split;

    fn status(&self) -> SplitStatus {
        if matches!(self.split, Split::Slow { last } if last < SLOW_END) {
            SplitStatus::Behind
        } else {
            SplitStatus::CaughtUp
        }
    }

    fn read<O: SourceOutput<i64>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        let (split, reading) = match self.split {
            Split::Slow { last } => self.read_slow(last, out)?,
            Split::Fast { last } => self.read_fast(last, out),
        };
        self.split = split;
        Ok(reading)
    }

    fn split(&self) -> Split {
        self.split
    }
}

/// Runs the sources in one alignment group and returns the record count.
fn run(
    parallelism: u32,
    race: &Arc<SharedSplitProgress>,
    boundedness: Boundedness,
    sources: &[&[Split]],
) -> Result<usize, Error> {
    let parallelism = parallelism.to_string();
    let arguments = ["-p", &parallelism, "-D", "restart-strategy.type=none"];
    let env = Environment::with_arguments(arguments)?;
    env.set_runtime_mode(RuntimeMode::Streaming);
    let mut strategy = WatermarkStrategy::monotonous(|time: &i64| *time)
        .with_alignment("racers", Duration::from_millis(DRIFT.unsigned_abs()));
    if race.then == SplitEndBehavior::Silence {
        strategy = strategy.with_idleness(Duration::from_millis(5));
    }
    let source = |splits: &[Split]| {
        let racer = SkewedSource { splits: splits.to_vec(), boundedness, race: Arc::clone(race) };
        env.from_source_with_watermarks(racer, strategy.clone())
    };
    let records = match sources {
        [one] => source(one).collect(),
        [one, other] => source(one).union(source(other)).collect(),
        _ => panic!("one source or two"),
    };
    Ok(env.execute("race")?.collected(&records)?.len())
}

fn expected() -> usize {
    usize::try_from(SLOW_END / 20 + FAST_END).unwrap()
}

#[test]
fn fast_source_waits_for_a_slow_one_until_that_ends() {
    for parallelism in 1..=3 {
        for sources in [[&[FAST][..], &[SLOW][..]], [&[SLOW][..], &[FAST][..]]] {
            let race = SharedSplitProgress::new(SplitEndBehavior::End);
            assert_eq!(run(parallelism, &race, Boundedness::Bounded, &sources).unwrap(), expected());
            let ahead = race.ahead.load(Ordering::SeqCst);
            assert!(ahead > DRIFT, "it may be ahead, but was only by {ahead}");
            assert!(ahead <= DRIFT + BATCH, "{ahead} ahead in {parallelism} subtasks");
        }
    }
}

#[test]
fn splits_align_within_and_across_subtasks() {
    for parallelism in 1..=3 {
        let race = SharedSplitProgress::new(SplitEndBehavior::End);
        assert_eq!(run(parallelism, &race, Boundedness::Unbounded, &[&[SLOW, FAST]]).unwrap(), expected());
        let ahead = race.ahead.load(Ordering::SeqCst);
        assert!(ahead <= DRIFT + BATCH, "{ahead} ahead in {parallelism} subtasks");
    }
}

#[test]
fn alignment_ignores_an_idle_split() {
    for sources in [&[&[FAST][..], &[SLOW][..]][..], &[&[SLOW, FAST][..]][..]] {
        let race = SharedSplitProgress::new(SplitEndBehavior::Silence);
        assert_eq!(run(1, &race, Boundedness::Unbounded, sources).unwrap(), expected());
    }
}

#[test]
fn source_failure_ends_a_job_with_a_waiting_source() {
    for sources in [&[&[FAST][..], &[SLOW][..]][..], &[&[SLOW, FAST][..]][..]] {
        let race = SharedSplitProgress::new(SplitEndBehavior::Error);
        let error = run(1, &race, Boundedness::Unbounded, sources).unwrap_err();
        assert!(error.to_string().contains("no more of this"), "{error}");
        assert!(race.ahead.load(Ordering::SeqCst) <= DRIFT + BATCH);
    }
}

#[test]
fn batch_mode_disables_alignment() {
    let env = Environment::with_arguments(["-p", "1"]).unwrap();
    env.set_runtime_mode(RuntimeMode::Batch);
    let strategy = WatermarkStrategy::monotonous(|time: &i64| *time).with_alignment("racers", Duration::ZERO);
    let race = SharedSplitProgress::new(SplitEndBehavior::Silence);
    let source =
        |split| SkewedSource { splits: vec![split], boundedness: Boundedness::Bounded, race: Arc::clone(&race) };
    let slow = env.from_source_with_watermarks(source(SLOW), strategy.clone());
    let records = slow.union(env.from_source_with_watermarks(source(FAST), strategy)).collect();
    assert_eq!(env.execute("batch").unwrap().collected(&records).unwrap().len(), expected());
}

#[test]
fn only_a_source_can_be_aligned() {
    let env = Environment::with_arguments(["-p", "1"]).unwrap();
    let strategy = WatermarkStrategy::monotonous(|time: &i64| *time).with_alignment("numbers", Duration::ZERO);
    env.from_collection(vec![1]).assign_timestamps_and_watermarks(strategy).discard();
    let error = env.execute("numbers").unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot align the watermarks of operator \"Timestamps/Watermarks\" in group \"numbers\": only sources \
         support alignment; give the strategy to from_source_with_watermarks"
    );
}

#[test]
fn times_assigned_behind_the_source_wait_for_a_split_with_a_backlog() -> Result<(), Error> {
    let env = Environment::with_arguments(["-p", "1"])?;
    let race = SharedSplitProgress::new(SplitEndBehavior::End);
    let source = SkewedSource { splits: vec![SLOW, FAST], boundedness: Boundedness::Unbounded, race };
    let strategy = WatermarkStrategy::monotonous(|time: &i64| *time).with_early_watermarks();
    let timed = env.from_source(source).map(|time| time).assign_timestamps_and_watermarks(strategy);
    let counts = timed.key_by(|_| 0_u64).window(Windows::tumbling(Duration::from_millis(100))).count().collect();
    let counted: u64 = env.execute("skewed")?.collected(&counts)?.iter().map(|(_, count)| count).sum();
    assert_eq!(counted.cast_signed(), FAST_END + SLOW_END / 20);
    Ok(())
}
