//! Gives a source's rows their event time and watermarks.

use std::sync::Arc;
use std::time::Duration;

use tidemill::loss_counters::PARSE_ERRORS;
use tidemill::{
    BoxedStream, Collector, Data, DataStream, OutputTag, Pipe, ProcessContext, ProcessFunction, Source, UserError,
    WatermarkStrategy,
};
use tidemill_sql_planner::data::time::MILLISECOND;
use tidemill_sql_planner::data::{Cells, Field, Row, Zone};
use tidemill_sql_planner::evaluate::Evaluator;
use tidemill_sql_planner::plan::Scan;
use tidemill_sql_planner::{Error, Result, refuse};

use super::table::Table;
use crate::operators::{BadRow, BadRows, Label, Runtime};

/// Stands for a time that cannot be computed. The next operator then fails the job, which an assigner cannot.
pub(super) const UNKNOWN: i64 = i64::MIN + 1;

#[derive(Clone)]
pub(super) struct EventTimes {
    column: String,
    time: Evaluator,
    delay: Duration,
    idle_timeout: Option<Duration>,
    columns: Arc<[Field]>,
    zone: Zone,
    table: String,
    /// The group of sources, and how far one may run ahead of the others.
    pub(super) alignment: Option<(String, Duration)>,
    /// The way with rows that have no time.
    bad: BadRows,
}

/// Builds the strategy for records from which `$time` computes a time. The type of a strategy has no public name.
macro_rules! strategy {
    ($times:expr, $time:expr) => {{
        let strategy =
            tidemill::WatermarkStrategy::bounded_out_of_orderness($times.delay(), $time).with_early_watermarks();
        let strategy = match &$times.alignment {
            Some((group, drift)) => strategy.with_alignment(group, *drift),
            None => strategy,
        };
        match $times.idle_timeout() {
            Some(timeout) => strategy.with_idleness(timeout),
            None => strategy,
        }
    }};
}
pub(super) use strategy;

impl EventTimes {
    /// Returns `None` if the job does not take event times from the table.
    pub(super) fn of(table: &Table, scan: &Scan, runtime: &Runtime) -> Result<Option<Self>> {
        let Some(time) = &scan.time else { return Ok(None) };
        let idle_timeout = table.duration("scan.watermark.idle-timeout")?.or(runtime.idle_timeout);
        let alignment = match (
            table.get("scan.watermark.alignment.group"),
            table.duration("scan.watermark.alignment.max-drift")?,
        ) {
            (None, None) => None,
            (Some(group), Some(drift)) if !drift.is_zero() && !group.is_empty() => Some((group.to_owned(), drift)),
            _ => refuse!(
                "cannot align watermarks; set both 'scan.watermark.alignment.group' and a 'max-drift' above zero"
            ),
        };
        Ok(Some(Self {
            column: time.column.clone(),
            time: Evaluator::new(&time.expr, &runtime.zone)?,
            // Tidemill's watermark is one millisecond behind Flink's.
            delay: Duration::from_millis(time.delay_ms.unsigned_abs().saturating_sub(1)),
            idle_timeout: idle_timeout.filter(|timeout| !timeout.is_zero()),
            columns: table.stored.fields().into(),
            zone: runtime.zone.clone(),
            table: table.stored.name.clone(),
            alignment,
            bad: runtime.bad_rows(table.ignores_parse_errors().then_some(PARSE_ERRORS)),
        }))
    }

    pub(super) fn delay(&self) -> Duration {
        self.delay
    }

    pub(super) fn idle_timeout(&self) -> Option<Duration> {
        self.idle_timeout
    }

    /// Tells why a row has no time.
    #[cold]
    fn failure(&self, cells: &Cells) -> Error {
        let column = &self.column;
        self.time.integer(cells).err().unwrap_or_else(|| {
            Error::new(format!(
                "cannot take the event time from {column}, which is NULL; check the field, or use COALESCE"
            ))
        })
    }

    pub(super) fn time(&self, cells: &Cells) -> i64 {
        self.time.integer(cells).ok().flatten().map_or(UNKNOWN, |micros| micros.div_euclid(MILLISECOND))
    }

