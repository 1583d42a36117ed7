//! Reads and writes changes in Debezium's envelope.

use tidemill::{Decode, DecodeError, Encode, UserError, permanent};
use tidemill_formats::{Change, DebeziumEvent, DebeziumReader, DebeziumType, TimeUnit};
use tidemill_sql_planner::catalog::StoredTable;
use tidemill_sql_planner::data::{Cells, Row, Type, Value};
use tidemill_sql_planner::{Bump, Error, Result, refuse};
use tidemill_types::Value as Typed;

use super::typed::member;
use super::{FormatColumn, TypedRows, Writer};

/// Stands for a large value that an update has left alone, until the key's stored row supplies it.
pub(crate) const UNCHANGED: &[u8] = b"__debezium_unavailable_value";
/// Stands for a column that a message lacks, until the stored row tells whether it had a value.
pub(crate) const MISSING: &[u8] = b"__tidemill_missing_column";
/// Each key of metadata, with its field of `source`. The first is a field of the envelope.
const METADATA: [(&str, &str); 5] = [
    ("ingestion-timestamp", ""),
    ("source.timestamp", "ts_ms"),
    ("source.database", "db"),
    ("source.schema", "schema"),
    ("source.table", "table"),
];

pub(crate) fn vanished(column: &str) -> String {
    format!("the column {column} was renamed or dropped; 'scan.missing-columns' = '{column}' reads it as NULL")
}

/// Tells the reader what messages without a schema mean, by the options `time-unit` and `decimal-handling-mode`.
pub(crate) fn assumed_types(
    mut reader: DebeziumReader,
    columns: &[FormatColumn],
    times: &str,
    decimals: &str,
) -> DebeziumReader {
    let unit = |digits: u8| match (times, digits) {
        ("milliseconds", _) | ("by-precision", ..=3) => Some(TimeUnit::Milliseconds),
        ("microseconds" | "by-precision", _) => Some(TimeUnit::Microseconds),
        ("nanoseconds", _) => Some(TimeUnit::Nanoseconds),
        _ => None,
    };
    let mut open: Vec<_> = columns.iter().map(|it| (vec![Some(it.field.name.as_str())], &it.field.ty)).collect();
    while let Some((path, ty)) = open.pop() {
        let longer = |step| [&path[..], &[step]].concat();
        let of = match ty {
            Type::Array(element) => {
                open.push((path, element));
                continue;
            }
            Type::Map(_, value) => {
                open.push((longer(None), value));
                DebeziumType::Plain
            }
            Type::Row(fields) => {
                open.extend(fields.iter().map(|field| (longer(Some(field.name.as_str())), &field.ty)));
                DebeziumType::Plain
            }
            Type::Bytes => DebeziumType::Bytes,
            Type::Time(digits) => unit(*digits).map_or(DebeziumType::UnknownTime, DebeziumType::Time),
            Type::Timestamp(digits) | Type::TimestampLtz(digits) => {
                unit(*digits).map_or(DebeziumType::UnknownTime, DebeziumType::Timestamp)
            }
            Type::Decimal(_, scale) if decimals == "precise" => DebeziumType::Decimal((*scale).into()),
            Type::Decimal(..) | Type::Float | Type::Double if decimals != "string" => DebeziumType::UnknownDecimal,
            _ => DebeziumType::Plain,
        };
        reader = match path[..] {
            [Some(name)] => reader.column(name, of),
            _ if of == DebeziumType::Plain => reader,
            _ => reader.column_part(&path, of),
        };
    }
    reader
}

/// With a key, the rows are upserts and deletes by that key. Without one, each change must have its whole old row.
#[derive(Clone)]
pub(crate) struct ChangeReader {
    reader: DebeziumReader,
    /// It remembers the schema of keys, and `reader` that of values.
    key_reader: DebeziumReader,
    layout: ChangeLayout,
    /// The delete of a key whose new row is bad. Its stored row is out of date, and must not fill a later one.
    outdated: Option<Row>,
    /// The columns that must not vanish, each with whether this partition or file has had it.
    watched: Vec<(FormatColumn, bool)>,
}

#[derive(Clone)]
struct ChangeLayout {
    rows: TypedRows,
    /// Reads only the key.
    keys: TypedRows,
    key: Vec<usize>,
    /// Each column of the format's metadata, with its type and its field.
    metadata: Vec<(usize, Type, &'static str)>,
}

impl ChangeReader {
    pub(crate) fn new(
        reader: DebeziumReader,
        mut rows: TypedRows,
        table: &StoredTable,
        optional: &[String],
    ) -> Result<Self> {
        let key = table.key.clone();
        let mut metadata = Vec::new();
        for (position, column) in table.columns.iter().enumerate() {
            let Some(name) = &column.metadata else { continue };
            if key.is_empty() {
                refuse!("cannot retract the metadata '{name}', which old rows lack; declare a PRIMARY KEY");
            }
            let Some(own) = name.strip_prefix("value.") else { continue };
            let Some((_, field)) = METADATA.iter().find(|(known, _)| *known == own) else {
                let known = METADATA.map(|(name, _)| name).join(", value.");
                return Err(Error::unsupported(format!("the metadata '{name}'"), &format!("there are value.{known}")));
            };
            metadata.push((position, column.field.ty.clone(), *field));
        }
        let keys = rows.only(&key);
        if rows.columns.iter().filter(|column| key.contains(&column.position)).count() < key.len() {
            refuse!("cannot find the PRIMARY KEY in the message's value; remove 'value.fields-include'");
        }
        rows.marks_unchanged = !key.is_empty();
        let reader = if metadata.is_empty() { reader } else { reader.with_source() };
        let watched = rows
            .columns
            .iter()
            .filter(|column| !optional.contains(&column.field.name))
            .map(|column| (column.clone(), false))
            .collect();
        Ok(Self {
            key_reader: reader.clone(),
            reader: reader.watch(rows.omissions().clone()),
            watched,
            layout: ChangeLayout { rows, keys, key, metadata },
            outdated: None,
        })
    }

