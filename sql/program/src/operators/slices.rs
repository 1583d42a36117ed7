//! Aggregates windows by slices of a zone's clock, so that a row is added once however many windows it has.
//!
//! No window's bound cuts a slice. A hopping window merges its slices when it closes, and a cumulating window folds them
//! into its first one. Each firing sets the timer of the key's next window. Each slice also has a timer at its last
//! window, because no timer can be set at the end of input. All times are milliseconds; bounds are on the zone's clock.

use std::time::Duration;

use tidemill::{BoxedStream, Collector, KeyedProcessFunction, MapState, StateRegistry, Timer, UserError, ValueState};
use tidemill_sql_planner::accumulators::Accumulators;
use tidemill_sql_planner::data::time::MILLISECOND;
use tidemill_sql_planner::data::{Cells, Row, Value, Zone};
use tidemill_sql_planner::plan::{Aggregate, Clock, Window, Windowing};

use super::runtime::{Context, Input, Label, LateRows, Runtime, set_timer};
use super::slots::Slots;
use super::windows::{signed, zone_of};

/// The bounds of windows, each of which is known by its end.
#[derive(Clone)]
struct Grid {
    size: i64,
    step: i64,
    offset: i64,
    cumulates: bool,
    zone: Zone,
}

/// Returns the first number in `low..high` that passes a test which all later numbers pass too, or else `high`.
fn first_passing(mut low: i64, mut high: i64, passes: impl Fn(i64) -> bool) -> i64 {
    while low < high {
        let middle = low + (high - low) / 2;
        if passes(middle) { high = middle } else { low = middle + 1 }
    }
    low
}

impl Grid {
    fn floor(&self, time: i64, length: i64) -> i64 {
        time - (time - self.offset).rem_euclid(length)
    }

    /// Returns the end of a time's first window.
    fn first_end(&self, time: i64) -> i64 {
        self.floor(time - self.size, self.step) + self.step + self.size
    }

    /// Returns the end of a time's last window. Between two windows, that precedes the first end.
    fn last_end(&self, time: i64) -> i64 {
        self.floor(time, if self.cumulates { self.size } else { self.step }) + self.size
    }

    /// Returns the start of a time's slice.
    fn slice(&self, time: i64) -> i64 {
        self.floor(time, self.step).max(self.first_end(time) - self.step)
    }

    fn start(&self, end: i64) -> i64 {
        if self.cumulates { self.floor(end - 1, self.size) } else { end - self.size }
    }

    fn local(&self, instant: i64) -> i64 {
        self.zone.to_local(instant * MILLISECOND) / MILLISECOND
    }

    /// Returns a window's last instant. If the clock skips the end, that is the instant before the leap.
    fn closing(&self, end: i64) -> i64 {
        let instant = self.zone.to_last_instant((end - 1) * MILLISECOND) / MILLISECOND;
        let leap = self.local(instant) - (end - 1);
        first_passing(instant - leap, instant, |instant| self.local(instant + 1) >= end)
    }

    /// Returns the end of a time's first window that closes after an instant. `None`: all have closed.
    fn first_open(&self, time: i64, passed: i64) -> Option<i64> {
        let first = self.first_end(time);
        let count = (self.last_end(time) - first) / self.step + 1;
        let is_open = |index: i64| self.closing(first + index * self.step) > passed;
        let index = if is_open(0) { 0 } else { first_passing(1, count, is_open) };
        (index < count).then(|| first + index * self.step)
    }
}

#[derive(Clone)]
struct SlicedAggregate {
    slots: Slots,
    grid: Grid,
    clock: Clock,
    time_column: usize,
    /// By their starts.
    slices: MapState<i64, Accumulators>,
    /// The end of the next window to emit.
    next: ValueState<i64>,
    /// The instant up to which the last timer has closed windows. No row gets an earlier processing time.
    closed_until: i64,
    late: LateRows,
    delay: Duration,
}

