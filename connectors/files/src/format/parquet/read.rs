//! Fetches and decodes those columns of a row group that the record's type has.

use std::io::Read;
use std::ops::Range;

use arrow_array::RecordBatchReader;
use bytes::{Buf, Bytes};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::{ChunkReader, Length};
use tidemill::{Data, UserError};
use tidemill_types::{RecordTypeInfo, Value, from_value};

use super::leaves;
use super::quick_rows::FastRowDecoder;
use super::values::ColumnMetadata;
use crate::format::{Records, bad_row, flatten, refuse_julian};
use crate::location::InputFile;
use crate::partition::PartitionField;

/// Columns with a smaller gap between them share a request.
const GAP_BYTES: u64 = 256 * 1024;

/// The rows and the bytes that are decoded at a time.
const BATCH: (u64, u64) = (1024, 8 * 1024 * 1024);

/// A file with some ranges in memory, so that a column costs one request at most.
#[derive(Clone)]
struct PrefetchedFile {
    file: InputFile,
    ranges: Vec<(u64, Bytes)>,
}

impl PrefetchedFile {
    fn new(file: &InputFile, mut wanted: Vec<Range<u64>>) -> Result<Self, UserError> {
        wanted.sort_by_key(|range| range.start);
        wanted.dedup_by(|next, range| {
            let is_near = next.start <= range.end.saturating_add(GAP_BYTES);
            range.end = if is_near { range.end.max(next.end) } else { range.end };
            is_near
        });
        let ranges = wanted.into_iter().map(|range| Ok((range.start, file.range(range)?)));
        Ok(Self { file: file.clone(), ranges: ranges.collect::<Result<_, UserError>>()? })
    }

    fn from(&self, start: u64) -> Option<Bytes> {
        self.ranges.iter().find_map(|(own, bytes)| {
            let offset = usize::try_from(start.checked_sub(*own)?).ok()?;
            (offset < bytes.len()).then(|| bytes.slice(offset..))
        })
    }
}

impl Length for PrefetchedFile {
    fn len(&self) -> u64 {
        self.file.found.size
    }
}

impl ChunkReader for PrefetchedFile {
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

pub(super) fn footer(file: &InputFile) -> Result<ArrowReaderMetadata, UserError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    Ok(ArrowReaderMetadata::load(&PrefetchedFile::new(file, Vec::new())?, options)?)
}

/// Returns the names and aliases of the record's fields; `None` if it is no plain struct.
fn field_names(conversion: &RecordTypeInfo) -> Option<Vec<&'static str>> {
    Some(conversion.shape.fields()?.iter().flat_map(|field| field.names.clone()).collect())
}

fn projection(
    file: &InputFile,
    footer: &ArrowReaderMetadata,
    conversion: &RecordTypeInfo,
) -> Result<ProjectionMask, UserError> {
    let Some(wanted) = field_names(conversion) else { return Ok(ProjectionMask::all()) };
    let own = ColumnMetadata::of_fields(footer.schema().fields()).names;
    let matches = PartitionField::extend(&own, file, &conversion.shape)?
        .map_or_else(|| own.clone(), |(all, _)| all)
        .matches(&wanted)?;
    Ok(ProjectionMask::roots(footer.parquet_schema(), (0..own.fields.len()).filter(|at| matches[*at].is_some())))
}

pub(super) fn row_group<T: Data>(
    file: &InputFile,
    part: usize,
    conversion: RecordTypeInfo,
) -> Result<Records<T>, UserError> {
    let footer = footer(file)?;
    let (mask, groups) = (projection(file, &footer, &conversion)?, footer.metadata().row_groups());
    let group = groups.get(part).ok_or("a row group is missing")?;
    let chunks =
        || group.columns().iter().enumerate().filter(|(at, _)| mask.leaf_included(*at)).map(|(_, chunk)| chunk);
    let range = |chunk: &ColumnChunkMetaData| -> Option<Range<u64>> {
        let start: u64 = chunk
            .dictionary_page_offset()
            .filter(|offset| *offset > 0)
            .unwrap_or(chunk.data_page_offset())
            .try_into()
            .ok()?;
        Some(start..start.checked_add(chunk.compressed_size().try_into().ok()?)?)
    };
    let fetched =
        PrefetchedFile::new(file, chunks().map(range).collect::<Option<_>>().ok_or("the footer is damaged")?)?;
    // A dictionary makes a column much smaller than its values.
    let size = |chunk: &ColumnChunkMetaData| {
        chunk.uncompressed_size().max(chunk.unencoded_byte_array_data_bytes().unwrap_or(0))
    };
    let (count, bytes) =
        (u64::try_from(group.num_rows())?, chunks().map(|chunk| size(chunk).unsigned_abs()).sum::<u64>());
    let before: u64 = groups[..part].iter().map(|group| group.num_rows().unsigned_abs()).sum();
    let batch_rows = (BATCH.1 / (bytes / count.max(1)).max(1)).clamp(1, BATCH.0).try_into()?;
    let notes = footer.metadata().file_metadata().key_value_metadata().into_iter().flatten();
    let is_julian =
        crate::format::is_julian(notes.map(|note| (note.key.as_str(), note.value.as_deref().unwrap_or_default())));
    let footer = leaves::with_time_units(&footer, group, &mask, fetched.clone())?;
    let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(fetched, footer).with_projection(mask);
    let mut batches = builder.with_row_groups(vec![part]).with_batch_size(batch_rows).build()?;
    let columns = ColumnMetadata::of_fields(batches.schema().fields());
    let (names, folders) = PartitionField::extend(&columns.names, file, &conversion.shape)?
        .unwrap_or_else(|| (columns.names.clone(), Vec::new()));
    let quick_names: Option<Vec<_>> = field_names(&conversion)
        .filter(|_| folders.is_empty() && !is_julian)
        .and_then(|wanted| names.matches(&wanted).ok()?.into_iter().collect());
    let (file, mut read) = (file.clone(), 0);
    let mut next = move || -> Result<_, UserError> {
        let Some(batch) = batches.next().transpose()? else {
            return if read == count {
                Ok(None)
            } else {
                Err(format!("a row group announces {count} rows, but yields {read}").into())
            };
        };
        let quick =
            quick_names.as_ref().map(|names| FastRowDecoder::new(names, &columns, batch.columns(), &conversion));
        let record = |row| {
            read += 1;
            if let Some(record) = quick.as_ref().and_then(|quick| quick.read(row)) {
                return Ok(record);
            }
            let mut values = columns.fields(batch.columns(), row);
            values.extend(folders.iter().map(PartitionField::value));
            values.iter_mut().filter(|_| is_julian).for_each(refuse_julian);
            from_value(Value::Row(&names, values), &conversion).map_err(|error| bad_row(&file, before + read, error))
        };
        Ok(Some((0..batch.num_rows()).map(record).collect()))
    };
    Ok(flatten(std::iter::from_fn(move || next().transpose())))
}
