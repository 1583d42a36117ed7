//! Gathers the rows of functions with `OVER`, and of `ORDER BY` time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tidemill::{
    BoxedStream, Collector, KeyedProcessFunction, ListState, MapState, StateDescriptor, StateRegistry, Timer,
    UserError, ValueState, permanent,
};
use tidemill_sql_planner::data::time::MILLISECOND;
use tidemill_sql_planner::data::{Cells, Row, Value};
use tidemill_sql_planner::plan::{Clock, Over, OverMode};

use super::expiry::{UnmatchedRetractions, repeat};
use super::frames::Partition;
use super::runtime::{Context, DeadlineTimer, Input, Label, LateRows, Runtime, millis, set_timer};

pub(crate) fn over(
    input: Input<'_>,
    over: &Over,
    mode: OverMode,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    let until = match mode {
        OverMode::InOrder(clock) => {
            let reach = over.reach().map(|micros| micros / MILLISECOND);
            let function = OrderedRows {
                over: over.clone().into(),
                clock,
                reach,
                descriptor: if reach.is_some() { "partition".into() } else { input.state("partition", None) },
                partition: ValueState::default(),
                waiting: MapState::default(),
                delay: runtime.watermark_delay(label),
                late: runtime.late(),
            };
            return input.process_by(&over.partition, function, label);
        }
        OverMode::Until(deadline) => Some(deadline),
        OverMode::EachChange => None,
    };
    let function = WholePartitions {
        over: over.clone().into(),
        deadline: until.map(|deadline| runtime.timer(deadline)),
        waiting: ListState::default(),
        descriptor: input.state("rows", until),
        live: ValueState::default(),
        repeats: runtime.repeats(label),
        unmatched: runtime.unmatched(),
    };
    input.process_by(&over.partition, function, label)
}

/// Emits each row once, in the order of time. In event time, a row waits for the watermark.
#[derive(Clone)]
struct OrderedRows {
    over: Arc<Over>,
    clock: Clock,
    /// The milliseconds after its last row in which a partition is needed. `None`: only a time to live ends it.
    reach: Option<i64>,
    descriptor: StateDescriptor,
    partition: ValueState<Partition>,
    waiting: MapState<i64, Vec<Cells>>,
    late: LateRows,
    delay: Duration,
}

impl OrderedRows {
    /// Returns the time of the last emitted row. `None`: the partition is new or discarded.
    fn last_time(&self, context: &mut Context<'_>) -> Option<i64> {
        Some(millis(self.partition.get(context)?.last()?, self.over.order[0].column))
    }

    fn emit(&self, rows: Vec<Cells>, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let partition = self.partition.get_or_insert_with(context, || Partition::new(&self.over));
        for cells in partition.extend(&self.over, rows).map_err(permanent)? {
            out.emit(Row::insert(cells));
        }
        Ok(())
    }

    fn plan_end(&self, time: i64, context: &mut Context<'_>) {
        if let Some(reach) = self.reach {
            // Rounding spares most rows a timer of their own.
            let length = reach.max(1_000);
            set_timer(self.clock, ((time + reach).div_euclid(length) + 1) * length, context);
        }
    }
}

impl KeyedProcessFunction<Cells, Row> for OrderedRows {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.partition = states.value(self.descriptor.clone())?;
        self.waiting = states.never_timed_map("waiting")?;
        Ok(())
    }

    fn watermark_delay(&self) -> Duration {
        self.delay
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let column = self.over.order[0].column;
        if self.clock == Clock::Processing {
            let now = context.processing_time().max(self.last_time(context).unwrap_or(0));
            let mut values: Vec<Value<'_>> = row.cells.values().collect();
            values[column] = Value::Int(now * MILLISECOND);
            self.plan_end(now, context);
            return self.emit(vec![Cells::from_values(&values)], context, out);
        }
        let time = millis(&row.cells, column);
        let watermark = context.watermark();
        // A row behind the watermark still counts if its results, and those before it, are exact.
        if time <= watermark
            && self.last_time(context).map_or(self.reach.is_some() && time < watermark, |last| time <= last)
        {
            self.late.count(context);
        } else if let Some(rows) = self.waiting.get_mut(context, &time) {
            rows.push(row.cells);
        } else {
            self.waiting.put(context, time, vec![row.cells]);
            context.set_event_timer(time);
            self.plan_end(time, context);
        }
        Ok(())
    }

    fn on_timer(&mut self, timer: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        if let Some(rows) = self.waiting.remove(context, &timer.time) {
            self.emit(rows, context, out)?;
        } else if self.last_time(context).zip(self.reach).is_some_and(|(last, reach)| last + reach < timer.time) {
            self.partition.clear(context);
        }
        Ok(())
    }
}

/// Computes all results of a partition: at its deadline, or else before and after each change.
#[derive(Clone)]
struct WholePartitions {
    over: Arc<Over>,
    deadline: Option<DeadlineTimer>,
    waiting: ListState<Cells>,
    descriptor: StateDescriptor,
    /// The rows of a partition without a deadline. They expire together, so that emitted results can be repeated.
    live: ValueState<Vec<Cells>>,
    /// Whether a reader needs renewals.
    repeats: bool,
    unmatched: UnmatchedRetractions,
}

impl WholePartitions {
    fn results(&self, rows: Vec<Cells>) -> Result<Vec<Cells>, UserError> {
        Partition::new(&self.over).extend(&self.over, rows).map_err(permanent)
    }
}

/// Returns the rows that `others` lacks, counting copies.
fn missing<'a>(rows: &'a [Cells], others: &'a [Cells]) -> impl Iterator<Item = Cells> {
    let mut copies: HashMap<&Cells, i64> = HashMap::new();
    for other in others {
        *copies.entry(other).or_default() += 1;
    }
    rows.iter().filter(move |row| *copies.entry(row).and_modify(|count| *count -= 1).or_insert(-1) < 0).cloned()
}

impl KeyedProcessFunction<Cells, Row> for WholePartitions {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        match self.deadline {
            Some(_) => self.waiting = states.list(self.descriptor.clone())?,
            None => self.live = states.value(self.descriptor.clone())?,
        }
        Ok(())
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        if let Some(deadline) = &self.deadline {
            if let Some(time) = deadline.time(context)? {
                self.waiting.add(context, row.cells);
                context.set_event_timer(time);
            }
            return Ok(());
        }
        let mut live = self.live.clear(context).unwrap_or_default();
        let former = self.results(live.clone())?;
        let (before, after) = row.sides();
        let replaced = before.and_then(|before| live.iter().position(|cells| cells == before));
        if before.is_some() && replaced.is_none() {
            self.unmatched.count();
        }
        live.splice(replaced.map_or(live.len()..live.len(), |at| at..at + 1), after.cloned());
        let current = self.results(live.clone())?;
        if !live.is_empty() {
            self.live.set(context, live);
        }
        let mut gone = missing(&former, &current);
        let mut new = missing(&current, &former);
        while let Some(change) = Row::between(gone.next(), new.next()) {
            out.emit(change);
        }
        if self.repeats {
            let changed: Vec<Cells> = missing(&current, &former).collect();
            for result in missing(&current, &changed) {
                repeat(result, out);
            }
        }
        Ok(())
    }

    fn on_timer(&mut self, _: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        for cells in self.results(self.waiting.clear(context))? {
            out.emit(Row::insert(cells));
        }
        Ok(())
    }
}
