//! Reads the rows that Kafka Connect wraps in `schema` and `payload`. The schema gives scales and units.

use tidemill::BadLine;
use tidemill_formats::DebeziumReader;
use tidemill_sql_planner::data::{Row, Type};
use tidemill_types::Value as Typed;

use super::TypedRows;
use super::scalar::IgnoredValues;
use super::typed::member;

pub(super) const PAYLOAD: &str = "payload";
const NULL_PAYLOAD: &str =
    "the payload of Kafka Connect's envelope is null, which marks a delete; only 'upsert-kafka' applies deletes";

#[derive(Clone)]
pub(super) struct ConnectJson {
    reader: DebeziumReader,
    pub(super) rows: TypedRows,
    /// Whether the table has a column `payload`.
    declares_payload: bool,
    /// Whether that column is a `ROW`, and the table does not read the schema by itself.
    types_payload: bool,
}

impl ConnectJson {
    /// Returns `None` if the table takes the envelope's members as they are.
    pub(super) fn new(rows: TypedRows) -> Option<Box<Self>> {
        let column = |name: &str| rows.columns.iter().find(|column| column.field.name.eq_ignore_ascii_case(name));
        let declares_payload = column(PAYLOAD).is_some();
        let declares_schema = column("schema").is_some();
        let types_payload = !declares_schema && column(PAYLOAD).is_some_and(|it| matches!(it.field.ty, Type::Row(_)));
        let has_others = rows.columns.len() > usize::from(declares_payload) + usize::from(declares_schema);
        let reader = DebeziumReader::json().watch(rows.omissions().clone());
        let json = Self { reader, rows, declares_payload, types_payload };
        (has_others || types_payload).then(|| json.into())
    }

    /// Returns whether a text should be tried as an envelope first.
    #[inline]
    pub(super) fn is_likely(&self, bytes: &[u8]) -> bool {
        bytes.starts_with(br#"{"schema":"#) || self.types_payload && self.rows.columns.len() == 1
    }

    /// Returns `None` if the text has no such envelope, or if a column takes the envelope's `payload` as it is.
    #[inline(never)]
    pub(super) fn read(&mut self, bytes: &[u8], ignored: Option<IgnoredValues<'_>>) -> Option<Result<Row, BadLine>> {
        if !DebeziumReader::is_connect_json(bytes) {
            return None;
        }
        let is_whole = |payload: &Typed<'_>| self.rows.columns.len() == 1 || member(payload, PAYLOAD, 0).is_none();
        let row = match self.reader.row(bytes) {
            Ok(payload) if self.declares_payload && is_whole(&payload) => {
                Ok(self.types_payload.then(|| Typed::Map(vec![(Typed::Text(PAYLOAD.into()), payload)]))?)
            }
            Ok(Typed::Null) => Err(NULL_PAYLOAD.to_owned()),
            row => row.map_err(|error| error.to_string()),
        };
        let cells = row.and_then(|row| self.rows.by_name_ignoring(&row, ignored).map_err(|error| error.to_string()));
        Some(cells.map(Row::insert).map_err(|reason| BadLine { field: None, reason }))
    }
}
