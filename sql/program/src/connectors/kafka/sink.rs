//! Writes a table to a topic.

use std::sync::Arc;

use tidemill::BoxedStream;
use tidemill::loss_counters::REFUSED_ROWS;
use tidemill_kafka::{Header, KafkaSink};
use tidemill_sql_planner::catalog::Accepted;
use tidemill_sql_planner::data::{Change, Row, Type, Value};
use tidemill_sql_planner::{Error, Result, refuse};

use super::client;
use super::layout::Layout;
use super::source::headers_type;
use crate::connectors::table::{Table, TableSink};
use crate::connectors::table_format::refusal;
use crate::operators::{Label, RowCheck, Runtime};

struct TopicSink {
    table: Table,
    topic: String,
    is_upsert: bool,

    /// The column of the headers.
    headers: Option<usize>,
    has_time: bool,
    /// False only if the table names a weaker guarantee.
    is_exact: bool,
}

pub(in crate::connectors) fn sink(table: &Table) -> Result<Box<dyn TableSink>> {
    let is_upsert = Layout::of(table, None)?.is_upsert;
    let topic = table.required("topic")?.trim().to_owned();
    if topic.contains(';') {
        refuse!("cannot write to several topics; name one");
    }
    let (mut headers, mut has_time) = (None, false);
    for (at, column) in table.stored.columns.iter().enumerate() {
        match (column.metadata.as_deref(), &column.field.ty) {
            (None, _) => {}
            (Some("timestamp"), Type::TimestampLtz(_)) => has_time = true,
            (Some("headers"), ty) if *ty == headers_type() => headers = Some(at),
            (Some(key), ty) => {
                let remedy =
                    "declare the column VIRTUAL; timestamp TIMESTAMP_LTZ(3) and headers MAP<STRING, BYTES> are written";
                return Err(Error::unsupported(format!("the metadata '{key}' as {ty} in a sink"), remedy));
            }
        }
    }
    let key = ["sink.delivery-guarantee", "sink.semantic"].into_iter().find(|key| table.get(key).is_some());
    let guarantee = key.map(|key| table.choice(key, &["exactly-once", "at-least-once", "none"])).transpose()?;
    let is_exact = guarantee.is_none_or(|guarantee| guarantee == "exactly-once");
    Ok(Box::new(TopicSink { table: table.clone(), topic, is_upsert, headers, has_time, is_exact }))
}

fn headers(map: Value<'_>) -> Vec<Header> {
    let Value::Nested(entries) = map else { return Vec::new() };
    let bytes = |at: usize| Some(entries.get(at)).filter(|value| !value.is_null()).map(|value| value.bytes().to_vec());
    let header = |at: usize| Header {
        key: String::from_utf8_lossy(&bytes(at).unwrap_or_default()).into_owned(),
        value: bytes(at + 1),
    };
    (0..entries.count()).step_by(2).map(header).collect()
}

impl TableSink for TopicSink {
    fn accepted(&self) -> Accepted {
        if !self.table.stored.key.is_empty() {
            Accepted::Upserts
        } else if self.table.has_changes() {
            Accepted::AllChanges
        } else {
            Accepted::Inserts
        }
    }

    fn needs_checkpoints(&self) -> bool {
        self.is_exact
    }

    fn check(&self, is_of_key: bool) -> Option<RowCheck> {
        let Layout { key, value, .. } = Layout::of(&self.table, None).ok()?;
        let checks: Vec<_> =
            key.into_iter().chain((!is_of_key).then_some(value)).filter_map(|format| format.check()).collect();
        Some(Arc::new(move |cells| checks.iter().find_map(|check| check(cells))))
    }

    fn write(self: Box<Self>, mut rows: BoxedStream<Row>, runtime: &Runtime, label: &Label) -> Result<()> {
        let Self { table, topic, .. } = &*self;
        let env = &runtime.env;
        let Layout { key, value, .. } = Layout::of(table, None)?;
        let is_exact = self.is_exact;
        let mut brokers = client::brokers(table, env);
        if is_exact {
            brokers = client::within_transaction(table, brokers)?;
        }
        let mut sink = KafkaSink::new(brokers, topic, value.message_writer(topic, env)?);
        let is_fixed =
            !self.is_upsert && table.choice("sink.partitioner", &["default", "fixed", "round-robin"])? == "fixed";
        // Changes without a key would lose their order among the partitions.
        if is_fixed || table.has_changes() && key.is_none() {
            sink = sink.partition_by_subtask();
        }
        if let Some(key) = key {
            sink = sink.key(key.message_writer(topic, env)?, Row::clone);
        }
        if table.choice("properties.allow.auto.create.topics", &["true", "false"])? == "true" {
            sink = sink.auto_create_topic();
        }
        if let Some(marks) = table.get("sink.marks-topic") {
            sink = sink.marks_topic(marks);
        }
        if let Some(aside) = table.get("sink.refused-topic") {
            sink = sink.divert_refused(aside);
        } else if table.skips_refused()? {
            sink = sink.skip_refused(env.counter(REFUSED_ROWS));
        }
        sink = self.headers.into_iter().fold(sink, |sink, at| sink.headers(move |row| headers(row.cells.get(at))));
        sink =
            self.table.get("sink.transactional-id-prefix").into_iter().fold(sink, KafkaSink::transactional_id_prefix);
        sink = if self.has_time { sink.exact_timestamps() } else { sink.without_timestamps() };
        if self.is_upsert {
            let key = self.table.stored.key.clone();
            rows = rows.flat_map(move |row| row.within_key(&key)).name("Split updates").boxed();
            sink = sink.tombstone_if(|row| row.change == Change::Delete);
        } else if table.has_changes() {
            let halves = |row: Row| {
                let (before, after) = row.sides();
                before.cloned().map(Row::delete).into_iter().chain(after.cloned().map(Row::insert))
            };
            rows = rows.flat_map(halves).name("Split updates").boxed();
        }
        if runtime.is_trial {
            sink.check_options(is_exact).map_err(refusal)?;
        }
        let sink = if is_exact { rows.sink_with_marks(sink) } else { rows.sink_to(sink.at_least_once()) };
        sink.uid(&label.uid).name(&label.name);
        Ok(())
    }
}
