//! Opens Debezium's envelope, in JSON or in Avro.

use std::io::Write;
use std::sync::Once;

use serde_json::value::RawValue;
use tidemill::DecodeError;
use tidemill_types::{Change, DecimalText, Value};

use super::DebeziumOmissions;
use super::json::{self, ConnectEnvelope, CopyMark, Envelope};
use super::types::{ColumnTypes, DebeziumType, apply_schema};
use crate::registry::{SchemaType, unframe};
use crate::{AvroReader, Registry};

/// What Debezium sends for a large value that PostgreSQL's log leaves out, because an update has not changed it.
pub(super) const PLACEHOLDER: &str = "__debezium_unavailable_value";
/// Its forms in Base64, in `hstore`, and in an array of UUIDs.
pub(super) const FURTHER_PLACEHOLDERS: [&str; 3] = [
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#,
    "b68a35a7-17ad-35b3-af2a-ae46edb4545a",
];

/// A change with its origin. Each row is a [`Value::Map`] or a [`Value::Row`].
#[derive(Debug)]
pub struct DebeziumEvent<'a> {
    /// The change. A `Delete` may have only its key.
    pub change: Change<Value<'a>>,
    /// Whether the change is an update without its old row, and therefore an `Insert`.
    pub is_upsert: bool,
    /// The database, the table and the time of the change, if [`DebeziumReader::with_source`] asks for them.
    pub source: Value<'a>,
    /// When Debezium read the change, in milliseconds.
    pub read_at: Value<'a>,
}

impl DebeziumEvent<'_> {
    /// The text of the [`Value::Unreadable`] that stands for a value which the message lacks.
    pub const UNCHANGED: &'static str =
        "the placeholder for an unchanged large value, for lack of REPLICA IDENTITY FULL,";
}

/// Reads changes whose columns a program learns only at run time.
#[derive(Clone, Default)]
#[must_use]
pub struct DebeziumReader {
    /// `None` for JSON.
    avro: Option<(Registry, AvroReader<()>)>,
    reads_source: bool,
    is_in_copy: bool,
    /// The types in messages without a schema.
    assumed: ColumnTypes,
    /// The last schema's text or id, and its types.
    last: (Vec<u8>, ColumnTypes),
    omissions: DebeziumOmissions,
}

fn malformed(reason: impl std::fmt::Display) -> DecodeError {
    DecodeError::Malformed(format!("cannot read Debezium's message: {reason}"))
}

impl DebeziumReader {
    /// Reads JSON, with or without its schema.
    pub fn json() -> Self {
        Self::default()
    }

    /// Reads Avro, with the schemas of a registry.
    pub fn avro(registry: &Registry) -> Self {
        Self { avro: Some((registry.clone(), registry.avro_reader())), ..Self::default() }
    }

    /// Tells how messages without a schema spell a column.
    pub fn column(mut self, name: &str, of: DebeziumType) -> Self {
        self.assumed.columns.insert(name.to_owned(), of);
        self
    }

    /// Tells how messages without a schema spell a part of a column. The path has the names of the column and of its
    /// fields. `None` stands for each value of a map, and an array needs no step.
    pub fn column_part(mut self, path: &[Option<&str>], of: DebeziumType) -> Self {
        self.assumed.parts.push((path.iter().map(|step| step.map(str::to_owned)).collect(), of));
        self
    }

    /// Also reads [`DebeziumEvent::source`].
    pub fn with_source(self) -> Self {
        Self { reads_source: true, ..self }
    }

    /// Tells `omissions` which columns are arrays, and lets it examine the flattened rows of Kafka Connect's JSON.
    pub fn watch(self, omissions: DebeziumOmissions) -> Self {
        Self { omissions, ..self }
    }

    /// Returns whether the last change was a row of Debezium's snapshot, other than the last row of its table.
    pub fn is_in_copy(&self) -> bool {
        self.is_in_copy
    }

