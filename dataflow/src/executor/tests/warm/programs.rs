//! Programs with each kind of keyed operator. Their seeded input arrives in steps that a test releases.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidemill_model::execution::Failure;
use tidemill_model::job::RuntimeMode;
use tidemill_test_servers::pace;

use super::leader::block_on;
use super::results::Results;
use crate::engine::window::{AnyTrigger, Assigner, FiredWindowContents, PaneSharingMode, WindowDefinition};
use crate::flow::{Flow, FlowBuilder, OperatorIndex};
use crate::function::{
    Collector, Either, EventTimeSorter, KeyedContext, KeyedProcessFunction, ListState, MapState, StateRegistry, Timer,
    ValueState, WindowContext,
};
use crate::key_selector::ComputedKey;
use crate::operator::window::{FixedSessionGap, NoSessionGap, Window, WindowFunction};
use crate::operator::{Distinct, FoldFunction, IntervalJoin, KeyedProcess, Map, Rolling, SortedProcess};
use crate::pipe::Pipe;
use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, Timestamp};
use crate::source::{FromSource, Reading, SplitlessReader, SplitlessSource, StartPosition};
use crate::state::{StateDescriptor, StateKind, TimeToLive};
use crate::support::counter::Counters;
use crate::task::TaskContext;
use crate::user_error::UserError;

/// The event time and the processing time that one step takes.
pub(super) const STEP_MS: i64 = 100;

/// A key and a number.
type Event = Either<(u64, u64), (u64, u64)>;

fn fields((Either::Left(fields) | Either::Right(fields)): &Event) -> (u64, u64) {
    *fields
}

/// A job's input and output, shared by all its executors.
#[derive(Clone, Default)]
pub(super) struct Surroundings {
    pub(super) seed: u64,
    /// The records of one step, and the number of keys.
    pub(super) records: u64,
    /// The number of first steps whose records all have the same key.
    pub(super) single_key_steps: u64,
    /// Whether no record is late.
    pub(super) is_punctual: bool,
    /// Whether the sums of windows depend on a skipped field, and thus on restores.
    pub(super) uses_skipped_field: bool,
    /// The milliseconds that each result takes.
    pub(super) result_ms: Arc<AtomicU64>,
    pub(super) released: Arc<AtomicU64>,
    pub(super) emitted: Arc<AtomicU64>,
    pub(super) idle_turns: Arc<AtomicU64>,
    pub(super) output: Results,
}

pub(super) struct StepReader {
    of: Surroundings,
    step: u64,
}

impl SplitlessSource for Surroundings {
    type Out = Event;
    type Reader = StepReader;

    fn open(&self, _: &TaskContext, begin: StartPosition<u64>) -> Result<StepReader, Failure> {
        Ok(StepReader { of: self.clone(), step: if let StartPosition::Resumed(step) = begin { step } else { 0 } })
    }
}

impl SplitlessReader<Event> for StepReader {
    type Position = u64;

    fn position(&self) -> u64 {
        self.step
    }

    fn read<N: Push<Event>>(&mut self, next: &mut N, _: &TaskContext) -> Result<Reading, TaskStopped> {
        if self.step == self.of.released.load(Ordering::SeqCst) {
            self.of.idle_turns.fetch_add(1, Ordering::SeqCst);
            return Ok(Reading::Wait(Duration::from_millis(1)));
        }
        let mut random = fastrand::Rng::with_seed(self.of.seed << 32 | self.step);
        let now = self.step.cast_signed() * STEP_MS;
        for _ in 0..self.of.records {
            let keys = if random.u8(..10) == 0 { 2 } else { self.of.records };
            let keys = if self.step < self.of.single_key_steps { 1 } else { keys };
            let fields = (random.u64(..keys), random.u64(..1_000_000));
            let event = if random.bool() { Either::Left(fields) } else { Either::Right(fields) };
            let earliest = if self.of.is_punctual { 0 } else { -2 * STEP_MS };
            next.push(event, now + random.i64(earliest..2 * STEP_MS))?;
        }
        next.control(ControlElement::Watermark(now))?;
        self.step += 1;
        self.of.emitted.store(self.step, Ordering::SeqCst);
        Ok(Reading::More)
    }
}

type States = (ValueState<u64>, ListState<String>, MapState<u64, String>);

/// Changes, removes and shows states and timers at random. The collections of two hot keys need pages.
#[derive(Clone)]
struct RandomChanges {
    time_to_live: Option<TimeToLive>,
    states: Option<States>,
}

impl RandomChanges {
    fn show(&self, context: &mut KeyedContext<'_, u64>) -> String {
        let (value, list, map) = self.states.unwrap();
        let value = value.get(context).copied();
        let list: Vec<_> = list.get(context).iter().map(|text| text[..6].to_owned()).collect();
        let map: Vec<_> = map.iter(context).map(|(entry, text)| (*entry, text[..6].to_owned())).collect();
        format!("{} {value:?} {list:?} {map:?}", context.key())
    }
}

