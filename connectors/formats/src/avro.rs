//! Avro messages. Fields are matched by their serde names.

use std::collections::btree_map::{BTreeMap, Entry};
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use tidemill::{Data, Decode, DecodeError, Encode, UserError, permanent};
use tidemill_types::{RecordTypeInfo, Schema, TimeUnit, Type, Value, from_value, read_long};

use crate::DebeziumOmissions;
use crate::registry::{Registry, SchemaType, SubjectWriter, unframe};

/// Bare Avro messages, all of one schema.
#[derive(Debug, Clone)]
pub struct Avro<T> {
    schema: Arc<Schema>,
    reader_schema: Option<Arc<Schema>>,
    integer_times: Option<TimeUnit>,
    /// Whether a schema of plain bytes leaves out their length, as in Confluent's messages.
    has_raw_bytes: bool,
    conversion: OnceLock<RecordTypeInfo>,
    /// Empty until a program names its columns, or decodes a record.
    omissions: OnceLock<DebeziumOmissions>,
    records: PhantomData<T>,
}

/// Parses a schema of the program's own, which must follow the specification in full.
fn parse_strictly(schema: &str, references: &[String]) -> Result<Arc<Schema>, UserError> {
    let invalid = |error: &dyn std::fmt::Display| permanent(format!("cannot parse the Avro schema: {error}"));
    apache_avro::Schema::parse_str_with_list(schema, references).map_err(|error| invalid(&error))?;
    Schema::avro(schema, references).map(Arc::new).map_err(|error| invalid(&error))
}

impl<T> Avro<T> {
    /// Takes the writer's schema in JSON.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn new(schema: &str) -> Result<Self, UserError> {
        let schema =
            Schema::avro(schema, &[]).map_err(|error| permanent(format!("cannot parse the Avro schema: {error}")))?;
        Ok(Self::with(Arc::new(schema)))
    }

    fn with(schema: Arc<Schema>) -> Self {
        Self {
            schema,
            reader_schema: None,
            integer_times: None,
            has_raw_bytes: false,
            conversion: OnceLock::new(),
            omissions: OnceLock::new(),
            records: PhantomData,
        }
    }

    /// Sets the unit of integer fields that meet a time, and lets reading round down. The default is exact milliseconds.
    #[must_use]
    pub fn integer_times(self, unit: TimeUnit) -> Self {
        Self { integer_times: Some(unit), ..self }
    }

    /// Lets `omissions` examine each message of [`Avro::value`], which may be a flattened row of Debezium.
    #[must_use]
    pub fn watch(self, omissions: DebeziumOmissions) -> Self {
        Self { omissions: omissions.with_arrays_of(&self.schema).into(), ..self }
    }

    fn is_raw(&self) -> bool {
        self.has_raw_bytes && self.schema.types[self.schema.root] == Type::Bytes
    }
}

fn malformed(reason: &dyn std::fmt::Display) -> DecodeError {
    DecodeError::Malformed(format!("cannot read Avro: {reason}"))
}

impl<T> Avro<T> {
    /// Decodes a message, for a program that learns its fields only at run time.
    ///
    /// # Errors
    /// The message does not follow the schema.
    pub fn value<'a>(&'a self, mut bytes: &'a [u8]) -> Result<Value<'a>, DecodeError> {
        let value = if self.is_raw() {
            Ok(Value::Bytes(std::mem::take(&mut bytes).into()))
        } else {
            self.schema.decode(&mut bytes)
        };
        let mut value = value.map_err(|error| malformed(&error))?;
        if !bytes.is_empty() {
            return Err(malformed(&format_args!("{} bytes follow the value", bytes.len())));
        }
        if let Some(omissions) = self.omissions.get() {
            omissions.note_record(&value);
        }
        if let Some(schema) = &self.reader_schema {
            value = schema.resolve(value).map_err(|error| malformed(&error))?;
        }
        Ok(value)
    }
}

impl<T: Data> Decode<T> for Avro<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        let conversion = self.conversion.get_or_init(|| RecordTypeInfo::of::<T>().counting(self.integer_times));
        self.omissions.get_or_init(|| DebeziumOmissions::of::<T>().with_arrays_of(&self.schema));
        from_value(self.value(bytes)?, conversion).map(Some).map_err(|error| malformed(&error))
    }
}

