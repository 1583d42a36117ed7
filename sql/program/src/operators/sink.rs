//! The step before each sink. It checks each row, and its state is the job's plan.
//!
//! Each subtask stores the plan, because any of them may be the last that runs.

use std::sync::Arc;

use tidemill::loss_counters::REFUSED_ROWS;
use tidemill::{BoxedStream, Collector, ProcessContext, ProcessFunction, SubtaskStates, UserError, permanent};
use tidemill_sql_planner::catalog::StoredTable;
use tidemill_sql_planner::data::time::MILLISECOND;
use tidemill_sql_planner::data::{Cells, Row, Value, Zone};
use tidemill_sql_planner::plan::Plan;
use tidemill_sql_planner::{Error, Result};

use super::runtime::{Label, Runtime};
use super::{BadRow, BadRows};

const NAME: &str = "Check";

/// Tells why a sink would refuse a row.
pub(crate) type RowCheck = Arc<dyn Fn(&Cells) -> Option<String> + Send + Sync>;

pub(crate) struct SinkChecks {
    /// `None`: only the sink itself finds what it refuses.
    pub(crate) refusal: Option<RowCheck>,
    /// The part of `refusal` that concerns the primary key.
    pub(crate) key_refusal: Option<RowCheck>,
    pub(crate) skips_refused: bool,
    pub(crate) drops_nulls: bool,
    /// Whether the sink needs only the key of a deleted row.
    pub(crate) is_upsert: bool,
    /// Whether a connector converts times by the plan's zone.
    pub(crate) uses_zone: bool,
}

#[derive(Clone)]
struct BeforeSink {
    plan: Arc<Plan>,
    table: Arc<StoredTable>,
    required: Vec<usize>,
    /// The metadata column that becomes the record's time.
    time: Option<usize>,
    accepts_all: bool,
    checks: Arc<SinkChecks>,
    nulls: BadRows,
    refused: BadRows,
}

pub(crate) fn before_sink(
    rows: BoxedStream<Row>,
    (plan, table): (&Plan, &StoredTable),
    checks: SinkChecks,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    let required: Vec<usize> = (0..table.columns.len()).filter(|column| table.columns[*column].is_required).collect();
    let time = table.columns.iter().position(|column| column.metadata.as_deref() == Some("timestamp"));
    let function = BeforeSink {
        plan: plan.clone().into(),
        table: table.clone().into(),
        accepts_all: required.is_empty() && time.is_none() && checks.refusal.is_none() && !checks.is_upsert,
        required,
        time,
        nulls: runtime.bad_rows((checks.skips_refused || checks.drops_nulls).then_some(REFUSED_ROWS)),
        refused: runtime.bad_rows(checks.skips_refused.then_some(REFUSED_ROWS)),
        checks: checks.into(),
    };
    runtime.finish(&label.part(NAME), &table.name, rows.process(function))
}

impl BeforeSink {
    /// Returns why a row cannot be written, and what becomes of it.
    #[inline]
    fn refusal(&self, cells: &Cells) -> Option<(String, &BadRows)> {
        if let Some(column) = self.required.iter().find(|column| cells.view().is_null(**column)) {
            let column = &self.table.columns[*column].field.name;
            let table = &self.table.name;
            let reason = format!(
                "cannot write NULL to {column} of {table}, which is NOT NULL or a key; filter the row, or use COALESCE"
            );
            return Some((reason, &self.nulls));
        }
        if let Some(Value::Int(..MILLISECOND)) = self.time.map(|column| cells.get(column)) {
            let reason = "cannot write the timestamp: a message's time must be after 1970-01-01 00:00; filter the row";
            return Some((reason.to_owned(), &self.refused));
        }
        Some((self.checks.refusal.as_ref()?(cells)?, &self.refused))
    }

    /// Returns whether the sink may hold an old row. A delete may have only its key.
    fn may_hold(&self, old: &Cells) -> bool {
        if self.checks.is_upsert {
            self.table.key.iter().all(|at| !old.view().is_null(*at))
                && self.checks.key_refusal.as_ref().is_none_or(|check| check(old).is_none())
        } else {
            self.refusal(old).is_none()
        }
    }

    /// Leaves the refused sides out of a change, as a filter would. A refused upsert leaves the old row.
    #[inline]
    fn accepted(&self, row: Row, context: &mut ProcessContext<'_>) -> Result<Option<Row>, UserError> {
        let (before, after) = row.sides();
        let held = before.filter(|old| self.may_hold(old));
        if let Some((reason, policy)) = after.and_then(|cells| self.refusal(cells)) {
            policy.take(*BadRow::of(reason, &row.cells, &self.table.fields(), &Zone::UTC), |tag, bad| {
                context.output(tag, bad)
            })?;
            let is_replaced =
                |old: &Cells| self.checks.is_upsert && old.key(&self.table.key) == row.cells.key(&self.table.key);
            return Ok(held.filter(|old| !is_replaced(old)).cloned().map(Row::delete));
        }
        Ok(if held.is_some() == before.is_some() { Some(row) } else { after.cloned().map(Row::insert) })
    }
}

/// Reads the plan of a savepoint or a retained checkpoint. Steps that have finished store none.
pub(crate) fn stored_plan(path: &str) -> Result<Option<Plan>> {
    let ending = Label::new("", "").part(NAME).uid;
    let plans = tidemill::savepoint::function_snapshots(path, |uid| uid.ends_with(&ending));
    plans.map_err(|error| Error::new(error.to_string()))?.first().map(|json| Plan::from_json(json)).transpose()
}

impl ProcessFunction<Row> for BeforeSink {
    type Out = Row;

    const SHARES_SNAPSHOTS: bool = true;

    /// Has an empty list for each edit that cannot be rolled back. The cluster gives an upgrade with a new state no trial.
    fn open_state(&mut self, states: &mut SubtaskStates<'_>) -> Result<(), UserError> {
        for number in 1..=self.plan.history.final_edits {
            states.list::<u8>(&format!("of irreversible edit {number}"))?;
        }
        Ok(())
    }

    fn process(
        &mut self,
        row: Row,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        if self.accepts_all {
            out.emit(row);
            return Ok(());
        }
        let Some(row) = self.accepted(row, context)? else { return Ok(()) };
        match self.time.map(|column| row.cells.get(column)) {
            Some(Value::Int(micros)) => out.emit_at(row, micros.div_euclid(MILLISECOND)),
            Some(_) => out.emit_at(row, context.processing_time()),
            None => out.emit(row),
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        Ok(Some(self.plan.to_json().into_bytes()))
    }

    /// Refuses a restore that has bypassed the stored plan, such as an upgrade with other arguments.
    fn restore(&mut self, snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        let stored = Plan::from_json(&snapshots[0]).map_err(permanent)?;

        if self.checks.uses_zone && stored.zone != self.plan.zone {
            return Err(permanent(format!(
                "cannot continue the job's state in another zone; SET 'table.local-time-zone' = '{}'",
                stored.zone
            )));
        }
        if stored != *self.plan {
            Arc::make_mut(&mut self.plan).restore(&stored).map_err(permanent)?;
        }
        Ok(())
    }
}
