//! Aggregates whose rows only arrive, and whose results are needed only at the end of input.
//!
//! All rows get one time, and so one window. That needs no timer and no former result for each key, and spills as
//! windows do. No checkpoint holds this state, so its form is free to differ from the plan's operators.

use std::sync::Arc;
use std::time::Duration;

use tidemill::{
    BoxedStream, Collector, KeyedProcessFunction, ProcessContext, ProcessFunction, StateRegistry, UserError,
    ValueState, WatermarkStrategy, Windows,
};
use tidemill_sql_planner::aggregate::AggregateCall;
use tidemill_sql_planner::data::{Cells, Row};
use tidemill_sql_planner::plan::Aggregate;
use tidemill_sql_planner::without_literals;

use super::keys::keyed;
use super::runtime::{Context, Input, Label, Runtime};
use super::slots::{Slots, copy};
use super::windows::{FiredWindow, in_windows};

/// Lies before the calendar, so that its watermark ends no window of a later step.
pub(super) const TIME: i64 = -(1 << 50);

/// The most calls that one step marks rows for.
const MARKS_MAX: usize = u64::BITS as usize;

/// Appends a column for each call with `DISTINCT` over one argument. It tells whether the call takes the value for the
/// first time. The key is the group with the value, so a large group spreads over all subtasks.
#[derive(Clone)]
struct FirstValues {
    calls: Arc<[AggregateCall]>,
    width: usize,
    /// Whether other calls need the rows with repeated values.
    passes_repeats: bool,
    /// A bit for each call that has the value.
    taken: ValueState<u64>,
}

impl KeyedProcessFunction<Cells, Row> for FirstValues {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.taken = states.never_timed_value("taken")?;
        Ok(())
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let taking: u64 =
            self.calls.iter().enumerate().map(|(bit, call)| u64::from(call.takes(&row.cells)) << bit).sum();
        let taken = self.taken.get(context).copied();
        let new = taking & !taken.unwrap_or(0);
        // A row that no call takes still makes its group exist.
        if new != 0 || taken.is_none() {
            self.taken.set(context, taken.unwrap_or(0) | new);
            out.emit(Row::insert(Cells::write(self.width + self.calls.len(), |cells| {
                copy(cells, 0, &row.cells, self.width);
                for bit in 0..self.calls.len() {
                    cells.set(self.width + bit, (new >> bit & 1 == 1).into());
                }
            })));
        } else if self.passes_repeats {
            // The missing columns read as NULL.
            out.emit(row);
        }
        Ok(())
    }
}

#[derive(Clone)]
struct FinalResults(Slots);

impl ProcessFunction<FiredWindow> for FinalResults {
    type Out = Row;

    fn process(
        &mut self,
        (key, _, accumulators): FiredWindow,
        _: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        out.emit_at(Row::insert(self.0.results(&key, &accumulators, &[])?), i64::MAX);
        Ok(())
    }
}

/// Gives all rows one time, which the watermark passes only at the end of input.
pub(super) fn at_one_time(rows: BoxedStream<Row>, label: &Label) -> BoxedStream<Row> {
    let times = WatermarkStrategy::monotonous(|_: &Row| TIME);
    label.part("Whole input").finish(rows.assign_timestamps_and_watermarks(times))
}

pub(crate) fn final_aggregate(
    input: Input<'_>,
    aggregate: &Aggregate,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    let mut rows = input.rows;
    let mut width = input.node.columns.len();
    let mut aggregate = aggregate.clone();
    let call_count = aggregate.calls.len();
    while let Some(column) = aggregate.calls.iter().find_map(|call| call.argument.filter(|_| call.is_distinct)) {
        let mut calls = Vec::new();
        for call in
            aggregate.calls.iter_mut().filter(|call| call.is_distinct && call.argument == Some(column)).take(MARKS_MAX)
        {
            let marked = AggregateCall { filter: Some(width + calls.len()), is_distinct: false, ..call.clone() };
            calls.push(std::mem::replace(call, marked));
        }
        let passes_repeats = calls.len() < call_count;
        let function = FirstValues { calls: calls.into(), width, passes_repeats, taken: ValueState::default() };
        width += function.calls.len();
        let key = [&aggregate.keys[..], &[column]].concat();
        let step = Label::new(
            &format!("{}: distinct {width}", label.uid),
            &format!("DISTINCT {}", without_literals(&input.node.columns[column].name)),
        );
        rows = step.finish(keyed(rows, &key, &input.node.columns).process(function));
    }
    let slots = Slots::of_windows(&aggregate);
    let rows = at_one_time(rows, label);
    let window = Windows::tumbling(Duration::from_secs(1));
    let groups = in_windows(rows, &aggregate.keys, &input.node.columns, window, slots.clone(), runtime, label);
    label.part("Results").finish(groups.process(FinalResults(slots)))
}
