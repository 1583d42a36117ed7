//! Parquet files. A row group is one part.

use std::io::Read;
use std::marker::PhantomData;
use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, TimeUnit};
use bytes::{Buf, Bytes};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::reader::{ChunkReader, Length};
use serde_arrow::schema::{SchemaLike, TracingOptions};
use tidemill::{Data, UserError};

use super::{ReadFormat, Records, WriteFormat};
use crate::location::InputFile;

/// Records that are converted to columns at a time.
const BATCH_RECORDS: usize = 8192;

/// Parquet files whose columns are the fields of the struct `T`. Written files are compressed with Snappy.
#[derive(Debug, Clone)]
#[must_use]
pub struct Parquet<T> {
    timestamps: Vec<String>,
    records: PhantomData<T>,
}

impl<T> Parquet<T> {
    /// Creates the format.
    pub fn new() -> Self {
        Self { timestamps: Vec::new(), records: PhantomData }
    }

    /// Writes an `i64` field of milliseconds since the epoch as a timestamp in UTC.
    pub fn timestamp(mut self, field: impl Into<String>) -> Self {
        self.timestamps.push(field.into());
        self
    }
}

impl<T> Default for Parquet<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// A file with one range in memory, so that a row group costs one request instead of one per page.
struct Fetched {
    file: InputFile,
    start: u64,
    bytes: Bytes,
}

impl Fetched {
    fn from(&self, start: u64) -> Option<Bytes> {
        let offset = usize::try_from(start.checked_sub(self.start)?).ok()?;
        (offset < self.bytes.len()).then(|| self.bytes.slice(offset..))
    }
}

impl Length for Fetched {
    fn len(&self) -> u64 {
        self.file.size
    }
}

impl ChunkReader for Fetched {
    type T = Box<dyn Read>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        Ok(match self.from(start) {
            Some(bytes) => Box::new(bytes.reader()),
            None => Box::new(self.file.reader(start)),
        })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        match self.from(start).filter(|bytes| bytes.len() >= length) {
            Some(bytes) => Ok(bytes.slice(..length)),
            None => Ok(self.file.range(start..start.saturating_add(length as u64))?),
        }
    }
}

fn footer(file: &InputFile) -> Result<ArrowReaderMetadata, ParquetError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    ArrowReaderMetadata::load(&Fetched { file: file.clone(), start: 0, bytes: Bytes::new() }, options)
}

impl<T: Data> ReadFormat<T> for Parquet<T> {
    fn parts(&self, file: &InputFile) -> Result<usize, UserError> {
        Ok(footer(file)?.metadata().num_row_groups())
    }

    fn read(&self, file: &InputFile, part: usize) -> Result<Records<T>, UserError> {
        let footer = footer(file)?;
        let columns = footer.metadata().row_groups().get(part).ok_or("a row group is missing")?.columns();
        let ranges = columns.iter().map(|column| column.byte_range());
        let (start, end) =
            ranges.fold((u64::MAX, 0), |(low, high), (start, length)| (low.min(start), high.max(start + length)));
        let fetched = Fetched { file: file.clone(), start, bytes: file.range(start..end)? };
        let batches =
            ParquetRecordBatchReaderBuilder::new_with_metadata(fetched, footer).with_row_groups(vec![part]).build()?;
        let batches = batches.map(|batch| Ok(serde_arrow::from_record_batch::<Vec<T>>(&batch?)?));
        Ok(Box::new(batches.flat_map(|batch| match batch {
            Ok(records) => records.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })))
    }
}

impl<T: Data> WriteFormat<T> for Parquet<T> {
    fn extension(&self) -> &str {
        "parquet"
    }

    fn write(&mut self, mut records: impl Iterator<Item = Result<T, UserError>>) -> Result<Vec<u8>, UserError> {
        let options = TracingOptions::default().map_as_struct(false).enums_without_data_as_strings(true);
        let mut fields = Vec::<Field>::from_type::<T>(options.from_type_budget(10_000))?;
        for name in &self.timestamps {
            let field = fields.iter_mut().find(|field| field.name() == name && *field.data_type() == DataType::Int64);
            let field = field.ok_or_else(|| format!("Parquet::timestamp names {name:?}, which is no i64 field"))?;
            field.set_data_type(DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())));
        }
        let schema = Arc::new(Schema::new(fields));
        if let Some(field) =
            schema.flattened_fields().iter().find(|field| matches!(field.data_type(), DataType::Union(..)))
        {
            return Err(format!("field {} is an enum with data, which Parquet lacks", field.name()).into());
        }
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let mut writer = ArrowWriter::try_new(Vec::new(), Arc::clone(&schema), Some(properties))?;
        loop {
            let batch = records.by_ref().take(BATCH_RECORDS).collect::<Result<Vec<T>, _>>()?;
            if batch.is_empty() {
                return Ok(writer.into_inner()?);
            }
            writer.write(&serde_arrow::to_record_batch(schema.fields(), &batch)?)?;
        }
    }
}
