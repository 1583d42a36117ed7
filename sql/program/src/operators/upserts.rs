//! The steps between changes that carry their former row, and tables that know only keys.

use tidemill::{BoxedStream, Collector, KeyedProcessFunction, StateDescriptor, StateRegistry, UserError, ValueState};
use tidemill_sql_planner::data::{Cells, Field, Row, Type, Zone};

use super::expiry::{UnmatchedRetractions, replace};
use super::keys::keyed;
use super::runtime::{Context, Input, Label, Runtime};
use super::slots::fitted;
use super::{BadRow, BadRows};

#[derive(Clone)]
struct Normalize {
    /// It has no time to live: without the row, a later delete would be lost.
    row: ValueState<Cells>,
    /// Whether an unchanged row is emitted, because it renews a later time to live.
    repeats: bool,
    columns: Vec<Field>,
    bad: BadRows,
}

pub(crate) fn normalize(input: Input<'_>, key: &[usize], runtime: &Runtime, label: &Label) -> BoxedStream<Row> {
    let function = Normalize {
        row: ValueState::default(),
        repeats: runtime.expires,
        columns: input.node.columns.clone(),
        bad: runtime.bad_rows(None),
    };
    runtime.finish(label, &label.origin, input.keyed(key).process(function))
}

impl KeyedProcessFunction<Cells, Row> for Normalize {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.row = states.never_timed_value("row")?;
        Ok(())
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        if context.key().values().any(|value| value.is_null()) {
            let reason = "cannot read an upsert whose key is NULL; check 'key.format' and the key's columns";
            return self
                .bad
                .take(*BadRow::of(reason, &row.cells, &self.columns, &Zone::UTC), |tag, bad| context.output(tag, bad));
        }
        let before = self.row.clear(context).map(|cells| fitted(cells, self.columns.len()));
        let after = row.sides().1.cloned();
        after.iter().for_each(|cells| self.row.set(context, cells.clone()));
        replace(before, after, self.repeats, out);
        Ok(())
    }
}

#[derive(Clone)]
struct Partition;

pub(crate) fn partition(input: Input<'_>, key: &[usize], label: &Label) -> BoxedStream<Row> {
    input.process_by(key, Partition, label)
}

/// Keeps the order of a single subtask's rows, which would otherwise be dealt to all.
pub(crate) fn in_one_subtask(rows: BoxedStream<Row>, label: &Label) -> BoxedStream<Row> {
    label.finish(keyed(rows, &[], &[]).process(Partition))
}

impl KeyedProcessFunction<Cells, Row> for Partition {
    type Out = Row;

    fn process(&mut self, row: Row, _: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        out.emit(row);
        Ok(())
    }
}

/// A key's new row may overtake the retraction of its former row, which then must not delete the key.
#[derive(Clone)]
struct Materialize {
    descriptor: StateDescriptor,
    /// Oldest first.
    live: ValueState<Vec<Cells>>,
    width: usize,
    /// The columns that are NULL in all arriving rows, but may have values in stored rows.
    retired: Vec<usize>,
    unmatched: UnmatchedRetractions,
}

pub(crate) fn materialize(input: Input<'_>, key: &[usize], runtime: &Runtime, label: &Label) -> BoxedStream<Row> {
    let columns = &input.node.columns;
    let function = Materialize {
        descriptor: input.state("rows", None),
        live: ValueState::default(),
        width: columns.len(),
        retired: (0..columns.len()).filter(|at| columns[*at].ty == Type::Null).collect(),
        unmatched: runtime.unmatched(),
    };
    input.process_by(key, function, label)
}

impl Materialize {
    /// Gives a row that another version of the script has stored the form of its retraction.
    fn conform(&self, stored: &mut Cells) {
        let cells = stored.view();
        if cells.count() != self.width || self.retired.iter().any(|at| !cells.is_null(*at)) {
            *stored = Cells::write(self.width, |new| {
                for at in (0..self.width).filter(|at| !self.retired.contains(at)) {
                    new.copy(at, cells, at);
                }
            });
        }
    }
}

impl KeyedProcessFunction<Cells, Row> for Materialize {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.live = states.value(self.descriptor.clone())?;
        Ok(())
    }

    fn process(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let (before, after) = row.sides();
        let live = self.live.get_or_insert_with(context, Vec::new);
        for cells in live.iter_mut() {
            self.conform(cells);
        }
        // The sink still has a row that has expired here.
        let written = live.last().or(before).cloned();
        match before.map(|before| live.iter().position(|cells| cells == before)) {
            // A renewal does not make its row the newest.
            Some(Some(_)) if before == after => return Ok(()),
            Some(Some(at)) => drop(live.remove(at)),
            Some(None) => self.unmatched.count(),
            None => {}
        }
        live.extend(after.cloned());
        replace(written, live.last().cloned(), before == after, out);
        if live.is_empty() {
            self.live.clear(context);
        }
        Ok(())
    }
}