impl KeyedProcessFunction<u64, Event> for RandomChanges {
    type Out = String;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        let named = |name: &str| StateDescriptor { name: name.to_owned(), time_to_live: self.time_to_live };
        self.states = Some((states.value(named("value"))?, states.list(named("list"))?, states.map(named("map"))?));
        Ok(())
    }

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<String>,
    ) -> Result<(), UserError> {
        let (value, list, map) = self.states.unwrap();
        let (key, number) = fields(&event);
        let mut random = fastrand::Rng::with_seed(number);
        let time = (context.timestamp().unwrap() / STEP_MS + random.i64(0..5)) * STEP_MS;
        let text = format!("{number:06}").repeat(700);
        let at_end = Timestamp::MAX / 2 + random.i64(0..2);
        for _ in 0..3 {
            match random.u8(..if key < 2 && !number.is_multiple_of(20) { 12 } else { 15 }) {
                0 => value.set(context, number),
                1 => drop(value.clear(context)),
                2 | 3 => list.add(context, text.clone()),
                4..=6 => map.put(context, random.u64(..30), text.clone()),
                7 => drop(map.remove(context, &random.u64(..30))),
                8 => context.set_event_timer(time),
                9 => context.delete_event_timer(time),
                10 => context.set_processing_timer(at_end),
                11 => context.delete_processing_timer(at_end),
                12 => drop(list.clear(context)),
                13 => map.clear(context),
                _ => out.emit(self.show(context)),
            }
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<String>,
    ) -> Result<(), UserError> {
        out.emit(format!("{} at {}", self.show(context), timer.time));
        Ok(())
    }
}

#[derive(Clone)]
struct ManyTimers;

impl KeyedProcessFunction<u64, Event> for ManyTimers {
    type Out = (u64, Timestamp);

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        _: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let mut random = fastrand::Rng::with_seed(fields(&event).1);
        for _ in 0..60 {
            let time = (context.timestamp().unwrap() / 10 + random.i64(0..300)) * 10;
            match random.u8(..6) {
                0 => context.delete_event_timer(time),
                1 => context.delete_processing_timer(Timestamp::MAX / 2 + time),
                2 | 3 => context.set_processing_timer(Timestamp::MAX / 2 + time),
                _ => context.set_event_timer(time),
            }
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        out.emit((*context.key(), timer.time));
        Ok(())
    }
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Sum {
    total: u64,
    /// Leaves padding, in which the next field hides.
    odd: u8,
    #[serde(skip)]
    bonus: u8,
}

#[derive(Clone)]
struct WindowSum {
    bonus: u8,
}

impl WindowFunction<u64, Event> for WindowSum {
    type Contents = Sum;
    type Out = String;
    const KIND: StateKind = StateKind::Reducing;
    const SHARING: PaneSharingMode = PaneSharingMode::Panes;

    fn first(&mut self, event: Event, _: Timestamp) -> Sum {
        Sum { total: fields(&event).1, odd: 0, bonus: self.bonus }
    }

    fn add(&mut self, sum: &mut Sum, event: Event, _: Timestamp) {
        sum.total += fields(&event).1 + u64::from(sum.bonus);
    }

    fn merge(&mut self, into: &mut Sum, from: Sum) {
        into.total += from.total;
    }

    fn fire(
        &mut self,
        sum: FiredWindowContents<'_, Sum>,
        context: &mut WindowContext<'_, u64>,
        out: &mut Collector<String>,
    ) -> Result<(), UserError> {
        out.emit(format!("{} {:?} {}", context.key, context.window, sum.get().total));
        Ok(())
    }
}

/// The number of [`CountedSum`]s that this process has decoded. Only one test may use them.
pub(super) static DECODED_SUMS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(from = "u64", into = "u64")]
struct CountedSum(u64);

impl From<u64> for CountedSum {
    fn from(sum: u64) -> Self {
        DECODED_SUMS.fetch_add(1, Ordering::SeqCst);
        Self(sum)
    }
}

impl From<CountedSum> for u64 {
    fn from(sum: CountedSum) -> Self {
        sum.0
    }
}

#[derive(Clone)]
struct CountingSum;

impl WindowFunction<u64, Event> for CountingSum {
    type Contents = CountedSum;
    type Out = u64;
    const KIND: StateKind = StateKind::Reducing;
    const SHARING: PaneSharingMode = PaneSharingMode::Panes;

    fn first(&mut self, event: Event, _: Timestamp) -> CountedSum {
        CountedSum(fields(&event).1)
    }

    fn add(&mut self, sum: &mut CountedSum, event: Event, _: Timestamp) {
        sum.0 += fields(&event).1;
    }

    fn merge(&mut self, into: &mut CountedSum, from: CountedSum) {
        into.0 += from.0;
    }

