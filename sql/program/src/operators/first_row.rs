//! Deduplication that keeps each key's earliest row in event time, and never retracts it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{
    BoxedStream, Collector, KeyedProcessFunction, StateDescriptor, StateRegistry, Timer, UserError, ValueState,
};
use tidemill_sql_planner::data::{Cells, Row};

use super::runtime::{Context, Input, Label, LateRows, Runtime};
use super::slots::fitted;

#[derive(Clone, Serialize, Deserialize)]
struct Candidate {
    time: i64,
    cells: Cells,
}

#[derive(Clone)]
struct FirstRow {
    descriptor: StateDescriptor,
    /// The earliest row so far. It has no time to live, because its timer ends it.
    candidate: ValueState<Candidate>,
    is_emitted: ValueState<()>,
    late: LateRows,
    delay: Duration,
    width: usize,
}

pub(crate) fn first_row(input: Input<'_>, key: &[usize], runtime: &Runtime, label: &Label) -> BoxedStream<Row> {
    let (candidate, is_emitted) = Default::default();
    let descriptor = input.state("emitted", None);
    let width = input.node.columns.len();
    input.process_by(
        key,
        FirstRow {
            descriptor,
            candidate,
            is_emitted,
            delay: runtime.watermark_delay(label),
            late: runtime.late(),
            width,
        },
        label,
    )
}

impl KeyedProcessFunction<Cells, Row> for FirstRow {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.candidate = states.never_timed_value("candidate")?;
        self.is_emitted = states.value(self.descriptor.clone())?;
        Ok(())
    }

    fn watermark_delay(&self) -> Duration {
        self.delay
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, _: &mut Collector<Row>) -> Result<(), UserError> {
        let time = context.timestamp().expect("the planner has found a watermark");
        if self.is_emitted.get(context).is_some() {
            return Ok(());
        }
        match self.candidate.get(context).map(|candidate| candidate.time) {
            _ if time < context.watermark() => self.late.count(context),
            Some(earliest) if earliest <= time => {}
            later => {
                later.into_iter().for_each(|later| context.delete_event_timer(later));
                self.candidate.set(context, Candidate { time, cells: row.cells });
                context.set_event_timer(time);
            }
        }
        Ok(())
    }

    fn on_timer(&mut self, _: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        if let Some(candidate) = self.candidate.clear(context) {
            out.emit(Row::insert(fitted(candidate.cells, self.width)));
        }
        self.is_emitted.set(context, ());
        Ok(())
    }
}
