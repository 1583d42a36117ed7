//! The step before each sink. It checks `NOT NULL`, and its state is the job's plan.
//!
//! Each subtask stores the plan, because any of them may be the last that runs.

use std::sync::Arc;

use tidemill::{BoxedStream, Collector, ProcessContext, ProcessFunction, UserError, permanent};
use tidemill_sql_planner::catalog::StoredTable;
use tidemill_sql_planner::data::time::MILLISECOND;
use tidemill_sql_planner::data::{Row, Value, Zone};
use tidemill_sql_planner::plan::Plan;
use tidemill_sql_planner::{Error, Result, refuse};

use super::runtime::{Label, row_error};

const NAME: &str = "Check";

#[derive(Clone)]
struct BeforeSink {
    plan: Arc<Plan>,
    table: Arc<StoredTable>,
    required: Vec<usize>,
    /// The metadata column that becomes the record's time.
    time: Option<usize>,
}

pub(crate) fn before_sink(rows: BoxedStream<Row>, plan: &Plan, table: &StoredTable, label: &Label) -> BoxedStream<Row> {
    let required = (0..table.columns.len()).filter(|column| table.columns[*column].is_required).collect();
    let time = table.columns.iter().position(|column| column.metadata.as_deref() == Some("timestamp"));
    label.part(NAME).finish(rows.process(BeforeSink {
        plan: plan.clone().into(),
        table: table.clone().into(),
        required,
        time,
    }))
}

/// Reads the plan of a savepoint or a retained checkpoint.
pub(crate) fn stored_plan(path: &str) -> Result<Plan> {
    let ending = Label::new("", "").part(NAME).uid;
    let plans = tidemill::savepoint::function_snapshots(path, |uid| uid.ends_with(&ending));
    match plans.map_err(|error| Error::new(error.to_string()))?.first() {
        Some(json) => Plan::from_json(json),
        None => refuse!("cannot start from {path}: the savepoint has no plan; name the savepoint of a SQL job"),
    }
}

impl ProcessFunction<Row> for BeforeSink {
    type Out = Row;

    const SHARES_SNAPSHOTS: bool = true;

    fn process(
        &mut self,
        row: Row,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        if let Some(column) = self.required.iter().find(|column| row.cells.get(**column).is_null()) {
            let (column, table) = (&self.table.columns[*column].field.name, &self.table.name);
            let reason = format!(
                "cannot write NULL to {column} of {table}, which is NOT NULL or a key; filter the row, or use COALESCE"
            );
            return Err(row_error(&Error::new(reason), &row.cells, &self.table.fields(), &Zone::UTC));
        }
        match self.time.map(|column| row.cells.get(column)) {
            Some(Value::Int(..MILLISECOND)) => {
                let reason =
                    "cannot write the timestamp: a message's time must be after 1970-01-01 00:00; filter the row";
                return Err(row_error(&Error::new(reason), &row.cells, &self.table.fields(), &Zone::UTC));
            }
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
        self.plan.check_unedited(&stored).map_err(permanent)?;
        if stored.nodes != self.plan.nodes {
            return Err(permanent("cannot continue the job's state: the plan differs; restore with `tidemill sql -s`"));
        }
        Ok(())
    }
}
