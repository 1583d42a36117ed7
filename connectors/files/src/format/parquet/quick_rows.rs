//! Reads a struct's plain fields straight from Arrow's arrays. All other fields take the general way, through a value.

use std::any::type_name;
use std::marker::PhantomData;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int32Type, Int64Type, UInt32Type, UInt64Type};
use arrow_array::{Array, ArrayRef, StringArray};
use arrow_buffer::NullBuffer;
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use tidemill::SmolStr;
use tidemill_types::{Error, RecordTypeInfo};

use super::values::ColumnMetadata;

/// A column's values, if they are of a kind that needs no conversion.
enum PrimitiveColumnValues<'a> {
    Text(&'a StringArray),
    I32(&'a [i32]),
    I64(&'a [i64]),
    U32(&'a [u32]),
    U64(&'a [u64]),
    F64(&'a [f64]),
    Other,
}

impl<'a> PrimitiveColumnValues<'a> {
    fn of(array: &'a dyn Array) -> Self {
        (array.as_string_opt().map(Self::Text))
            .or_else(|| array.as_primitive_opt::<Int32Type>().map(|array| Self::I32(array.values())))
            .or_else(|| array.as_primitive_opt::<Int64Type>().map(|array| Self::I64(array.values())))
            .or_else(|| array.as_primitive_opt::<UInt32Type>().map(|array| Self::U32(array.values())))
            .or_else(|| array.as_primitive_opt::<UInt64Type>().map(|array| Self::U64(array.values())))
            .or_else(|| array.as_primitive_opt::<Float64Type>().map(|array| Self::F64(array.values())))
            .unwrap_or(Self::Other)
    }
}

struct StructFieldColumn<'a> {
    /// The name under which the struct takes the column.
    name: &'static str,
    plain: PrimitiveColumnValues<'a>,
    nulls: Option<&'a NullBuffer>,
    column: &'a ColumnMetadata,
    array: &'a dyn Array,
}

/// The columns of a batch, each of which is a field of the struct.
pub(super) struct FastRowDecoder<'a> {
    fields: Vec<StructFieldColumn<'a>>,
    conversion: &'a RecordTypeInfo,
}

impl<'a> FastRowDecoder<'a> {
    pub(super) fn new(
        names: &[&'static str],
        columns: &'a ColumnMetadata,
        arrays: &'a [ArrayRef],
        conversion: &'a RecordTypeInfo,
    ) -> Self {
        let fields = names.iter().zip(&columns.parts).zip(arrays).map(|((name, column), array)| StructFieldColumn {
            name,
            plain: PrimitiveColumnValues::of(array),
            nulls: array.nulls(),
            column,
            array: array.as_ref(),
        });
        Self { fields: fields.collect(), conversion }
    }

    /// Returns `None` if the general way must read the row, or explain why it does not fit.
    #[inline]
    pub(super) fn read<T: DeserializeOwned>(&self, row: usize) -> Option<T> {
        T::deserialize(RowDeserializer { rest: &self.fields, conversion: self.conversion, row }).ok()
    }
}

/// The sign that the general way must take over. It needs no message.
#[derive(Debug)]
struct FastPathUnsupported;

impl std::fmt::Display for FastPathUnsupported {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the row needs the general way")
    }
}

impl std::error::Error for FastPathUnsupported {}

impl serde::de::Error for FastPathUnsupported {
    fn custom<T: std::fmt::Display>(_: T) -> Self {
        Self
    }
}

struct RowDeserializer<'a> {
    rest: &'a [StructFieldColumn<'a>],
    conversion: &'a RecordTypeInfo,
    row: usize,
}

impl<'de> Deserializer<'de> for RowDeserializer<'_> {
    type Error = FastPathUnsupported;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, FastPathUnsupported> {
        Err(FastPathUnsupported)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FastPathUnsupported> {
        visitor.visit_map(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// Tells whether a seed asks for exactly the type `T`. The compiler decides this.
#[inline(always)]
fn asks_for<S, T>() -> bool {
    type_name::<S>() == type_name::<PhantomData<T>>()
}

impl<'de> MapAccess<'de> for RowDeserializer<'_> {
    type Error = FastPathUnsupported;

    #[inline(always)]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, FastPathUnsupported> {
        self.rest.first().map(|field| seed.deserialize(field.name.into_deserializer())).transpose()
    }

    #[inline(always)]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, FastPathUnsupported> {
        let (field, row) = (self.rest.split_off_first().ok_or(FastPathUnsupported)?, self.row);
        let is_integer = asks_for::<S, i32>() || asks_for::<S, i64>() || asks_for::<S, u32>() || asks_for::<S, u64>();
        if field.nulls.is_none_or(|nulls| nulls.is_valid(row)) {
            match field.plain {
                PrimitiveColumnValues::Text(all) if asks_for::<S, String>() || asks_for::<S, SmolStr>() => {
                    return seed.deserialize(all.value(row).into_deserializer());
                }
                PrimitiveColumnValues::I32(all) if is_integer => return seed.deserialize(all[row].into_deserializer()),
                PrimitiveColumnValues::I64(all) if is_integer => return seed.deserialize(all[row].into_deserializer()),
                PrimitiveColumnValues::U32(all) if is_integer => return seed.deserialize(all[row].into_deserializer()),
                PrimitiveColumnValues::U64(all) if is_integer => return seed.deserialize(all[row].into_deserializer()),
                PrimitiveColumnValues::F64(all) if asks_for::<S, f64>() => {
                    return seed.deserialize(all[row].into_deserializer());
                }
                PrimitiveColumnValues::Text(_)
                | PrimitiveColumnValues::I32(_)
                | PrimitiveColumnValues::I64(_)
                | PrimitiveColumnValues::U32(_)
                | PrimitiveColumnValues::U64(_)
                | PrimitiveColumnValues::F64(_)
                | PrimitiveColumnValues::Other => {}
            }
        }
        self.conversion.read(seed, field.column.value(field.array, row)).map_err(|_: Error| FastPathUnsupported)
    }
}
