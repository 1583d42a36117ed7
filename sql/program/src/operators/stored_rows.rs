//! Stores a captured table's rows, and emits the differences that its changes and its copies make.
//!
//! Each row has the mark of the copy that its last message belonged to. After a copy, a sweep retracts the rows with
//! other marks. A scan ignores the rows of the generations before its own, so for a rebuilt statement they are new.

use serde::{Deserialize, Serialize};
use tidemill::{
    BoxedStream, Collector, KeyedContext, KeyedProcessFunction, MapState, OutputTag, StateRegistry, UserError,
};
use tidemill_sql_planner::catalog::StoredTable;
use tidemill_sql_planner::data::{Cells, Row};
use tidemill_sql_planner::plan::Capture;

use super::buckets::bucket;
use super::runtime::{Label, Runtime};

/// A copy's generation, and its random number.
pub(crate) type CopyMark = (u32, u64);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum TableMessage {
    /// A change that keeps its key. It replaces or deletes the stored row, whatever its own old row says.
    Change { key: Cells, mark: CopyMark, row: Row },
    /// Retracts a bucket's rows, except for those with the mark. `None`: the table was truncated.
    Sweep { bucket: u16, kept: Option<CopyMark> },
}

/// One scan of the table.
#[derive(Clone)]
pub(crate) struct StoredScan {
    pub(crate) since: u32,
    /// Whether it takes the deletes of rows that the job has never seen.
    pub(crate) is_mirrored: bool,
}

#[derive(Clone)]
struct StoredRows {
    /// It has no time to live: without the row, a later delete would be lost.
    rows: MapState<Cells, (CopyMark, Cells)>,
    /// Each stored cell that is in use, with its column in the table.
    places: Vec<(usize, usize)>,
    cell_count: usize,
    width: usize,
    scans: Vec<StoredScan>,
    /// For each scan but the first, which has the main output.
    tags: Vec<OutputTag<Row>>,
    /// Whether an unchanged row is emitted, because it renews a later time to live.
    repeats: bool,
}

/// Returns a stream for each scan.
pub(crate) fn stored_rows(
    messages: BoxedStream<TableMessage>,
    (table, capture): (&StoredTable, &Capture),
    scans: Vec<StoredScan>,
    runtime: &Runtime,
    label: &Label,
) -> Vec<BoxedStream<Row>> {
    let column = |name: &str| table.columns.iter().position(|column| column.field.name == name);
    let cells = capture.columns.iter().enumerate();
    let tags: Vec<_> = (2..=scans.len()).map(|number| OutputTag::new(format!("scan {number}"))).collect();
    let function = StoredRows {
        rows: MapState::default(),
        places: cells.filter_map(|(cell, field)| Some((cell, column(&field.as_ref()?.name)?))).collect(),
        cell_count: capture.columns.len(),
        width: table.columns.len(),
        scans,
        tags: tags.clone(),
        repeats: runtime.expires,
    };
    let bucket_of = |message: &TableMessage| match message {
        TableMessage::Change { key, .. } => bucket(key),
        TableMessage::Sweep { bucket, .. } => *bucket,
    };
    let main = messages.key_by(bucket_of).process(function);
    let sides: Vec<_> = tags.iter().map(|tag| main.side_output(tag).boxed()).collect();
    std::iter::once(label.finish(main)).chain(sides).collect()
}

impl StoredRows {
    fn as_stored(&self, row: &Cells) -> Cells {
        Cells::write(self.cell_count, |cells| {
            for (cell, column) in &self.places {
                cells.copy(*cell, row.view(), *column);
            }
        })
    }

    /// A row from before an edit lacks the cells that the edit has appended.
    fn as_emitted(&self, stored: &Cells) -> Cells {
        let stored = stored.view();
        Cells::write(self.width, |cells| {
            for (cell, column) in self.places.iter().filter(|(cell, _)| *cell < stored.count()) {
                cells.copy(*column, stored, *cell);
            }
        })
    }

    fn emit(&self, scan: usize, row: Row, context: &mut KeyedContext<'_, u16>, out: &mut Collector<Row>) {
        match scan.checked_sub(1) {
            None => out.emit(row),
            Some(side) => context.output(&self.tags[side], row),
        }
    }

    fn replace(
        &self,
        before: Option<&(CopyMark, Cells)>,
        after: Option<&Cells>,
        context: &mut KeyedContext<'_, u16>,
        out: &mut Collector<Row>,
    ) {
        for (index, scan) in self.scans.iter().enumerate() {
            let seen = before.filter(|((generation, _), _)| *generation >= scan.since);
            let row = match (seen.map(|(_, cells)| self.as_emitted(cells)), after.map(|cells| self.as_emitted(cells))) {
                (Some(before), Some(after)) if self.repeats => Some(Row::update(before, after)),
                (before, after) => Row::between(before, after),
            };
            if let Some(row) = row {
                self.emit(index, row, context, out);
            }
        }
    }
}

impl KeyedProcessFunction<u16, TableMessage> for StoredRows {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, u16>) -> Result<(), UserError> {
        self.rows = states.never_timed_map("rows")?;
        Ok(())
    }

    fn process(
        &mut self,
        message: TableMessage,
        context: &mut KeyedContext<'_, u16>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        match message {
            TableMessage::Change { key, mark, row } => {
                let before = self.rows.get(context, &key).cloned();
                let after = row.sides().1.map(|cells| self.as_stored(cells));
                self.replace(before.as_ref(), after.as_ref(), context, out);
                match (before, after) {
                    (_, Some(cells)) => self.rows.put(context, key, (mark, cells)),
                    (Some(_), None) => drop(self.rows.remove(context, &key)),
                    (None, None) => {
                        for index in (0..self.scans.len()).filter(|index| self.scans[*index].is_mirrored) {
                            self.emit(index, row.clone(), context, out);
                        }
                    }
                }
            }
            TableMessage::Sweep { kept, .. } => {
                let gone = self.rows.iter(context).filter(|(_, (mark, _))| Some(*mark) != kept);
                for key in Vec::from_iter(gone.map(|(key, _)| key.clone())) {
                    let before = self.rows.remove(context, &key);
                    self.replace(before.as_ref(), None, context, out);
                }
            }
        }
        Ok(())
    }
}