impl<T: Data> Encode<T> for Avro<T> {
    fn encode(&mut self, record: &T, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        let (start, conversion) =
            (bytes.len(), self.conversion.get_or_init(|| RecordTypeInfo::of::<T>().counting(self.integer_times)));
        let written =
            conversion.to_value(record).and_then(|value| self.schema.encode(&value, self.integer_times, bytes));
        written
            .map_err(|error| permanent(format!("cannot write Avro: {error}; make the record's type fit the schema")))?;
        if self.is_raw() {
            let length: usize = read_long(&mut &bytes[start..])?;
            bytes.drain(start..bytes.len() - length);
        }
        Ok(())
    }
}

/// Reads Avro messages, each with the schema that its id names.
#[derive(Clone)]
pub struct AvroReader<T> {
    registry: Registry,
    reader_schema: Option<Arc<Schema>>,
    integer_times: Option<TimeUnit>,
    /// `None`: the record's type names the columns.
    omissions: Option<DebeziumOmissions>,
    formats: BTreeMap<u32, Avro<T>>,
}

impl<T> AvroReader<T> {
    /// Gives each message the fields, aliases, defaults and symbols of this schema.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn reader_schema(self, schema: &str) -> Result<Self, UserError> {
        Ok(Self { reader_schema: Some(parse_strictly(schema, &[])?), ..self })
    }

    /// Does what [`Avro::integer_times`] does.
    #[must_use]
    pub fn integer_times(self, unit: TimeUnit) -> Self {
        Self { integer_times: Some(unit), ..self }
    }

    /// Does what [`Avro::watch`] does.
    #[must_use]
    pub fn watch(self, omissions: DebeziumOmissions) -> Self {
        Self { omissions: Some(omissions), ..self }
    }

    /// Does what [`Avro::value`] does.
    ///
    /// # Errors
    /// The registry fails, or the message does not follow its schema.
    pub fn value<'a>(&'a mut self, bytes: &'a [u8]) -> Result<Value<'a>, DecodeError> {
        let (id, bytes) = unframe(bytes)?;
        self.format(id)?.value(bytes)
    }

    fn format(&mut self, id: u32) -> Result<&mut Avro<T>, DecodeError> {
        Ok(match self.formats.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let found = self.registry.schema(id, SchemaType::Avro)?;
                let schema = Schema::avro(&found.text, &found.references)
                    .map_err(|error| DecodeError::Failed(permanent(format!("cannot parse schema {id}: {error}"))))?;
                let (reader_schema, integer_times) = (self.reader_schema.clone(), self.integer_times);
                let format = Avro { reader_schema, integer_times, has_raw_bytes: true, ..Avro::with(Arc::new(schema)) };
                new.insert(self.omissions.iter().cloned().fold(format, Avro::watch))
            }
        })
    }
}

impl<T: Data> Decode<T> for AvroReader<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        let (id, bytes) = unframe(bytes)?;
        self.format(id)?.decode(bytes)
    }
}

impl<T> SubjectWriter<Avro<T>> {
    /// Does what [`Avro::integer_times`] does.
    #[must_use]
    pub fn integer_times(mut self, unit: TimeUnit) -> Self {
        self.format.integer_times = Some(unit);
        self
    }
}

impl Registry {
    /// Creates a format that reads Avro messages of any schema in this registry.
    pub fn avro_reader<T>(&self) -> AvroReader<T> {
        AvroReader {
            registry: self.clone(),
            reader_schema: None,
            integer_times: None,
            omissions: None,
            formats: BTreeMap::new(),
        }
    }

    /// Puts a schema's id before the Avro that a format of the program's own writes.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn avro_writer_with<E>(&self, subject: &str, schema: &str, format: E) -> Result<SubjectWriter<E>, UserError> {
        parse_strictly(schema, &[])?;
        Ok(self.writer(subject, SchemaType::Avro, schema, format, |_, _, _| Ok(Vec::new())))
    }

    /// Creates a format that writes Avro messages. A topic's subject is usually `TOPIC-value` or `TOPIC-key`.
    ///
    /// # Errors
    /// The schema is invalid. A schema with references is checked at the first record.
    pub fn avro_writer<T>(&self, subject: &str, schema: &str) -> Result<SubjectWriter<Avro<T>>, UserError> {
        let parsed = if self.has_references() { Arc::default() } else { parse_strictly(schema, &[])? };
        let prepare = |format: &mut Avro<T>, schema: &str, references: &[String]| {
            format.schema = parse_strictly(schema, references)?;
            Ok(Vec::new())
        };
        Ok(self.writer(subject, SchemaType::Avro, schema, Avro { has_raw_bytes: true, ..Avro::with(parsed) }, prepare))
    }
}
