//! Joins rows whose times are near each other.
//!
//! Each side retains its rows by time. A new row meets the other side's rows in its range at once. A timer discards the
//! row when no punctual partner can follow, and an outer join then pads it if it has had none. So nothing is retracted.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{BoxedStream, Collector, KeyedCoProcessFunction, MapState, StateRegistry, Timer, UserError};
use tidemill_sql_planner::Result;
use tidemill_sql_planner::data::{Cells, Row};
use tidemill_sql_planner::plan::{Clock, Join, TimeRange};

use super::pairing::Pairing;
use super::runtime::{Context, Input, Label, LateJoinedRows, Runtime, millis, process_both, set_timer};
use super::unmatched_rows::UnmatchedRows;

#[derive(Clone, Serialize, Deserialize)]
struct RetainedRow {
    cells: Cells,
    /// Whether the row will be padded unless a partner comes.
    is_single: bool,
}

#[derive(Clone)]
struct IntervalJoin {
    pairing: Pairing,
    range: TimeRange,
    /// For each side, by how many milliseconds a partner may be later.
    reach: [i64; 2],
    sides: [MapState<i64, Vec<RetainedRow>>; 2],
    late: LateJoinedRows,
    unmatched: UnmatchedRows,
}

pub(crate) fn interval_join(
    inputs: [Input<'_>; 2],
    join: &Join,
    range: TimeRange,
    runtime: &Runtime,
    label: &Label,
    step: &str,
) -> Result<BoxedStream<Row>> {
    let function = IntervalJoin {
        pairing: Pairing::of(join, &inputs, &runtime.zone)?,
        range,
        reach: [range.most, -range.least],
        sides: Default::default(),
        late: runtime.late_joined(),
        unmatched: UnmatchedRows::new(runtime, step),
    };
    Ok(process_both(inputs, join, function, label))
}

impl IntervalJoin {
    /// Emits a row's pairs. Returns whether there is one.
    fn pair(
        &self,
        side: usize,
        own: &Cells,
        time: i64,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<bool, UserError> {
        let others = self.sides[1 - side];
        let mut has_partner = false;
        let mut no_longer_single = Vec::new();
        let near = others.iter_from(context, time - self.reach[1 - side]);
        for (at, rows) in near.take_while(|(at, _)| **at <= time + self.reach[side]) {
            for (index, other) in rows.iter().enumerate() {
                if let Some(joined) = self.pairing.joined(side, own, &other.cells)? {
                    out.emit(Row::insert(joined));
                    has_partner = true;
                    no_longer_single.extend(other.is_single.then_some((*at, index)));
                }
            }
        }
        for (at, index) in no_longer_single {
            if let Some(rows) = others.get_mut(context, &at) {
                rows[index].is_single = false;
            }
        }
        Ok(has_partner)
    }

    fn add(
        &mut self,
        side: usize,
        cells: Cells,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        let is_event = self.range.clock == Clock::Event;
        let now = if is_event { context.watermark() } else { context.processing_time() };
        // An earlier outer join may have padded the time.
        let has_time = !cells.view().is_null(self.range.times[side]);
        let time = if is_event && has_time { millis(&cells, self.range.times[side]) } else { now };
        let is_joinable = has_time && self.pairing.is_joinable(context.key());
        self.late.count_if(is_joinable && time < now);
        let has_partner = is_joinable && self.pair(side, &cells, time, context, out)?;
        self.unmatched.note(has_partner);
        if has_partner {
            self.unmatched.note_late_partner();
        }
        let row = RetainedRow { cells, is_single: self.pairing.is_outer[side] && !has_partner };
        let expiry = time.saturating_add(self.reach[side] + 1);
        if !is_joinable || expiry <= now {
            self.discard(side, &row, out);
        } else if let Some(rows) = self.sides[side].get_mut(context, &time) {
            rows.push(row);
        } else {
            self.sides[side].put(context, time, vec![row]);
            set_timer(self.range.clock, expiry, context);
        }
        Ok(())
    }

    fn discard(&self, side: usize, row: &RetainedRow, out: &mut Collector<Row>) {
        if row.is_single {
            out.emit(Row::insert(self.pairing.padded(side, &row.cells)));
        }
    }
}

impl KeyedCoProcessFunction<Cells, Row, Row> for IntervalJoin {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.sides = [states.never_timed_map("left")?, states.never_timed_map("right")?];
        Ok(())
    }

    /// The times of both sides stay punctual for later operators.
    fn watermark_delay(&self) -> Duration {
        match self.range.clock {
            Clock::Event => Duration::from_millis(self.reach[0].max(self.reach[1]).max(0).unsigned_abs() + 1),
            Clock::Processing => Duration::ZERO,
        }
    }

    fn process_left(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        self.add(0, row.cells, context, out)
    }

    fn process_right(
        &mut self,
        row: Row,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        self.add(1, row.cells, context, out)
    }

    fn on_timer(&mut self, timer: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        for side in 0..2 {
            for row in self.sides[side].remove(context, &(timer.time - self.reach[side] - 1)).unwrap_or_default() {
                self.discard(side, &row, out);
            }
        }
        Ok(())
    }
}
