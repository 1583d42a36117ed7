//! Filters and projections.

use std::sync::Arc;

use tidemill::{BoxedStream, Collector, ProcessContext, ProcessFunction, UserError};
use tidemill_sql_planner::Result;
use tidemill_sql_planner::data::{Cells, Change, Field, Row, Zone};
use tidemill_sql_planner::evaluate::Projection;
use tidemill_sql_planner::plan::Calc;

use super::runtime::{Input, Label, Runtime, row_error};

#[derive(Clone)]
pub(super) struct Calculation {
    projection: Arc<Projection>,
    input: Arc<[Field]>,
    zone: Zone,
    /// Whether an update that changes nothing is passed on, because it renews a time to live.
    repeats: bool,
}

impl Calculation {
    pub(super) fn new(calc: &Calc, input: &[Field], runtime: &Runtime) -> Result<Self> {
        Ok(Self {
            projection: Projection::new(calc, &runtime.zone)?.into(),
            input: input.into(),
            zone: runtime.zone.clone(),
            repeats: runtime.time_to_live.is_some(),
        })
    }

    /// Returns `None` if the filter rejects the row.
    #[inline]
    pub(super) fn apply(&self, cells: &Cells, time: i64) -> Result<Option<Cells>, UserError> {
        self.projection.apply(cells, time).map_err(|error| row_error(&error, cells, &self.input, &self.zone))
    }

    /// Returns `None` if the result does not change.
    #[inline(always)]
    pub(super) fn change(&self, row: &Row, time: i64) -> Result<Option<Row>, UserError> {
        if row.change == Change::Insert {
            return Ok(self.apply(&row.cells, time)?.map(Row::insert));
        }
        let ((before, after), apply) = (row.sides(), |cells| self.apply(cells, time));
        Ok(match (before.map_or(Ok(None), apply)?, after.map_or(Ok(None), apply)?) {
            (Some(before), Some(after)) if self.repeats => Some(Row::update(before, after)),
            (before, after) => Row::between(before, after),
        })
    }
}

impl ProcessFunction<Row> for Calculation {
    type Out = Row;

    fn process(
        &mut self,
        row: Row,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        self.change(&row, context.timestamp().unwrap_or(0))?.into_iter().for_each(|row| out.emit(row));
        Ok(())
    }
}

pub(crate) fn calc(input: Input<'_>, calc: &Calc, runtime: &Runtime, label: &Label) -> Result<BoxedStream<Row>> {
    Ok(label.finish(input.rows.process(Calculation::new(calc, &input.node.columns, runtime)?)))
}
