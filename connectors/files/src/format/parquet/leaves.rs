//! Chooses the units of times that Parquet's own types leave open: those of `INT96`, and of Arrow's durations.

#![expect(clippy::wildcard_enum_match_arm, reason = "all other types are leaves")]

use std::sync::Arc;

use arrow_schema::{DataType, FieldRef, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::arrow::{ProjectionMask, parquet_to_arrow_schema};
use parquet::basic::Type as Physical;
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::Int96Type;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::ChunkReader;
use parquet::file::serialized_reader::SerializedPageReader;
use tidemill::UserError;

/// The Julian days from 1678 to 2261, in which nanoseconds since 1970 fit 64 bits.
const NANOSECOND_DAYS: std::ops::Range<u32> = 2_333_938..2_547_238;

pub(super) fn with_time_units(
    footer: &ArrowReaderMetadata,
    group: &RowGroupMetaData,
    mask: &ProjectionMask,
    file: impl ChunkReader + 'static,
) -> Result<ArrowReaderMetadata, UserError> {
    let (file, mut noted) = (Arc::new(file), Vec::new());
    let notes = footer.metadata().file_metadata().key_value_metadata();
    if let Ok(schema) = parquet_to_arrow_schema(footer.parquet_schema(), notes) {
        schema.fields().iter().for_each(|field| list(field.data_type(), &mut noted));
    }
    let choose = |(at, chunk): (usize, &ColumnChunkMetaData)| {
        Ok(match (chunk.column_type(), noted.get(at)) {
            _ if !mask.leaf_included(at) => None,
            (Physical::INT96, _) => Some(DataType::Timestamp(int96_unit(Arc::clone(&file), chunk, group)?, None)),
            (Physical::INT64, Some(duration @ DataType::Duration(_))) => Some(duration.clone()),
            _ => None,
        })
    };
    let chosen: Vec<_> = group.columns().iter().enumerate().map(choose).collect::<Result<_, UserError>>()?;
    if chosen.iter().all(Option::is_none) {
        return Ok(footer.clone());
    }
    let mut chosen = chosen.into_iter();
    let fields: Vec<_> = footer.schema().fields().iter().map(|field| replace(field, &mut chosen)).collect();
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    Ok(ArrowReaderMetadata::try_new(Arc::clone(footer.metadata()), options)?)
}

/// Returns the unit that holds all of a column's values.
fn int96_unit(
    file: Arc<impl ChunkReader + 'static>,
    chunk: &ColumnChunkMetaData,
    group: &RowGroupMetaData,
) -> Result<TimeUnit, UserError> {
    let pages = SerializedPageReader::new(file, chunk, group.num_rows().try_into()?, None)?;
    let mut reader = ColumnReaderImpl::<Int96Type>::new(chunk.column_descr_ptr(), Box::new(pages));
    let (mut is_fine, mut is_far) = (false, false);
    loop {
        let mut values = Vec::new();
        if reader.read_records(4096, Some(&mut Vec::new()), Some(&mut Vec::new()), &mut values)?.0 == 0 {
            break;
        }
        for value in values {
            let &[low, high, day] = value.data() else { continue };
            is_fine |= (u64::from(high) << 32 | u64::from(low)) % 1000 != 0;
            is_far |= !NANOSECOND_DAYS.contains(&day);
        }
    }
    if is_fine && is_far {
        return Err(format!(
            "INT96 column {} fits no 64-bit timestamp: nanosecond precision covers only the years 1678 to 2261",
            chunk.column_path()
        )
        .into());
    }
    Ok(if is_fine { TimeUnit::Nanosecond } else { TimeUnit::Microsecond })
}

fn list(of: &DataType, leaves: &mut Vec<DataType>) {
    match of {
        DataType::Struct(fields) => fields.iter().for_each(|field| list(field.data_type(), leaves)),
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => list(item.data_type(), leaves),
        DataType::Dictionary(_, value) => list(value, leaves),
        leaf => leaves.push(leaf.clone()),
    }
}

fn replace(field: &FieldRef, chosen: &mut dyn Iterator<Item = Option<DataType>>) -> FieldRef {
    let of = match field.data_type() {
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(|field| replace(field, chosen)).collect()),
        DataType::List(item) => DataType::List(replace(item, chosen)),
        DataType::Map(entries, is_sorted) => DataType::Map(replace(entries, chosen), *is_sorted),
        leaf => chosen.next().flatten().unwrap_or_else(|| leaf.clone()),
    };
    Arc::new(field.as_ref().clone().with_data_type(of))
}
