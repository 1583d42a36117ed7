//! Stores the keys that a statement has written, and replaces its rows after a rebuild.
//!
//! While a rebuilt statement fills, its results are incomplete, so this step holds them. Once the copies of all its tables
//! have settled, the step writes the held rows, and deletes the other keys. Rows that are still on their way then pass as
//! usual, so the final result does not depend on that moment. Other tables than captured ones cannot tell when they have
//! been read, so a statement without any captured table takes that step at its first row.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tidemill::{
    BoxedStream, Collector, KeyedContext, KeyedProcessFunction, MapState, OutputTag, ProcessContext, ProcessFunction,
    StateRegistry, UserError, ValueState,
};
use tidemill_sql_planner::catalog::StoredTable;
use tidemill_sql_planner::data::{Cells, Row};

use super::buckets::{BUCKETS, bucket};
use super::runtime::{Label, Runtime};

#[derive(Clone, Serialize, Deserialize)]
enum SinkMessage {
    Change { key: Cells, row: Row },
    Settled { bucket: u16, table: String },
}

/// Whether the sink has the key, and the held row with the generation of its rebuild.
type KeyEntry = (bool, Option<(u32, Cells)>);

#[derive(Clone)]
struct WrittenKeys {
    keys: MapState<Cells, KeyEntry>,
    /// The generation of the bucket's newest rebuild, and the tables whose copies have settled for it.
    settled: ValueState<(u32, Vec<String>)>,
    since: u32,
    /// The number of tables that the rebuild waits for. 0 for a statement that was never rebuilt.
    table_count: usize,
    key: Vec<usize>,
    width: usize,
}

/// `settled` has each table of a rebuilt statement, with the generations of its settled copies.
pub(crate) fn written_keys(
    rows: BoxedStream<Row>,
    (table, since): (&StoredTable, u32),
    settled: Vec<(String, BoxedStream<u32>)>,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    let function = WrittenKeys {
        keys: MapState::default(),
        settled: ValueState::default(),
        since,
        table_count: BTreeSet::from_iter(settled.iter().map(|(table, _)| table)).len(),
        key: table.key.clone(),
        width: table.columns.len(),
    };
    let key = table.key.clone();
    let changes = move |row: Row| {
        let key = key.clone();
        row.within_key(&key).map(move |row| SinkMessage::Change { key: row.cells.key(&key), row })
    };
    let mut messages = rows.flat_map(changes).name("Split updates").boxed();
    if !settled.is_empty() {
        let mut streams = vec![messages];
        for (table, generations) in settled {
            let for_all_buckets = move |generation: u32| {
                let table = table.clone();
                let count = if generation >= since { BUCKETS } else { 0 };
                (0..count).map(move |bucket| SinkMessage::Settled { bucket, table: table.clone() })
            };
            streams.push(generations.flat_map(for_all_buckets).name("Settled copies").boxed());
        }
        messages = runtime.env.union_all(streams).boxed();
    }
    let bucket_of = |message: &SinkMessage| match message {
        SinkMessage::Change { key, .. } => bucket(key),
        SinkMessage::Settled { bucket, .. } => *bucket,
    };
    label.part("Written keys").finish(messages.key_by(bucket_of).process(function))
}

impl WrittenKeys {
    fn holds(&self, context: &mut KeyedContext<'_, u16>) -> bool {
        let is_complete =
            |(since, tables): &(u32, Vec<String>)| *since == self.since && tables.len() == self.table_count;
        self.table_count > 0 && !self.settled.get(context).is_some_and(is_complete)
    }

    fn note_settled(&self, table: String, context: &mut KeyedContext<'_, u16>) {
        let earlier = self.settled.clear(context).filter(|(since, _)| *since == self.since);
        let mut tables = earlier.map(|(_, tables)| tables).unwrap_or_default();
        if !tables.contains(&table) {
            tables.push(table);
        }
        self.settled.set(context, (self.since, tables));
    }

    fn replace_rows(&self, context: &mut KeyedContext<'_, u16>, out: &mut Collector<Row>) {
        let entries = Vec::from_iter(self.keys.iter(context).map(|(key, entry)| (key.clone(), entry.clone())));
        for (key, (is_written, held)) in entries {
            // An interrupted rebuild may have left rows of its own statement.
            if let Some((_, cells)) = held.filter(|(since, _)| *since == self.since) {
                self.keys.put(context, key, (true, None));
                out.emit(Row::insert(cells));
                continue;
            }
            self.keys.remove(context, &key);
            if is_written {
                out.emit(Row::delete(Cells::write(self.width, |cells| {
                    for (at, column) in self.key.iter().enumerate() {
                        cells.copy(*column, key.view(), at);
                    }
                })));
            }
        }
    }
}

impl KeyedProcessFunction<u16, SinkMessage> for WrittenKeys {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, u16>) -> Result<(), UserError> {
        self.keys = states.never_timed_map("keys")?;
        self.settled = states.never_timed_value("settled")?;
        Ok(())
    }

    fn process(
        &mut self,
        message: SinkMessage,
        context: &mut KeyedContext<'_, u16>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        let holds = self.holds(context);
        match message {
            SinkMessage::Change { key, row } if holds => {
                let is_written = self.keys.get(context, &key).is_some_and(|(is_written, _)| *is_written);
                self.keys.put(context, key, (is_written, row.sides().1.map(|cells| (self.since, cells.clone()))));
            }
            SinkMessage::Change { key, row } => {
                if row.sides().1.is_none() {
                    self.keys.remove(context, &key);
                } else if !self.keys.contains(context, &key) {
                    self.keys.put(context, key, (true, None));
                }
                out.emit(row);
            }
            SinkMessage::Settled { table, .. } if holds => {
                self.note_settled(table, context);
                if !self.holds(context) {
                    self.replace_rows(context, out);
                }
            }
            SinkMessage::Settled { .. } => {}
        }
        Ok(())
    }
}

#[derive(Clone)]
struct AnnounceStart {
    generation: u32,
    /// The sinks that have yet to be told. A restart tells them again, which does no harm.
    tags: Vec<OutputTag<u32>>,
}

/// Returns the rows, and `listeners` streams that get the generation with the first row, or at the end of an empty table.
pub(crate) fn announce_start(
    rows: BoxedStream<Row>,
    generation: u32,
    listeners: usize,
    label: &Label,
) -> (BoxedStream<Row>, Vec<BoxedStream<u32>>) {
    let tags: Vec<_> = (1..=listeners).map(|number| OutputTag::new(format!("start {number}"))).collect();
    let main = rows.process_stateless(AnnounceStart { generation, tags: tags.clone() });
    let starts = tags.iter().map(|tag| main.side_output(tag).boxed()).collect();
    (label.part("Start").finish(main), starts)
}

impl ProcessFunction<Row> for AnnounceStart {
    type Out = Row;

    fn process(
        &mut self,
        row: Row,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        self.finish(context, out)?;
        out.emit(row);
        Ok(())
    }

    fn finish(&mut self, context: &mut ProcessContext<'_>, _: &mut Collector<Row>) -> Result<(), UserError> {
        for tag in self.tags.drain(..) {
            context.output(&tag, self.generation);
        }
        Ok(())
    }
}
