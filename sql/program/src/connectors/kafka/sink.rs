//! Writes a table to a topic.

use tidemill::BoxedStream;
use tidemill_kafka::{Header, KafkaSink};
use tidemill_sql_planner::catalog::Accepted;
use tidemill_sql_planner::data::{Change, Row, Type, Value};
use tidemill_sql_planner::{Error, Result, refuse};

use super::client;
use super::layout::Layout;
use super::source::headers_type;
use crate::connectors::table::{Table, TableSink};
use crate::formats::Writer;
use crate::operators::{Label, Runtime};

struct TopicSink {
    table: Table,
    topic: String,
    is_upsert: bool,
    key: Option<Writer>,
    value: Writer,
    /// The column of the headers.
    headers: Option<usize>,
    has_time: bool,
    /// `None`: exactly once if the job can.
    is_exact: Option<bool>,
}

pub(in crate::connectors) fn sink(table: &Table) -> Result<Box<dyn TableSink>> {
    const GUARANTEE: &str = "sink.delivery-guarantee";
    let Layout { is_upsert, key, value } = Layout::of(table, None)?;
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
    let guarantee = table.choice(GUARANTEE, &["exactly-once", "at-least-once", "none"])?;
    let writer = |(format, columns)| Writer::new(format, &table.options, columns);
    let (key, value, is_exact) =
        (key.map(writer).transpose()?, writer(value)?, table.get(GUARANTEE).map(|_| guarantee == "exactly-once"));
    Ok(Box::new(TopicSink { table: table.clone(), topic, is_upsert, key, value, headers, has_time, is_exact }))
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
        if self.is_upsert { Accepted::Upserts } else { Accepted::Inserts }
    }

    fn needs_checkpoints(&self) -> bool {
        self.is_exact == Some(true)
    }

    fn write(self: Box<Self>, mut rows: BoxedStream<Row>, runtime: &Runtime, label: &Label) {
        let mut sink = KafkaSink::new(client::brokers(&self.table, &runtime.env), self.topic, self.value);
        sink = self.key.into_iter().fold(sink, |sink, key| sink.key(key, Row::clone));
        sink = self.headers.into_iter().fold(sink, |sink, at| sink.headers(move |row| headers(row.cells.get(at))));
        sink =
            self.table.get("sink.transactional-id-prefix").into_iter().fold(sink, KafkaSink::transactional_id_prefix);
        sink = if self.has_time { sink.exact_timestamps() } else { sink.without_timestamps() };
        if self.is_upsert {
            let key = self.table.stored.key.clone();
            rows = rows.flat_map(move |row| row.within_key(&key)).name("Split updates").boxed();
            sink = sink.tombstone_if(|row| row.change == Change::Delete);
        }
        let is_exact = self.is_exact.unwrap_or(runtime.is_batch || runtime.env.has_checkpoints());
        let sink = if is_exact { rows.sink_with_marks(sink) } else { rows.sink_to(sink.at_least_once()) };
        sink.uid(&label.uid).name(&label.name);
    }
}