    /// Reads a message's key as Debezium writes it, into a row that is NULL elsewhere.
    pub(crate) fn key(&mut self, bytes: &[u8]) -> Result<Cells, DecodeError> {
        let key = self.key_reader.row(bytes)?;
        // Without a schema, the text of a plain value could mean anything.
        if !matches!(key, Typed::Row(..) | Typed::Map(_)) && !DebeziumReader::is_connect_json(bytes) {
            return Err(DecodeError::Malformed(format!("{} is no record", key.describe())));
        }
        self.layout.keys.by_name(&key).map_err(|error| DecodeError::Malformed(error.to_string()))
    }
}

impl ChangeLayout {
    fn row(&self, event: &DebeziumEvent<'_>) -> Result<Row, UserError> {
        let old = |row| {
            self.rows
                .by_name(row)
                .or_else(|error| if self.key.is_empty() { Err(error) } else { self.keys.by_name(row) })
        };
        // The stored row replaces the old side, which only tells an update from an insert.
        let upsert = |row: &Typed<'_>| {
            self.rows.omissions().note_update(row);
            self.new_row(row, event).map(|cells| Row::update(cells.clone(), cells))
        };
        let row = match &event.change {
            Change::Insert(_) if event.is_upsert && self.key.is_empty() => {
                return Err("an update lacks its old row; declare a PRIMARY KEY, or use REPLICA IDENTITY FULL".into());
            }
            Change::Insert(row) if event.is_upsert => upsert(row)?,
            Change::Insert(row) => Row::insert(self.new_row(row, event)?),
            Change::Update { before, after } => match old(before)? {
                before if self.has_key(&before) => Row::update(before, self.new_row(after, event)?),
                _ => upsert(after)?,
            },
            Change::Delete(row) => Row::delete(old(row)?),
            Change::Truncate => return Err("cannot retract the rows of a TRUNCATE; results keep them".into()),
        };
        if self.has_key(&row.cells) { Ok(row) } else { Err("the change lacks a column of the PRIMARY KEY".into()) }
    }

    fn has_key(&self, cells: &Cells) -> bool {
        self.key.iter().all(|at| !matches!(cells.get(*at), Value::Null | Value::Bytes(MISSING | UNCHANGED)))
    }

    /// Returns the delete of the row that a change replaces. `None` without a key.
    fn replaced(&self, change: &Change<Typed<'_>>) -> Option<Row> {
        let key =
            |row| self.keys.by_name(row).ok().filter(|key| !self.key.is_empty() && self.has_key(key)).map(Row::delete);
        match change {
            Change::Insert(row) => key(row),
            Change::Update { before, after } => key(before).or_else(|| key(after)),
            _ => None,
        }
    }

    fn new_row(&self, row: &Typed<'_>, event: &DebeziumEvent<'_>) -> Result<Cells, UserError> {
        let cells = self.rows.by_name(row)?;
        if self.metadata.is_empty() {
            return Ok(cells);
        }
        let arena = Bump::new();
        let mut values: Vec<_> = cells.values().collect();
        for (position, ty, field) in &self.metadata {
            let given = if field.is_empty() { Some(&event.read_at) } else { member(&event.source, field, 0) };
            values[*position] = self.rows.value(given.unwrap_or(&Typed::Null), ty, &arena)?;
        }
        Ok(Cells::from_values(&values))
    }
}

impl Decode<Row> for ChangeReader {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<Row>, DecodeError> {
        let Some(event) = self.reader.event(bytes)? else { return Ok(None) };
        let row =
            self.layout.row(&event).map(Some).inspect_err(|_| self.outdated = self.layout.replaced(&event.change));
        if let Ok(Some(row)) = &row
            && let (_, Some(cells)) = row.sides()
        {
            for (column, was_seen) in &mut self.watched {
                match cells.get(column.position) {
                    Value::Bytes(MISSING) if *was_seen => {
                        return Err(DecodeError::Failed(permanent(vanished(&column.field.name))));
                    }
                    Value::Bytes(MISSING) => {}
                    _ => *was_seen = true,
                }
            }
        }
        row.map_err(|error| DecodeError::Malformed(format!("{error}{}", self.layout.rows.advice)))
    }

    fn next_record(&mut self) -> Option<Row> {
        self.outdated.take()
    }

    fn is_in_copy(&self) -> bool {
        self.reader.is_in_copy()
    }
}

/// Writes inserts and deletes as JSON.
#[derive(Debug, Clone)]
pub(crate) struct ChangeWriter(pub(crate) Writer);

impl Encode<Row> for ChangeWriter {
    fn encode(&mut self, row: &Row, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        let [start, end] = match row.sides().1 {
            Some(_) => [r#"{"before":null,"after":"#, r#","op":"c"}"#],
            None => [r#"{"before":"#, r#","after":null,"op":"d"}"#],
        };
        bytes.extend(start.as_bytes());
        self.0.encode(row, bytes)?;
        bytes.extend(end.as_bytes());
        Ok(())
    }
}
