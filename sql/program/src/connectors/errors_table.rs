//! The table of `SET 'tidemill.errors-table'`, which takes a job's bad rows.

use tidemill::loss_counters::DIVERTED_ROWS;
use tidemill_sql_planner::catalog::Accepted;
use tidemill_sql_planner::data::{Cells, Row, Type, Value, time};
use tidemill_sql_planner::{ERRORS_UID_START, Result, StepKind, refuse};

use super::table::Table;
use crate::operators::{BadRow, Label, Runtime};

const COLUMNS: &str = "origin, place, reason and record of STRING, raw of BYTES, and failed_at of TIMESTAMP_LTZ";
/// Most bytes of a record, so that the table of errors does not refuse it too. In JSON, a byte may become six.
const RECORD_BYTES_MAX: usize = 128 << 10;

#[derive(Clone, Copy)]
enum ErrorColumn {
    Origin,
    Place,
    Reason,
    Record,
    Raw,
    FailedAt(u8),
}

impl Table {
    fn error_columns(&self) -> Result<Vec<ErrorColumn>> {
        self.refuse_metadata()?;
        if self.sink()?.accepted() == Accepted::Upserts {
            refuse!("cannot collect errors by a PRIMARY KEY; remove the key");
        }
        let mut columns = Vec::new();
        for field in self.stored.fields() {
            columns.push(match (field.name.to_lowercase().as_str(), &field.ty) {
                ("origin", Type::String) => ErrorColumn::Origin,
                ("place", Type::String) => ErrorColumn::Place,
                ("reason", Type::String) => ErrorColumn::Reason,
                ("record", Type::String) => ErrorColumn::Record,
                ("raw", Type::Bytes) => ErrorColumn::Raw,
                ("failed_at", Type::TimestampLtz(digits)) => ErrorColumn::FailedAt(*digits),
                (name, ty) => refuse!("cannot fill {name} of {ty} with errors; use any of {COLUMNS}"),
            });
        }
        Ok(columns)
    }

    /// Writes all that the job's operators have diverted.
    pub(crate) fn write_errors(&self, uid_prefix: &str, runtime: &Runtime) -> Result<()> {
        let columns = self.explained(self.error_columns())?;
        let counter = runtime.env.counter(DIVERTED_ROWS);
        let row = move |bad: BadRow| {
            counter.add_bad_records(1, &|| format!("{}: {}", bad.origin, bad.reason));
            row(bad, &columns)
        };
        let rows = runtime.env.union_all(runtime.diverted.take().unwrap_or_default()).map(row).name("Errors").boxed();
        let name = &self.stored.name;
        self.explained(self.sink()?.write(
            rows,
            runtime,
            &Label::new(&format!("{uid_prefix}{ERRORS_UID_START}{name}"), &format!("{} {name}", StepKind::Sink.name())),
        ))
    }
}

fn row(mut bad: BadRow, columns: &[ErrorColumn]) -> Row {
    if bad.record.len() > RECORD_BYTES_MAX {
        bad.reason += &format!("; the record is cut, and had {} bytes", bad.record.len());
        bad.record.truncate(RECORD_BYTES_MAX);
    }
    // No text of PostgreSQL takes NUL.
    let text = |text: &str| text.replace('\0', "\u{fffd}");
    Row::insert(Cells::write(columns.len(), |cells| {
        for (at, column) in columns.iter().enumerate() {
            match column {
                ErrorColumn::Origin => cells.set(at, text(&bad.origin).as_str().into()),
                ErrorColumn::Place => cells.set(at, bad.place.as_deref().into()),
                ErrorColumn::Reason => cells.set(at, text(&bad.reason).as_str().into()),
                ErrorColumn::Record => cells.set(at, text(&String::from_utf8_lossy(&bad.record)).as_str().into()),
                ErrorColumn::Raw => cells.set(at, Value::Bytes(&bad.record)),
                ErrorColumn::FailedAt(digits) => cells.set(at, time::truncate(time::now(), *digits).into()),
            }
        }
    }))
}