    pub(super) fn assigner(&self) -> impl FnMut(&Row) -> i64 + Clone + use<> {
        let times = self.clone();
        move |row| times.time(&row.cells)
    }

    /// Takes out the rows without a time.
    pub(super) fn checked(self, rows: BoxedStream<Row>, runtime: &Runtime, label: &Label) -> BoxedStream<Row> {
        runtime.finish(&label.part("Event time"), &self.table.clone(), rows.process(self))
    }
}

impl ProcessFunction<Row> for EventTimes {
    type Out = Row;

    #[inline(always)]
    fn process(
        &mut self,
        row: Row,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        if context.timestamp() == Some(UNKNOWN) {
            // A delete may have only its key, and then has no time.
            if row.sides().1.is_none() {
                out.emit_at(row, i64::MIN);
                return Ok(());
            }
            let error = self.failure(&row.cells);
            return self
                .bad
                .take(*BadRow::of(error, &row.cells, &self.columns, &self.zone), |tag, bad| context.output(tag, bad));
        }
        out.emit(row);
        Ok(())
    }
}

/// Returns the tag of a source's side output for the input that it cannot decode.
pub(super) fn undecodable<B: Data>() -> OutputTag<B> {
    OutputTag::new("undecodable")
}

/// One table's source, while its steps are added.
pub(super) struct SourceSteps<'a> {
    pub(super) table: &'a Table,
    pub(super) times: Option<EventTimes>,
    pub(super) runtime: &'a Runtime,
    pub(super) label: &'a Label,
}

impl<'a> SourceSteps<'a> {
    pub(super) fn new(table: &'a Table, scan: &Scan, runtime: &'a Runtime, label: &'a Label) -> Result<Self> {
        Ok(Self { table, times: EventTimes::of(table, scan, runtime)?, runtime, label })
    }

    /// Labels the source, and leads its [`undecodable`] input to the table of errors.
    pub(super) fn finish<B: Data + Into<BadRow>, P: Pipe>(&self, records: DataStream<P>) -> BoxedStream<P::Out> {
        if self.runtime.diverts() {
            self.runtime.divert(&self.table.stored.name, records.side_output(&undecodable::<B>()).map(B::into).boxed());
        }
        self.label.finish(records)
    }

    /// Reads a source with watermarks for each of its splits. `row` turns a record into a row.
    pub(super) fn read<B: Data + Into<BadRow>, S: Source<Out: Data>>(
        &self,
        source: S,
        row: impl Fn(&S::Out) -> Row + Clone + Send + Sync + 'static,
    ) -> BoxedStream<Row> {
        let env = &self.runtime.env;
        let convert = row.clone();
        let records = match self.times.clone() {
            None => self.finish::<B, _>(env.from_source(source)),
            Some(times) => {
                let own = times.clone();
                let strategy: WatermarkStrategy<_, _> =
                    strategy!(times, move |record: &S::Out| own.time(&convert(record).cells));
                self.finish::<B, _>(env.from_source_with_watermarks(source, strategy))
            }
        };
        self.checked(records.map(move |record| row(&record)).name("Rows").boxed())
    }

    pub(super) fn checked(&self, rows: BoxedStream<Row>) -> BoxedStream<Row> {
        match self.times.clone() {
            Some(times) => times.checked(rows, self.runtime, self.label),
            None => rows,
        }
    }
}

/// Takes the times of a source that has no splits.
pub(super) fn read_generated(
    rows: DataStream<impl Pipe<Out = Row>>,
    times: Option<EventTimes>,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    with_watermarks(label.finish(rows), times, runtime, label)
}

/// Gives each subtask's rows their times and watermarks.
pub(super) fn with_watermarks(
    rows: BoxedStream<Row>,
    times: Option<EventTimes>,
    runtime: &Runtime,
    label: &Label,
) -> BoxedStream<Row> {
    let Some(times) = times else { return rows };
    let times = EventTimes { alignment: None, ..times };
    let timed =
        label.part("Watermarks").finish(rows.assign_timestamps_and_watermarks(strategy!(times, times.assigner())));
    times.checked(timed, runtime, label)
}
