//! Completes a database's upserts and deletes from the stored row of each key.
//!
//! The stored row is retracted, whatever the message says. So a repeated message does no harm, and neither does one that
//! lacks its old row. This step precedes the table's computed columns, which must not see a placeholder.

use std::sync::Arc;

use tidemill::{BoxedStream, Collector, Counter, KeyedProcessFunction, StateRegistry, UserError, ValueState};
use tidemill_sql_planner::catalog::StoredTable;
use tidemill_sql_planner::data::{Cells, Field, Row, Value, Zone};

use super::keys::keyed;
use super::runtime::{Context, Label, Runtime};
use super::{BadRow, BadRows};
use crate::formats::{ChangeWarning, MISSING, UNCHANGED, vanished};

static UNSEEN: ChangeWarning = ChangeWarning::new(
    "a row has changed that the job has not seen; behind a filter, join or aggregate, an earlier job's output may keep it",
);

/// What becomes of an old row that the job has not seen. A sink's table may hold it, but no step's state does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnseenRows {
    Dropped,
    /// All readers need only its key.
    Mirrored,
    /// It gets a further cell, by which the steps behind the source hand it only to sinks with a key.
    Marked,
}

#[derive(Clone)]
pub(crate) struct Completion {
    /// The columns that may vanish from the messages.
    pub(crate) optional: Vec<String>,
    pub(crate) unseen: UnseenRows,
    pub(crate) bad: BadRows,
}

#[derive(Clone)]
struct CurrentRows {
    /// It has no time to live: without the row, a later delete would be lost.
    row: ValueState<Cells>,
    /// Whether an unchanged row is emitted, because it renews a later time to live.
    repeats: bool,
    completion: Completion,
    columns: Arc<[Field]>,
    unmatched: Counter,
}

pub(crate) fn current_rows(
    rows: BoxedStream<Row>,
    table: &StoredTable,
    completion: Completion,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    let function = CurrentRows {
        row: ValueState::default(),
        repeats: runtime.expires,
        completion,
        columns: table.fields().into(),
        unmatched: runtime.unmatched_count(),
    };
    let key = table.key.clone();
    let rows = rows.flat_map(move |row| row.within_key(&key)).name("Split updates").boxed();
    runtime.finish(&label.part("Current rows"), &table.name, keyed(rows, &table.key, &table.fields()).process(function))
}

impl CurrentRows {
    /// Tells why a value that the message lacks cannot be supplied.
    fn gap(&self, cells: &Cells, stored: Option<&Cells>) -> Option<String> {
        self.columns.iter().enumerate().find_map(|(at, Field { name, .. })| match (cells.get(at), stored) {
            (Value::Bytes(UNCHANGED), None) => Some(format!(
                "Debezium has left {name} out of a row that the job has not seen; use REPLICA IDENTITY FULL"
            )),
            (Value::Bytes(MISSING), Some(stored))
                if !stored.view().is_null(at) && !self.completion.optional.contains(name) =>
            {
                Some(vanished(name))
            }
            _ => None,
        })
    }
}

fn filled(cells: &Cells, stored: Option<&Cells>) -> Cells {
    let value = |(at, value)| match value {
        Value::Bytes(UNCHANGED) => stored.map_or(Value::Null, |stored| stored.get(at)),
        Value::Bytes(MISSING) => Value::Null,
        value => value,
    };
    Cells::from_values(&cells.values().enumerate().map(value).collect::<Vec<_>>())
}

impl KeyedProcessFunction<Cells, Row> for CurrentRows {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.row = states.never_timed_value("row")?;
        Ok(())
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let before = self.row.clear(context);
        let unseen = row.sides().0.filter(|_| before.is_none());
        if unseen.is_some() && self.completion.unseen != UnseenRows::Mirrored {
            self.unmatched.add(1);
            UNSEEN.give();
        }
        let is_delete = row.sides().1.is_none();
        let unseen = unseen.and_then(|old| match self.completion.unseen {
            UnseenRows::Dropped => None,
            UnseenRows::Mirrored => is_delete.then(|| filled(old, None)),
            UnseenRows::Marked => Some(filled(old, None).extended(&[Value::Null])),
        });
        if is_delete {
            if let Some(old) = before.or(unseen) {
                out.emit(Row::delete(old));
            }
            return Ok(());
        }
        let mut after = row.cells;
        if after.values().any(|value| matches!(value, Value::Bytes(UNCHANGED | MISSING))) {
            let gap = self.gap(&after, before.as_ref());
            after = filled(&after, before.as_ref());
            if let Some(reason) = gap {
                let bad = BadRow::of(reason, &after, &self.columns, &Zone::UTC);
                // A missing column concerns all rows, so none is put aside.
                return if before.is_some() {
                    Err(bad.error(""))
                } else {
                    self.completion.bad.take(*bad, |tag, bad| context.output(tag, bad))
                };
            }
        }
        self.row.set(context, after.clone());
        match before.or(unseen) {
            Some(before) if before == after && !self.repeats => {}
            Some(before) => out.emit(Row::update(before, after)),
            None => out.emit(Row::insert(after)),
        }
        Ok(())
    }
}
