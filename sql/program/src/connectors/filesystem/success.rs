//! Marks complete partitions with `_SUCCESS` files.
//!
//! All rows of a partition pass one subtask, whose timer sends a marker behind them. The sink publishes in that order, so
//! the file never precedes a row, and subtasks need not agree on anything. A later row marks its partition again.

use std::sync::Arc;

use tidemill::{
    BoxedStream, Collector, KeyedContext, KeyedProcessFunction, StateRegistry, Timer, UserError, ValueState,
};
use tidemill_sql_planner::catalog::StoredTable;
use tidemill_sql_planner::data::pattern::{JavaClass, TimePattern};
use tidemill_sql_planner::data::time::{self, MILLISECOND};
use tidemill_sql_planner::data::{Cells, Change, Row, Zone};
use tidemill_sql_planner::{Result, refuse};

use crate::connectors::table::Table;
use crate::formats::{ChangeWarning, write_plain};
use crate::operators::{Label, Runtime, keyed};

/// The least time between two markers of a partition, in milliseconds.
const PAUSE_MS: i64 = 1000;
static TIMELESS: ChangeWarning = ChangeWarning::new(
    "a partition has no time, and is marked only at the end of input; check 'partition.time-extractor.*'",
);

#[derive(Clone)]
enum Trigger {
    EndOfInput,
    /// The delay counts from the partition's first row.
    Arrival,
    /// The delay counts from the time in the partition's name, by the watermark.
    PartitionTime {
        pattern: String,
        formatter: Option<TimePattern>,
        zone: Zone,
    },
}

#[derive(Clone)]
pub(super) struct SuccessFiles {
    pub(super) name: String,
    table: Arc<StoredTable>,
    trigger: Trigger,
    delay_ms: i64,
    /// Set while the partition has rows without a marker.
    is_open: ValueState<()>,
}

/// Files take only inserts, so a delete can stand for the marker.
pub(super) fn is_marker(row: &Row) -> bool {
    row.change == Change::Delete
}

impl SuccessFiles {
    /// Returns `None` unless the table asks for such files.
    pub(super) fn of(table: &Table, runtime: &Runtime) -> Result<Option<Self>> {
        let Some(kinds) = table.get("sink.partition-commit.policy.kind") else { return Ok(None) };
        if !kinds.split(',').any(|kind| kind.trim().eq_ignore_ascii_case("success-file")) {
            return Ok(None);
        }
        let name = table.get("sink.partition-commit.success-file.name").unwrap_or("_SUCCESS").to_owned();
        if name.trim_matches('.').is_empty() || name.contains(|letter: char| letter == '/' || letter.is_control()) {
            refuse!("invalid 'sink.partition-commit.success-file.name'; give a file's name");
        }
        let first = table.stored.partitions.first().map(|at| format!("${}", table.stored.columns[*at].field.name));
        let trigger = match (table.choice("sink.partition-commit.trigger", &["process-time", "partition-time"])?, first)
        {
            _ if runtime.is_bounded => Trigger::EndOfInput,
            ("partition-time", Some(first)) => Trigger::PartitionTime {
                pattern: table.get("partition.time-extractor.timestamp-pattern").map_or(first, str::to_owned),
                formatter: table
                    .get("partition.time-extractor.timestamp-formatter")
                    .map(|text| TimePattern::new(text, JavaClass::DateTimeFormatter))
                    .transpose()?,
                zone: Zone::named(table.get("sink.partition-commit.watermark-time-zone").unwrap_or("UTC"))?,
            },
            _ => Trigger::Arrival,
        };
        let delay_ms = table
            .duration("sink.partition-commit.delay")?
            .unwrap_or_default()
            .as_millis()
            .try_into()
            .unwrap_or(i64::MAX);
        Ok(Some(Self { name, table: table.stored.clone().into(), trigger, delay_ms, is_open: ValueState::default() }))
    }

    pub(super) fn with_markers(self, rows: BoxedStream<Row>, label: &Label) -> BoxedStream<Row> {
        label.part("Success files").finish(keyed(rows, &self.table.partitions, &self.table.fields()).process(self))
    }

    /// Returns the time in a partition's name, in milliseconds.
    fn partition_time(&self, key: &Cells) -> Option<i64> {
        let Trigger::PartitionTime { pattern, formatter, zone } = &self.trigger else { return None };
        let mut parts: Vec<_> =
            self.table.partitions.iter().map(|at| &self.table.columns[*at].field).zip(key.values()).collect();
        // One name may begin another.
        parts.sort_by_key(|(field, _)| std::cmp::Reverse(field.name.len()));
        let mut text = pattern.clone();
        for (field, value) in parts.into_iter().filter(|(_, value)| !value.is_null()) {
            let mut plain = String::new();
            write_plain(value, &field.ty, ' ', &mut plain);
            text = text.replace(&format!("${}", field.name), &plain);
        }
        let (local, _) =
            formatter.as_ref().map_or_else(|| time::parse_timestamp(&text), |formatter| formatter.parse(&text))?;
        Some(zone.to_instant(local).div_euclid(MILLISECOND))
    }
}

impl KeyedProcessFunction<Cells, Row> for SuccessFiles {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.is_open = states.never_timed_value("open")?;
        Ok(())
    }

    fn process(
        &mut self,
        row: Row,
        context: &mut KeyedContext<'_, Cells>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        out.emit(row);
        if self.is_open.get(context).is_some() {
            return Ok(());
        }
        self.is_open.set(context, ());
        context.set_event_timer(i64::MAX);
        match (&self.trigger, self.partition_time(context.key())) {
            (Trigger::EndOfInput, _) => {}
            (Trigger::Arrival, _) => {
                context.set_processing_timer(context.processing_time().saturating_add(self.delay_ms.max(PAUSE_MS)))
            }
            (_, Some(time)) if context.timestamp().is_some() => match time.saturating_add(self.delay_ms) {
                due if due > context.watermark() => context.set_event_timer(due),
                _ => context.set_processing_timer(context.processing_time() + PAUSE_MS),
            },
            _ => TIMELESS.give(),
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        context: &mut KeyedContext<'_, Cells>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        context.delete_event_timer(i64::MAX);
        self.is_open.clear(context);
        out.emit(Row::delete(Cells::write(self.table.columns.len(), |cells| {
            for (at, value) in self.table.partitions.iter().zip(context.key().values()) {
                cells.set(*at, value);
            }
        })));
        Ok(())
    }
}
