//! Avro's object container files.

use std::marker::PhantomData;

use apache_avro::{Codec, DeflateSettings, Reader, Schema, Writer, from_value};
use tidemill::{Data, UserError};

use super::{ReadFormat, Records, WriteFormat};
use crate::location::InputFile;

/// Avro files. Fields are matched by their serde names. Written files are compressed with deflate.
#[derive(Debug, Clone)]
#[must_use]
pub struct AvroFiles<T> {
    /// `None`: the format can only read.
    schema: Option<String>,
    records: PhantomData<T>,
}

impl<T> AvroFiles<T> {
    /// Creates the format for reading. Each file brings its own schema.
    pub fn new() -> Self {
        Self { schema: None, records: PhantomData }
    }

    /// Creates the format for writing, with a schema in JSON.
    pub fn with_schema(schema: impl Into<String>) -> Self {
        Self { schema: Some(schema.into()), records: PhantomData }
    }
}

impl<T> Default for AvroFiles<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Data> ReadFormat<T> for AvroFiles<T> {
    fn read(&self, file: &InputFile, _part: usize) -> Result<Records<T>, UserError> {
        Ok(Box::new(Reader::new(file.reader(0))?.map(|value| Ok(from_value(&value?)?))))
    }
}

impl<T: Data> WriteFormat<T> for AvroFiles<T> {
    fn extension(&self) -> &str {
        "avro"
    }

    fn write(&mut self, records: impl Iterator<Item = Result<T, UserError>>) -> Result<Vec<u8>, UserError> {
        let schema = Schema::parse_str(self.schema.as_ref().ok_or("writing needs AvroFiles::with_schema")?)?;
        let mut writer = Writer::with_codec(&schema, Vec::new(), Codec::Deflate(DeflateSettings::default()))?;
        for record in records {
            writer.append_ser(record?)?;
        }
        Ok(writer.into_inner()?)
    }
}