    /// Returns whether a text is JSON in the envelope of Kafka Connect, which has only `schema` and `payload`.
    #[must_use]
    pub fn is_connect_json(bytes: &[u8]) -> bool {
        ConnectEnvelope::of(bytes).is_some()
    }

    /// Returns whether a message's value spells a tombstone: as nothing, as `null`, or as an envelope of `null`.
    #[must_use]
    pub fn is_tombstone(bytes: &[u8]) -> bool {
        matches!(bytes.trim_ascii(), b"" | b"null")
            || ConnectEnvelope::of(bytes).is_some_and(|envelope| envelope.payload.get() == "null")
    }

    /// Replaces each placeholder among a row's values by [`DebeziumEvent::UNCHANGED`].
    #[inline]
    pub fn mark_placeholders(row: &mut Value<'_>) {
        let mark = |value: &mut Value<'_>| {
            if is_placeholder(value) {
                *value = Value::Unreadable(DebeziumEvent::UNCHANGED.to_owned());
            }
        };
        match row {
            Value::Row(_, values) => {
                for value in values {
                    mark(value);
                }
            }
            Value::Map(entries) => {
                for (_, value) in entries {
                    mark(value);
                }
            }
            _ => {}
        }
    }

    /// Decodes a row that is no change, such as a message's key or a flattened row. A reader of Avro takes JSON too.
    ///
    /// # Errors
    /// The message is malformed, or the registry fails.
    pub fn row<'a>(&'a mut self, bytes: &'a [u8]) -> Result<Value<'a>, DecodeError> {
        if let Some((registry, reader)) = self.avro.as_mut().filter(|_| bytes.starts_with(&[0])) {
            let (id, _) = unframe(bytes)?;
            if self.last.0 != id.to_be_bytes() {
                let schema = registry.schema(id, SchemaType::Avro)?.text.parse().map_err(malformed)?;
                self.last = (id.to_be_bytes().into(), ColumnTypes::of_row(&schema));
            }
            let mut row = reader.value(bytes)?;
            interpret(&mut row, &self.last.1);
            return Ok(row);
        }
        let Some(ConnectEnvelope { schema, payload }) = ConnectEnvelope::of(bytes) else {
            let mut row = json::value(serde_json::from_slice(bytes).map_err(malformed)?, 0).map_err(malformed)?;
            interpret(&mut row, &self.assumed);
            return Ok(row);
        };
        let mut row = json::value(payload, 0).map_err(malformed)?;
        let schema = schema.get();
        if !matches!(row, Value::Map(_)) {
            apply_schema(&schema.parse().map_err(malformed)?, &mut row);
            return Ok(row);
        }
        if self.last.0 != schema.as_bytes() {
            self.last = (schema.into(), ColumnTypes::of_row(&schema.parse().map_err(malformed)?));
            self.last.1.tell_arrays(&self.omissions);
        }
        interpret(&mut row, if self.last.1.columns.is_empty() { &self.assumed } else { &self.last.1 });
        self.omissions.note_flattened(&row, self.last.1.is_debezium_value);
        Ok(row)
    }

    /// Warns once in a process of a tombstone that is skipped, although no delete has come before it.
    pub fn warn_of_lone_tombstone() {
        static WARNED: Once = Once::new();
        let remedy = tidemill::remedy(
            "turn compaction off, or read the messages' keys with keyed_messages",
            "declare a PRIMARY KEY, or turn compaction off",
        );
        let warning = "a tombstone without its delete is skipped, so its row stays if the job has read it";
        // A closed log must not fail the job.
        WARNED.call_once(|| drop(writeln!(std::io::stderr(), "warning: {warning}; {remedy}")));
    }

    /// Decodes a message. Returns `None` for a tombstone, and for a logical message, which changes no row.
    ///
    /// # Errors
    /// The message is no change, or the registry fails.
    pub fn event<'a>(&'a mut self, bytes: &'a [u8]) -> Result<Option<DebeziumEvent<'a>>, DecodeError> {
        if bytes.trim_ascii().is_empty() {
            return Ok(None);
        }
        if let Some((registry, reader)) = &mut self.avro {
            let (id, _) = unframe(bytes)?;
            if self.last.0 != id.to_be_bytes() {
                self.last = (id.to_be_bytes().into(), registered_types(registry, id)?);
                self.last.1.tell_arrays(&self.omissions);
            }
            let mut envelope = reader.value(bytes)?;
            let take = |wanted: &str| {
                let member = members_mut(&mut envelope).find(|(name, _)| *name == wanted);
                member.map_or(Value::Null, |(_, value)| std::mem::replace(value, Value::Null))
            };
            let parts = ["op", "before", "after", "source", "ts_ms"].map(take);
            let [op, _, _, source, _] = &parts;
            let mark = || members(source).find(|(name, _)| *name == "snapshot").map(|(_, mark)| text(mark));
            self.is_in_copy = text(op) == "r" && !ends_copy(mark());
            return event(parts, &self.last.1, &self.omissions);
        }
        // serde would take an array's elements for the envelope's members.
        if bytes.trim_ascii_start().starts_with(b"[") {
            return Err(malformed("the text is an array; give each change its own line or message"));
        }
        let mut envelope: Option<Envelope<'a>> = serde_json::from_slice(bytes).map_err(malformed)?;
        let mut types = &self.assumed;
        if let Some(Envelope { schema, payload: Some(payload), .. }) = envelope {
            if let Some(schema) = schema.map(RawValue::get) {
                if self.last.0 != schema.as_bytes() {
                    self.last = (schema.into(), ColumnTypes::of_envelope(&schema.parse().map_err(malformed)?));
                    self.last.1.tell_arrays(&self.omissions);
                }
                if !self.last.1.columns.is_empty() {
                    types = &self.last.1;
                }
            }
            envelope = serde_json::from_str(payload.get()).map_err(malformed)?;
        }
        let Some(Envelope { op, before, after, source, ts_ms, .. }) = envelope else { return Ok(None) };
        let mark = || Some(serde_json::from_str::<CopyMark<'_>>(source?.get()).ok()?.snapshot);
        self.is_in_copy = op.is_some_and(|op| op.get() == r#""r""#) && !ends_copy(mark());
        let value =
            |json: Option<&'a RawValue>| json.map_or(Ok(Value::Null), |json| json::value(json, 0).map_err(malformed));
        event(
            [value(op)?, value(before)?, value(after)?, value(source.filter(|_| self.reads_source))?, value(ts_ms)?],
            types,
            &self.omissions,
        )
    }
}

fn ends_copy(mark: Option<&str>) -> bool {
    matches!(mark, Some("last" | "last_in_data_collection"))
}

/// Gives a row's values their meaning. A placeholder is sought first, because a type would make values of it.
fn interpret(row: &mut Value<'_>, types: &ColumnTypes) {
    DebeziumReader::mark_placeholders(row);
    types.apply(row);
}

fn registered_types(registry: &Registry, id: u32) -> Result<ColumnTypes, DecodeError> {
    let schema = registry.schema(id, SchemaType::Avro)?;
    let mut types = ColumnTypes::of_envelope(&schema.text.parse().map_err(malformed)?);
    // Some registries keep the row's schema apart.
    for reference in &schema.references {
        let reference: serde_json::Value = reference.parse().map_err(malformed)?;
        if reference["name"] == "Value" {
            types.add_row(&reference);
        }
    }
    Ok(types)
}

fn event<'a>(
    [op, mut before, mut after, source, read_at]: [Value<'a>; 5],
    types: &ColumnTypes,
    omissions: &DebeziumOmissions,
) -> Result<Option<DebeziumEvent<'a>>, DecodeError> {
    let Value::Text(op) = op else {
        return Err(malformed("\"op\" is missing; read flattened rows as plain JSON or Avro"));
    };
    interpret(&mut before, types);
    interpret(&mut after, types);
    omissions.note_values(&after);
    for (name, value) in members_mut(&mut after) {
        if matches!(value, Value::Unreadable(what) if what == DebeziumEvent::UNCHANGED)
            && let Some((_, old)) = members(&before).find(|(own, old)| *own == name && is_filled(old))
        {
            *value = old.clone();
        }
    }
    let is_upsert = op == "u" && before == Value::Null;
    let change = match (&*op, before, after) {
        ("m", ..) => return Ok(None),
        ("t", ..) => Change::Truncate,
        ("c" | "r" | "u", _, Value::Null) | ("d", Value::Null, _) => {
            return Err(malformed(format!("the operation {op:?} lacks its row")));
        }
        ("c" | "r", _, after) | ("u", Value::Null, after) => Change::Insert(after),
        ("u", before, after) => Change::Update { before, after },
        ("d", before, _) => Change::Delete(before),
        _ => return Err(malformed(format!("the operation {op:.20} is unknown"))),
    };
    Ok(Some(DebeziumEvent { change, is_upsert, source, read_at }))
}