pub(crate) fn sliced_aggregate(
    input: Input<'_>,
    aggregate: &Aggregate,
    windowing: &Windowing,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    let (Window::Hop { size, slide: step, offset } | Window::Cumulate { size, step, offset }) = windowing.window else {
        unreachable!("sessions have no slices")
    };
    let cumulates = matches!(windowing.window, Window::Cumulate { .. });
    let function = SlicedAggregate {
        slots: Slots::of_windows(aggregate),
        grid: Grid { size, step, offset, cumulates, zone: zone_of(windowing, runtime) },
        clock: if windowing.is_processing_time { Clock::Processing } else { Clock::Event },
        time_column: windowing.time_column,
        slices: MapState::default(),
        next: ValueState::default(),
        closed_until: i64::MIN,
        delay: runtime.watermark_delay(label),
        late: runtime.late(),
    };
    signed(input, label).process_by(&aggregate.keys, function, label)
}

impl SlicedAggregate {
    fn merged(&self, mut into: Accumulators, later: Accumulators) -> Accumulators {
        self.slots.merge(&mut into, later);
        into
    }

    /// Emits a window, and discards the slices that no later window has. Returns the end of the next window with rows.
    fn emit(&self, end: i64, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<Option<i64>, UserError> {
        let grid = &self.grid;
        let start = grid.start(end);
        let kept_from = if grid.cumulates { end } else { start + grid.step };
        let spent: Vec<i64> =
            self.slices.iter(context).map(|(slice, _)| *slice).take_while(|slice| *slice < kept_from).collect();
        let taken = spent.iter().filter_map(|slice| self.slices.remove(context, slice));
        let mut total =
            taken.reduce(|total, later| self.merged(total, later)).unwrap_or_else(|| self.slots.empty.clone());
        for (_, later) in self.slices.iter(context).take_while(|(slice, _)| **slice < end) {
            total = self.merged(total, later.clone());
        }
        let closing = grid.closing(end);
        let bounds = [start, end, closing].map(|time| Value::Int(time * MILLISECOND));
        out.emit_at(Row::insert(self.slots.results(context.key(), &total, &bounds)?), closing);
        if grid.cumulates && end < start + grid.size {
            self.slices.put(context, start, total);
        }
        Ok(self.slices.iter(context).next().map(|(slice, _)| grid.first_end(*slice).max(end + grid.step)))
    }
}

impl KeyedProcessFunction<Cells, Row> for SlicedAggregate {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.slices = states.never_timed_map("slices")?;
        self.next = states.never_timed_value("next")?;
        Ok(())
    }

    fn watermark_delay(&self) -> Duration {
        self.delay
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, _: &mut Collector<Row>) -> Result<(), UserError> {
        let grid = &self.grid;
        let time = grid.local(match (self.clock, row.cells.get(self.time_column)) {
            (Clock::Processing, _) => context.processing_time().max(self.closed_until + 1),
            (Clock::Event, Value::Int(micros)) => micros.div_euclid(MILLISECOND),
            // In batch mode, a row without a time has no window.
            (Clock::Event, _) => return Ok(()),
        });
        let slice = grid.slice(time);
        if let Some(accumulators) = self.slices.get_mut(context, &slice) {
            self.slots.add(accumulators, &row.cells);
            return Ok(());
        }
        let passed = if self.clock == Clock::Event { context.watermark() } else { i64::MIN };
        let Some(end) = grid.first_open(time, passed) else {
            if time < grid.last_end(time) {
                self.late.count(context);
            }
            return Ok(());
        };
        let mut accumulators = self.slots.empty.clone();
        self.slots.add(&mut accumulators, &row.cells);
        self.slices.put(context, slice, accumulators);
        set_timer(self.clock, grid.closing(grid.last_end(time)), context);
        if self.next.get(context).is_none_or(|next| end < *next) {
            self.next.set(context, end);
            set_timer(self.clock, grid.closing(end), context);
        }
        Ok(())
    }

    fn on_timer(&mut self, timer: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let now = if self.clock == Clock::Event { context.watermark() } else { context.processing_time() };
        let has_ended = now == i64::MAX || now < timer.time;
        self.closed_until = if has_ended { timer.time } else { now };
        let mut next = self.next.clear(context);
        while let Some(end) = next.filter(|end| self.grid.closing(*end) <= self.closed_until) {
            next = self.emit(end, context, out)?;
        }
        if let Some(end) = next {
            self.next.set(context, end);
            if !has_ended {
                set_timer(self.clock, self.grid.closing(end), context);
            }
        }
        Ok(())
    }
}
