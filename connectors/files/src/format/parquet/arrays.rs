//! Builds Arrow's arrays from staged values. Staging has checked them, so any other value is a parent's null.

#![expect(clippy::wildcard_enum_match_arm, reason = "each column takes one kind of value")]

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{self as arrow, ArrowPrimitiveType};
use arrow_array::{
    Array, ArrayRef, BinaryArray, BooleanArray, FixedSizeBinaryArray, ListArray, MapArray, PrimitiveArray, StringArray,
    StructArray,
};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_schema::Field;
use arrow_schema::extension::Uuid;
use tidemill::UserError;
use tidemill_types::{DecimalText, Schema, TimeUnit, Type, Value};

pub(super) fn column(
    schema: &Schema,
    name: &str,
    of: usize,
    values: Vec<Value<'_>>,
) -> Result<(Field, ArrayRef), UserError> {
    if let Type::Union(branches) = &schema.types[of] {
        let (field, array) = column(schema, name, *branches.last().ok_or("a union is empty")?, values)?;
        return Ok((field.with_nullable(true), array));
    }
    let nulls = Some(NullBuffer::from_iter(values.iter().map(|value| !matches!(value, Value::Null))))
        .filter(|nulls| nulls.null_count() > 0);
    let array: ArrayRef = match &schema.types[of] {
        Type::Record(names, fields) => {
            let mut parts = vec![Vec::with_capacity(values.len()); fields.len()];
            for value in values {
                let mut row = if let Value::Row(_, row) = value { row } else { Vec::new() }.into_iter();
                parts.iter_mut().for_each(|part| part.push(row.next().unwrap_or(Value::Null)));
            }
            let columns = fields
                .iter()
                .zip(parts)
                .enumerate()
                .map(|(at, (field, part))| column(schema, names.name(at), field.of, part));
            let (fields, arrays): (Vec<_>, Vec<_>) = columns.collect::<Result<_, _>>()?;
            Arc::new(StructArray::try_new(fields.into(), arrays, nulls)?)
        }
        Type::List(item) => {
            let lists: Vec<_> = values
                .into_iter()
                .map(|value| if let Value::List(items) = value { items } else { Vec::new() })
                .collect();
            let offsets = OffsetBuffer::from_lengths(lists.iter().map(Vec::len));
            let (field, items) = column(schema, "element", *item, lists.into_iter().flatten().collect())?;
            Arc::new(ListArray::try_new(field.into(), offsets, items, nulls)?)
        }
        Type::Map { key, value } => {
            let maps: Vec<_> = values
                .into_iter()
                .map(|value| if let Value::Map(entries) = value { entries } else { Vec::new() })
                .collect();
            let offsets = OffsetBuffer::from_lengths(maps.iter().map(Vec::len));
            let (keys, items) = maps.into_iter().flatten().unzip();
            let (keys, items) = (column(schema, "key", *key, keys)?, column(schema, "value", *value, items)?);
            let entries = StructArray::try_new(vec![keys.0, items.0].into(), vec![keys.1, items.1], None)?;
            let field = Field::new("entries", entries.data_type().clone(), false);
            Arc::new(MapArray::try_new(field.into(), offsets, entries, nulls, false)?)
        }
        plain => plain_array(plain, &values)?,
    };
    let field = Field::new(name, array.data_type().clone(), false);
    Ok((
        if matches!(schema.types[of], Type::UuidBytes { .. }) { field.with_extension_type(Uuid) } else { field },
        array,
    ))
}

fn integers<A: ArrowPrimitiveType<Native: TryFrom<i128>>>(values: &[Value<'_>]) -> ArrayRef {
    let number = |value: &Value<'_>| match value {
        Value::Int(number) | Value::Timestamp { count: number, .. } => (*number).try_into().ok(),
        Value::Date(number) | Value::Time(number, _) => i128::from(*number).try_into().ok(),
        _ => None,
    };
    Arc::new(values.iter().map(number).collect::<PrimitiveArray<A>>())
}

fn timestamps<A: arrow::ArrowTimestampType>(values: &[Value<'_>], is_utc: bool) -> ArrayRef {
    Arc::new(integers::<A>(values).as_primitive::<A>().clone().with_timezone_opt(is_utc.then_some("UTC")))
}

fn plain_array(of: &Type, values: &[Value<'_>]) -> Result<ArrayRef, UserError> {
    macro_rules! taken {
        ($pattern:pat => $part:expr) => {
            values.iter().map(|value| if let $pattern = value { $part } else { None })
        };
    }
    Ok(match of {
        Type::Bool => Arc::new(taken!(Value::Bool(flag) => Some(*flag)).collect::<BooleanArray>()),
        Type::Int { bits: 8, is_signed: true } => integers::<arrow::Int8Type>(values),
        Type::Int { bits: 16, is_signed: true } => integers::<arrow::Int16Type>(values),
        Type::Int { bits: 32, is_signed: true } => integers::<arrow::Int32Type>(values),
        Type::Int { is_signed: true, .. } => integers::<arrow::Int64Type>(values),
        Type::Int { bits: 8, .. } => integers::<arrow::UInt8Type>(values),
        Type::Int { bits: 16, .. } => integers::<arrow::UInt16Type>(values),
        Type::Int { bits: 32, .. } => integers::<arrow::UInt32Type>(values),
        Type::Int { .. } => integers::<arrow::UInt64Type>(values),
        Type::Float => {
            Arc::new(taken!(Value::Float(number) => Some(*number)).collect::<PrimitiveArray<arrow::Float32Type>>())
        }
        Type::Double => {
            Arc::new(taken!(Value::Double(number) => Some(*number)).collect::<PrimitiveArray<arrow::Float64Type>>())
        }
        Type::Text => Arc::new(taken!(Value::Text(text) => Some(text)).collect::<StringArray>()),
        Type::Bytes => Arc::new(taken!(Value::Bytes(bytes) => Some(bytes)).collect::<BinaryArray>()),
        Type::UuidBytes { .. } => Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(
            taken!(Value::Uuid(id) => Some(id.as_bytes())),
            16,
        )?),
        Type::Decimal { precision, scale, .. } => {
            let numbers = taken!(Value::Decimal(text) => DecimalText::parse(text).and_then(|number| number.scaled((*scale).into())));
            let numbers: PrimitiveArray<arrow::Decimal128Type> = numbers.collect();
            Arc::new(numbers.with_precision_and_scale((*precision).try_into()?, (*scale).try_into()?)?)
        }
        Type::Date => integers::<arrow::Date32Type>(values),
        Type::Time(TimeUnit::Microseconds) => integers::<arrow::Time64MicrosecondType>(values),
        Type::Time(TimeUnit::Nanoseconds) => integers::<arrow::Time64NanosecondType>(values),
        Type::Timestamp { unit: TimeUnit::Milliseconds, is_utc } => {
            timestamps::<arrow::TimestampMillisecondType>(values, *is_utc)
        }
        Type::Timestamp { unit: TimeUnit::Microseconds, is_utc } => {
            timestamps::<arrow::TimestampMicrosecondType>(values, *is_utc)
        }
        Type::Timestamp { unit: TimeUnit::Nanoseconds, is_utc } => {
            timestamps::<arrow::TimestampNanosecondType>(values, *is_utc)
        }
        other => return Err(format!("Parquet has no column for the type {}", other.name()).into()),
    })
}