/// An old row that has only its key has null or empty values elsewhere.
fn is_filled(value: &Value<'_>) -> bool {
    match value {
        Value::Text(text) => !text.is_empty(),
        Value::Bytes(bytes) => !bytes.is_empty(),
        Value::List(items) => !items.is_empty(),
        value => *value != Value::Null,
    }
}

pub(super) fn is_placeholder(value: &Value<'_>) -> bool {
    match value {
        Value::Text(text) => text == PLACEHOLDER || FURTHER_PLACEHOLDERS.contains(&&**text),
        Value::Bytes(bytes) => **bytes == *PLACEHOLDER.as_bytes(),
        // Avro's own types have been applied already.
        Value::Decimal(text) if text.len() > 2 * PLACEHOLDER.len() => {
            DecimalText::text_of_bytes(PLACEHOLDER.as_bytes(), 0) == Some(text.replace('.', ""))
        }
        Value::Map(entries) if entries.len() == 1 => is_placeholder(&entries[0].0),
        Value::Row(_, values) if values.len() != 2 => false,
        Value::Map(_) | Value::Row(..) => {
            let mut parts = members(value);
            matches!([parts.next(), parts.next()], [Some(("scale", _)), Some(("value", digits))] if is_placeholder(digits))
        }
        Value::List(items) if items.len() == PLACEHOLDER.len() => {
            items.iter().zip(PLACEHOLDER.bytes()).all(|(item, byte)| match item {
                Value::Int(count) | Value::Timestamp { count, .. } => *count == i128::from(byte),
                Value::Date(count) | Value::Time(count, _) => *count == i64::from(byte),
                _ => false,
            })
        }
        Value::List(items) => matches!(&items[..], [only] if is_placeholder(only)),
        _ => false,
    }
}

fn text<'v>(key: &'v Value<'_>) -> &'v str {
    if let Value::Text(name) = key { name } else { "" }
}

/// Returns the named parts of an object or a record. Other values have none.
pub(super) fn members<'v, 'a>(row: &'v Value<'a>) -> Box<dyn Iterator<Item = (&'v str, &'v Value<'a>)> + 'v> {
    match row {
        Value::Map(entries) => Box::new(entries.iter().map(|(key, value)| (text(key), value))),
        Value::Row(names, values) => Box::new(values.iter().enumerate().map(|(at, value)| (names.name(at), value))),
        _ => Box::new(std::iter::empty()),
    }
}

pub(super) fn members_mut<'v, 'a>(
    row: &'v mut Value<'a>,
) -> Box<dyn Iterator<Item = (&'v str, &'v mut Value<'a>)> + 'v> {
    match row {
        Value::Map(entries) => Box::new(entries.iter_mut().map(|(key, value)| (text(key), value))),
        Value::Row(names, values) => Box::new(values.iter_mut().enumerate().map(|(at, value)| (names.name(at), value))),
        _ => Box::new(std::iter::empty()),
    }
}
