//! Turns a record into a value. Types such as `chrono`'s give their texts.

use serde::ser::{self, Serialize, Serializer};

use crate::{Error, Value};

type Owned = Value<'static>;

pub fn to_value<T: Serialize + ?Sized>(record: &T) -> Result<Owned, Error> {
    record.serialize(ValueSerializer)
}

struct ValueSerializer;

#[derive(Default)]
struct CompoundSerializer {
    name: &'static str,
    /// The enum's variant that holds the parts, if any.
    variant: Option<&'static str>,
    items: Vec<Owned>,
    fields: Vec<(&'static str, Owned)>,
}

fn in_variant(variant: Option<&'static str>, value: Owned) -> Owned {
    match variant {
        Some(variant) => Value::Variant(variant, Some(Box::new(value))),
        None => value,
    }
}

macro_rules! integers {
    ($($method:ident $type:ty)*) => {$(
        fn $method(self, number: $type) -> Result<Owned, Error> {
            Ok(Value::Int(number.into()))
        }
    )*};
}

impl Serializer for ValueSerializer {
    type Ok = Owned;
    type Error = Error;
    type SerializeSeq = CompoundSerializer;
    type SerializeTuple = CompoundSerializer;
    type SerializeTupleStruct = CompoundSerializer;
    type SerializeTupleVariant = CompoundSerializer;
    type SerializeMap = CompoundSerializer;
    type SerializeStruct = CompoundSerializer;
    type SerializeStructVariant = CompoundSerializer;

    integers! {
        serialize_i8 i8 serialize_i16 i16 serialize_i32 i32 serialize_i64 i64 serialize_i128 i128
        serialize_u8 u8 serialize_u16 u16 serialize_u32 u32 serialize_u64 u64
    }

    fn serialize_u128(self, number: u128) -> Result<Owned, Error> {
        Ok(number.try_into().map_or_else(|_| Value::Decimal(number.to_string()), Value::Int))
    }

    fn serialize_bool(self, flag: bool) -> Result<Owned, Error> {
        Ok(Value::Bool(flag))
    }

    fn serialize_f32(self, number: f32) -> Result<Owned, Error> {
        Ok(Value::Float(number))
    }

    fn serialize_f64(self, number: f64) -> Result<Owned, Error> {
        Ok(Value::Double(number))
    }

    fn serialize_char(self, letter: char) -> Result<Owned, Error> {
        Ok(Value::Text(letter.to_string().into()))
    }

    fn serialize_str(self, text: &str) -> Result<Owned, Error> {
        Ok(Value::Text(text.to_owned().into()))
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Owned, Error> {
        Ok(Value::Bytes(bytes.to_vec().into()))
    }

    fn serialize_none(self) -> Result<Owned, Error> {
        Ok(Value::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Owned, Error> {
        to_value(value).map(|value| if matches!(value, Value::Null) { Value::SomeNull } else { value })
    }

    fn serialize_unit(self) -> Result<Owned, Error> {
        Ok(Value::Null)
    }

    fn serialize_unit_struct(self, _name: &'static str) -> Result<Owned, Error> {
        Ok(Value::Null)
    }

    fn serialize_unit_variant(self, _name: &'static str, _index: u32, variant: &'static str) -> Result<Owned, Error> {
        Ok(Value::Variant(variant, None))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _name: &'static str, value: &T) -> Result<Owned, Error> {
        to_value(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _name: &'static str,
        _index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Owned, Error> {
        Ok(in_variant(Some(variant), to_value(value)?))
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<CompoundSerializer, Error> {
        Ok(CompoundSerializer { items: Vec::with_capacity(length.unwrap_or(0)), ..CompoundSerializer::default() })
    }

    fn serialize_tuple(self, length: usize) -> Result<CompoundSerializer, Error> {
        self.serialize_seq(Some(length))
    }

    fn serialize_tuple_struct(self, _name: &'static str, length: usize) -> Result<CompoundSerializer, Error> {
        self.serialize_seq(Some(length))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundSerializer, Error> {
        Ok(CompoundSerializer { variant: Some(variant), ..CompoundSerializer::default() })
    }

    fn serialize_map(self, _length: Option<usize>) -> Result<CompoundSerializer, Error> {
        Ok(CompoundSerializer::default())
    }

    fn serialize_struct(self, name: &'static str, length: usize) -> Result<CompoundSerializer, Error> {
        Ok(CompoundSerializer { name, fields: Vec::with_capacity(length), ..CompoundSerializer::default() })
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundSerializer, Error> {
        Ok(CompoundSerializer { name: variant, variant: Some(variant), ..CompoundSerializer::default() })
    }
}

macro_rules! lists {
    ($($trait:ident $method:ident)*) => {$(
        impl ser::$trait for CompoundSerializer {
            type Ok = Owned;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                to_value(value).map(|value| self.items.push(value))
            }

            fn end(self) -> Result<Owned, Error> {
                Ok(in_variant(self.variant, Value::List(self.items)))
            }
        }
    )*};
}

lists! {
    SerializeSeq serialize_element SerializeTuple serialize_element
    SerializeTupleStruct serialize_field SerializeTupleVariant serialize_field
}

macro_rules! structs {
    ($($trait:ident)*) => {$(
        impl ser::$trait for CompoundSerializer {
            type Ok = Owned;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                to_value(value).map(|value| self.fields.push((name, value))).map_err(|error| error.within(name))
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Error> {
                self.fields.push((name, Value::Skipped));
                Ok(())
            }

            fn end(self) -> Result<Owned, Error> {
                Ok(in_variant(self.variant, Value::Struct(self.name, self.fields)))
            }
        }
    )*};
}

structs! { SerializeStruct SerializeStructVariant }

impl ser::SerializeMap for CompoundSerializer {
    type Ok = Owned;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        to_value(key).map(|key| self.items.push(key))
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        to_value(value).map(|value| self.items.push(value))
    }

    fn end(self) -> Result<Owned, Error> {
        let mut items = self.items.into_iter();
        Ok(Value::Map(std::iter::from_fn(|| items.next().zip(items.next())).collect()))
    }
}
