//! Debezium's messages as changes of typed rows.

#![expect(clippy::wildcard_enum_match_arm, reason = "a match names the kinds that Debezium spells in its own way")]

mod json;
mod omissions;
mod reader;
mod types;

use std::marker::PhantomData;

use tidemill::{Data, Decode, DecodeError};
use tidemill_types::{Change, FieldNames, RecordTypeInfo, Shape, Value, from_value};

pub use self::omissions::DebeziumOmissions;
pub use self::reader::{DebeziumEvent, DebeziumReader};
pub use self::types::DebeziumType;
use crate::Registry;

/// Reads the changes of one table. Columns are matched with the fields of `T` by their names.
#[derive(Clone)]
#[must_use]
pub struct Debezium<T> {
    reader: DebeziumReader,
    omissions: DebeziumOmissions,
    conversion: RecordTypeInfo,
    takes_upserts: bool,
    /// Whether the last change was a delete, which a tombstone may follow.
    has_deleted: bool,
    /// The last row's columns, which remember how they match the fields.
    names: FieldNames,
    records: PhantomData<T>,
}

impl<T: Data> Debezium<T> {
    /// Reads JSON, with or without its schema.
    pub fn json() -> Self {
        let mut format = Self::with(DebeziumReader::json());
        for field in Shape::of::<T>().fields().unwrap_or_default() {
            for name in &field.names {
                format = format.column(name, assumed_type(&field.shape));
            }
        }
        format
    }

    /// Reads Avro, with the schemas of a registry.
    pub fn avro(registry: &Registry) -> Self {
        Self::with(DebeziumReader::avro(registry))
    }

    fn with(reader: DebeziumReader) -> Self {
        let omissions = DebeziumOmissions::of::<T>();
        Self {
            reader: reader.watch(omissions.clone()),
            omissions,
            conversion: RecordTypeInfo::of::<T>(),
            takes_upserts: false,
            has_deleted: false,
            names: FieldNames::default(),
            records: PhantomData,
        }
    }

    /// Tells how messages without a schema spell a column. Times and decimals need this.
    pub fn column(self, name: &str, of: DebeziumType) -> Self {
        Self { reader: self.reader.column(name, of), ..self }
    }

    /// Reads an update without its old row as an `Insert` of an existing key. By default, it is a bad record.
    pub fn upserts(self) -> Self {
        Self { takes_upserts: true, ..self }
    }
}

fn assumed_type(shape: &Shape) -> DebeziumType {
    match shape.required() {
        Shape::Date => DebeziumType::Date,
        Shape::Time | Shape::DateTime { .. } => DebeziumType::UnknownTime,
        Shape::Decimal | Shape::Float | Shape::Double => DebeziumType::UnknownDecimal,
        Shape::Bytes => DebeziumType::Bytes,
        Shape::List(item) if **item == (Shape::Int { bits: 8, is_signed: false }) => DebeziumType::Bytes,
        Shape::List(item) => assumed_type(item),
        _ => DebeziumType::Plain,
    }
}

impl<T: Data> Decode<Change<T>> for Debezium<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<Change<T>>, DecodeError> {
        let Some(event) = self.reader.event(bytes)? else { return Ok(None) };
        self.has_deleted = matches!(event.change, Change::Delete(_));
        if event.is_upsert && !self.takes_upserts {
            let advice = "give the table REPLICA IDENTITY FULL, or use Debezium::upserts";
            return Err(DecodeError::Malformed(format!("an update lacks its old row; {advice}")));
        }
        if let (Change::Insert(row), true) = (&event.change, event.is_upsert) {
            self.omissions.note_update(row);
        }
        let record = |row: Value<'_>| {
            let given = || reader::members(&row).map(|(name, _)| name);
            if !given().eq(self.names.fields.iter().map(|names| &names[0])) {
                self.names = FieldNames::new(String::new(), given().map(|name| vec![name.to_owned()]).collect());
            }
            match row {
                Value::Map(entries) => from_value(
                    Value::Row(&self.names, entries.into_iter().map(|(_, value)| value).collect()),
                    &self.conversion,
                ),
                row => from_value(row, &self.conversion),
            }
        };
        event.change.try_map(record).map(Some).map_err(|error| DecodeError::Malformed(error.to_string()))
    }

    fn decode_tombstone(&mut self, _key: &[u8]) -> Result<Option<Change<T>>, DecodeError> {
        if !std::mem::take(&mut self.has_deleted) {
            DebeziumReader::warn_of_lone_tombstone();
        }
        Ok(None)
    }

    fn is_in_copy(&self) -> bool {
        self.reader.is_in_copy()
    }
}