    fn fire(
        &mut self,
        sum: FiredWindowContents<'_, CountedSum>,
        _: &mut WindowContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        out.emit(sum.get().0);
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Program {
    Rolling,
    Process(Option<TimeToLive>),
    /// Sets far more timers than stay in the memory of a small store.
    ManyTimers,
    Sorted,
    Sliding {
        size: i64,
        slide: i64,
        lateness: i64,
    },
    Sessions {
        lateness: i64,
    },
    SessionsWithGap(i64),
    /// Long sessions of [`CountedSum`]s.
    #[cfg_attr(not(feature = "rocksdb"), expect(dead_code, reason = "only a store decodes on demand"))]
    CountedSessions,
    EarlyFiring,
    Counted,
    Distinct {
        time_to_live: Option<u64>,
    },
    Join {
        reach: i64,
    },
}

fn key() -> ComputedKey<fn(&Event) -> u64, u64> {
    ComputedKey::new(|event| fields(event).0)
}

impl Surroundings {
    pub(super) fn flow(&self, program: Program, parallelism: u32) -> Flow {
        let defined = |assigner: Result<Assigner, _>, trigger, lateness| {
            WindowDefinition::new(assigner.unwrap(), trigger, lateness, PaneSharingMode::Panes).unwrap()
        };
        let sum = || WindowSum { bonus: self.uses_skipped_field.into() };
        let windows = |assigner, trigger, lateness| {
            let windowing = defined(assigner, trigger, lateness);
            self.around(parallelism, |[at, _]| Window::new(key(), (windowing, NoSessionGap), sum(), None, at))
        };
        let sessions = |gap, lateness| {
            let windowing = defined(Assigner::session(gap), None, lateness);
            self.around(parallelism, |[at, _]| Window::new(key(), (windowing, FixedSessionGap), sum(), None, at))
        };
        let process = |time_to_live, at| KeyedProcess::new(key(), RandomChanges { time_to_live, states: None }, at);
        match program {
            Program::Rolling => {
                let sum = FoldFunction::new(0, |sum: &mut u64, event: Event| *sum += fields(&event).1);
                self.around(parallelism, |[at, _]| Rolling::new(key(), sum, at))
            }
            Program::Process(time_to_live) => self.around(parallelism, |[at, _]| process(time_to_live, at)),
            Program::ManyTimers => self.around(parallelism, |[at, _]| KeyedProcess::new(key(), ManyTimers, at)),
            Program::Sorted => self.around(parallelism, |[first, second]| {
                SortedProcess::new(KeyedProcess::new(key(), EventTimeSorter::new(None), first), process(None, second))
            }),
            Program::Sliding { size, slide, lateness } => windows(Assigner::sliding(size, slide, 0), None, lateness),
            Program::Sessions { lateness } => sessions(150, lateness),
            Program::SessionsWithGap(gap) => sessions(gap, 0),
            Program::CountedSessions => {
                let windowing = defined(Assigner::session(60_000), None, 0);
                self.around(parallelism, |[at, _]| {
                    Window::new(key(), (windowing, FixedSessionGap), CountingSum, None, at)
                })
            }
            Program::EarlyFiring => windows(Assigner::tumbling(500, 0), Some(AnyTrigger::ContinuousEventTime(150)), 0),
            Program::Counted => windows(Ok(Assigner::global()), Some(AnyTrigger::Count(3).purging()), 0),
            Program::Distinct { time_to_live } => self.around(parallelism, |[at, _]| {
                let mut distinct = Distinct::new(key(), at);
                time_to_live.into_iter().for_each(|millis| distinct.set_time_to_live(Duration::from_millis(millis)));
                distinct
            }),
            Program::Join { reach } => {
                let pair = |left: &(u64, u64), right: &(u64, u64)| (*left, *right);
                self.around(parallelism, |[at, _]| IntervalJoin::new(key(), (-reach, reach), pair, (None, None), at))
            }
        }
    }

    fn around<P: Pipe<Out: Debug>>(&self, parallelism: u32, keyed: impl FnOnce([OperatorIndex; 2]) -> P) -> Flow {
        let mut builder = FlowBuilder::new(Counters::default());
        let from = builder.add_vertex(1);
        let source = builder.add_operator(from, "Source", Vec::new());
        builder.mark_unbounded(source);
        builder.mark_assigns_time(source);
        builder.mark_has_watermarks(source);
        let to = builder.add_vertex(parallelism);
        builder.exchange_hashed(from, FromSource::new(self.clone()), key(), to);
        let operators = ["First", "Second"].map(|name| builder.add_operator(to, name, Vec::new()));
        builder.mark_needs_time(operators[0]);
        let result_ms = Arc::clone(&self.result_ms);
        let show = move |result: P::Out| {
            if let millis @ 1.. = result_ms.load(Ordering::SeqCst) {
                block_on(pace(Duration::from_millis(millis)));
            }
            format!("{result:?}")
        };
        builder.end_in_sink(to, Map::new(keyed(operators), show, operators[1]), self.output.clone());
        let mut flow = builder.build(RuntimeMode::Streaming).unwrap();
        flow.set_key_groups(|_| Some(12)).unwrap();
        flow
    }
}
