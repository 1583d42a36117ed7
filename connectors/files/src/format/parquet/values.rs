//! Reads values out of Arrow's arrays.

#![expect(clippy::wildcard_enum_match_arm, reason = "Parquet's reader produces only some of Arrow's types")]

use arrow_array::cast::AsArray;
use arrow_array::{Array, types as arrow};
use arrow_schema::{DataType, Field, Fields, TimeUnit as ArrowUnit};
use tidemill_types::{FieldNames, TimeUnit, Value};

/// What an array's type leaves out, or what would be costly to derive for each value.
#[derive(Default)]
pub(super) struct ColumnMetadata {
    pub(super) names: FieldNames,
    pub(super) parts: Vec<ColumnMetadata>,
    is_uuid: bool,
}

impl ColumnMetadata {
    pub(super) fn of_fields(fields: &Fields) -> Self {
        let names = FieldNames::new(String::new(), fields.iter().map(|field| vec![field.name().clone()]).collect());
        Self { names, parts: fields.iter().map(|field| Self::of(field)).collect(), is_uuid: false }
    }

    fn of(field: &Field) -> Self {
        match field.data_type() {
            DataType::Struct(fields) => Self::of_fields(fields),
            DataType::List(item) | DataType::Map(item, _) => Self { parts: vec![Self::of(item)], ..Self::default() },
            _ => Self { is_uuid: field.extension_type_name() == Some("arrow.uuid"), ..Self::default() },
        }
    }

    /// Returns a row's value in each of a struct's arrays.
    pub(super) fn fields<'a>(&'a self, arrays: &'a [arrow_array::ArrayRef], row: usize) -> Vec<Value<'a>> {
        self.parts.iter().zip(arrays).map(|(part, array)| part.value(array.as_ref(), row)).collect()
    }

    pub(super) fn value<'a>(&'a self, array: &'a dyn Array, row: usize) -> Value<'a> {
        macro_rules! number {
            ($type:ident) => {
                array.as_primitive::<arrow::$type>().value(row)
            };
        }
        let range = |offsets: &[i32]| offsets[row].cast_unsigned() as usize..offsets[row + 1].cast_unsigned() as usize;
        match array.data_type() {
            _ if array.is_null(row) => Value::Null,
            DataType::Null => Value::Null,
            DataType::Boolean => Value::Bool(array.as_boolean().value(row)),
            DataType::Int8 => Value::Int(number!(Int8Type).into()),
            DataType::Int16 => Value::Int(number!(Int16Type).into()),
            DataType::Int32 => Value::Int(number!(Int32Type).into()),
            DataType::Int64 => Value::Int(number!(Int64Type).into()),
            DataType::UInt8 => Value::Int(number!(UInt8Type).into()),
            DataType::UInt16 => Value::Int(number!(UInt16Type).into()),
            DataType::UInt32 => Value::Int(number!(UInt32Type).into()),
            DataType::UInt64 => Value::Int(number!(UInt64Type).into()),
            DataType::Float16 => Value::Float(number!(Float16Type).to_f32()),
            DataType::Float32 => Value::Float(number!(Float32Type)),
            DataType::Float64 => Value::Double(number!(Float64Type)),
            DataType::Decimal128(..) => {
                Value::Decimal(array.as_primitive::<arrow::Decimal128Type>().value_as_string(row))
            }
            DataType::Decimal256(..) => {
                Value::Decimal(array.as_primitive::<arrow::Decimal256Type>().value_as_string(row))
            }
            DataType::Utf8 => Value::Text(array.as_string::<i32>().value(row).into()),
            DataType::Binary => Value::Bytes(array.as_binary::<i32>().value(row).into()),
            DataType::FixedSizeBinary(_) => {
                let bytes = array.as_fixed_size_binary().value(row);
                uuid::Uuid::from_slice(bytes)
                    .ok()
                    .filter(|_| self.is_uuid)
                    .map_or(Value::Bytes(bytes.into()), Value::Uuid)
            }
            DataType::Date32 => Value::Date(number!(Date32Type).into()),
            DataType::Time32(ArrowUnit::Millisecond) => {
                Value::Time(number!(Time32MillisecondType).into(), TimeUnit::Milliseconds)
            }
            DataType::Time64(ArrowUnit::Microsecond) => {
                Value::Time(number!(Time64MicrosecondType), TimeUnit::Microseconds)
            }
            DataType::Time64(ArrowUnit::Nanosecond) => {
                Value::Time(number!(Time64NanosecondType), TimeUnit::Nanoseconds)
            }
            DataType::Duration(unit) => match unit {
                ArrowUnit::Second => Value::Time(number!(DurationSecondType), TimeUnit::Seconds),
                ArrowUnit::Millisecond => Value::Time(number!(DurationMillisecondType), TimeUnit::Milliseconds),
                ArrowUnit::Microsecond => Value::Time(number!(DurationMicrosecondType), TimeUnit::Microseconds),
                ArrowUnit::Nanosecond => Value::Time(number!(DurationNanosecondType), TimeUnit::Nanoseconds),
            },
            DataType::Timestamp(unit, zone) => {
                let (count, unit) = match unit {
                    ArrowUnit::Second => (number!(TimestampSecondType), TimeUnit::Seconds),
                    ArrowUnit::Millisecond => (number!(TimestampMillisecondType), TimeUnit::Milliseconds),
                    ArrowUnit::Microsecond => (number!(TimestampMicrosecondType), TimeUnit::Microseconds),
                    ArrowUnit::Nanosecond => (number!(TimestampNanosecondType), TimeUnit::Nanoseconds),
                };
                Value::Timestamp { count: count.into(), unit, is_utc: zone.is_some() }
            }
            DataType::Struct(_) => Value::Row(&self.names, self.fields(array.as_struct().columns(), row)),
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                Value::List(
                    range(list.value_offsets()).map(|at| self.parts[0].value(list.values().as_ref(), at)).collect(),
                )
            }
            DataType::Map(..) => {
                let (map, entry) = (array.as_map(), &self.parts[0].parts);
                let pair = |at| (entry[0].value(map.keys().as_ref(), at), entry[1].value(map.values().as_ref(), at));
                Value::Map(range(map.value_offsets()).map(pair).collect())
            }
            other => Value::Unreadable(format!("a value of the type {other}")),
        }
    }
}
