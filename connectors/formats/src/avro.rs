//! Avro messages. Fields are matched by their serde names.

use std::collections::btree_map::{BTreeMap, Entry};
use std::marker::PhantomData;
use std::sync::Arc;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Schema, from_value};
use tidemill::{Data, Decode, DecodeError, Encode, UserError, permanent};

use crate::registry::{Registry, SubjectWriter, unframe};

/// Bare Avro messages, all of one schema.
#[derive(Debug, Clone)]
pub struct Avro<T> {
    schema: Arc<Schema>,
    records: PhantomData<T>,
}

impl<T> Avro<T> {
    /// Takes the writer's schema in JSON.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn new(schema: &str) -> Result<Self, UserError> {
        let schema = Schema::parse_str(schema).map_err(|error| format!("parse Avro schema: {error}"))?;
        Ok(Self { schema: Arc::new(schema), records: PhantomData })
    }
}

impl<T: Data> Decode<T> for Avro<T> {
    fn decode(&mut self, mut bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        let value = GenericDatumReader::builder(&self.schema).build().and_then(|reader| reader.read_value(&mut bytes));
        match value.and_then(|value| from_value(&value)) {
            Ok(record) if bytes.is_empty() => Ok(Some(record)),
            Ok(_) => Err(DecodeError::Malformed(format!("read Avro: {} bytes follow the value", bytes.len()))),
            Err(error) => Err(DecodeError::Malformed(format!("read Avro: {error}"))),
        }
    }
}

impl<T: Data> Encode<T> for Avro<T> {
    fn encode(&mut self, record: &T, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        let written =
            GenericDatumWriter::builder(&self.schema).build().and_then(|writer| writer.write_ser(bytes, record));
        written
            .map(drop)
            .map_err(|error| permanent(format!("write Avro: {error}; make the record's type fit the schema")))
    }
}

/// Reads Avro messages, each with the schema that its id names.
#[derive(Clone)]
pub struct AvroReader<T> {
    registry: Registry,
    formats: BTreeMap<u32, Avro<T>>,
}

impl<T: Data> Decode<T> for AvroReader<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        let (id, bytes) = unframe(bytes)?;
        let unusable =
            |error| permanent(format!("schema {id}: {error}; only Avro schemas without references are read"));
        match self.formats.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(Avro::new(&self.registry.schema(id)?).map_err(unusable).map_err(DecodeError::Failed)?)
            }
        }
        .decode(bytes)
    }
}

impl Registry {
    /// Creates a format that reads Avro messages of any schema in this registry.
    pub fn avro_reader<T>(&self) -> AvroReader<T> {
        AvroReader { registry: self.clone(), formats: BTreeMap::new() }
    }

    /// Creates a format that writes Avro messages. A topic's subject is usually `TOPIC-value` or `TOPIC-key`.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn avro_writer<T>(&self, subject: &str, schema: &str) -> Result<SubjectWriter<Avro<T>>, UserError> {
        Ok(self.writer(subject, ("AVRO", schema), &[], Avro::new(schema)?))
    }
}
