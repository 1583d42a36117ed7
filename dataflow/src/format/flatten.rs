//! A serializer that flattens a record into one field per primitive value.

use std::fmt;

use serde::Serialize;
use serde::ser::{self, Serializer};

/// An error in converting a record to a row.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Error(pub(crate) String);

impl ser::Error for Error {
    fn custom<M: fmt::Display>(message: M) -> Self {
        Self(message.to_string())
    }
}

/// Receives a record's fields and their nesting.
pub(crate) trait Row {
    fn text(&mut self, text: &[u8]) -> Result<(), Error>;

    /// Adds a number, a boolean or an empty field.
    fn value(&mut self, value: &[u8]) -> Result<(), Error>;

    fn float(&mut self, value: impl fmt::Display + Into<f64>) -> Result<(), Error> {
        self.value(value.to_string().as_bytes())
    }

    /// Starts a compound value.
    #[inline]
    fn open(&mut self) {}

    /// Starts the compound value's next element. List and tuple elements have no name.
    #[inline]
    fn part(&mut self, _name: Option<&str>) {}

    /// Ends a compound value.
    #[inline]
    fn close(&mut self) {}

    /// Returns whether map keys become column names instead of fields.
    fn names_keys(&self) -> bool {
        false
    }
}

pub(crate) struct FlatteningSerializer<R>(pub(crate) R);

impl<R: Row> FlatteningSerializer<R> {
    #[inline]
    fn number(&mut self, mut number: u128, negative: bool) -> Result<(), Error> {
        let mut digits = [0u8; 40];
        let mut start = digits.len();
        loop {
            start -= 1;
            digits[start] = b'0' + u8::try_from(number % 10).expect("a digit");
            number /= 10;
            if number == 0 {
                break;
            }
        }
        if negative {
            start -= 1;
            digits[start] = b'-';
        }
        self.0.value(&digits[start..])
    }

    /// Formats like `number`, but with native 64-bit division.
    #[inline]
    fn unsigned(&mut self, mut number: u64) -> Result<(), Error> {
        let mut digits = [0u8; 20];
        let mut start = digits.len();
        loop {
            start -= 1;
            digits[start] = b'0' + u8::try_from(number % 10).expect("a digit");
            number /= 10;
            if number == 0 {
                break;
            }
        }
        self.0.value(&digits[start..])
    }

    /// Starts an enum variant with data, writing its name as the first field.
    fn variant(&mut self, name: &str) -> Result<(), Error> {
        self.0.text(name.as_bytes())?;
        self.0.open();
        Ok(())
    }
}

macro_rules! small_unsigned {
    ($($method:ident: $type:ty)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<(), Error> {
            self.unsigned(u64::from(value))
        }
    )*};
}

macro_rules! signed {
    ($($method:ident: $type:ty)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<(), Error> {
            self.number(u128::from(value.unsigned_abs()), value < 0)
        }
    )*};
}

impl<R: Row> Serializer for &mut FlatteningSerializer<R> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    small_unsigned!(serialize_u8: u8 serialize_u16: u16 serialize_u32: u32 serialize_u64: u64);
    signed!(serialize_i8: i8 serialize_i16: i16 serialize_i32: i32 serialize_i64: i64 serialize_i128: i128);

    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        self.number(value, false)
    }
    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.0.value(if value { b"true" } else { b"false" })
    }
    fn serialize_f32(self, value: f32) -> Result<(), Error> {
        self.0.float(value)
    }
    fn serialize_f64(self, value: f64) -> Result<(), Error> {
        self.0.float(value)
    }
    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }
    #[inline]
    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.0.text(value.as_bytes())
    }
    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        self.0.text(value)
    }
    fn serialize_none(self) -> Result<(), Error> {
        self.0.value(b"")
    }
    fn serialize_some<V: ?Sized + Serialize>(self, value: &V) -> Result<(), Error> {
        value.serialize(self)
    }
    fn serialize_unit(self) -> Result<(), Error> {
        self.0.value(b"")
    }
    fn serialize_unit_struct(self, name: &'static str) -> Result<(), Error> {
        self.serialize_str(name)
    }
    fn serialize_unit_variant(self, _name: &'static str, _index: u32, variant: &'static str) -> Result<(), Error> {
        self.serialize_str(variant)
    }
    fn serialize_newtype_struct<V: ?Sized + Serialize>(self, _name: &'static str, value: &V) -> Result<(), Error> {
        value.serialize(self)
    }
    fn serialize_newtype_variant<V: ?Sized + Serialize>(
        self,
        _name: &'static str,
        _index: u32,
        variant: &'static str,
        value: &V,
    ) -> Result<(), Error> {
        self.variant(variant)?;
        self.0.part(None);
        value.serialize(&mut *self)?;
        self.0.close();
        Ok(())
    }
    fn serialize_seq(self, _len: Option<usize>) -> Result<Self, Error> {
        self.0.open();
        Ok(self)
    }
    #[inline]
    fn serialize_tuple(self, _len: usize) -> Result<Self, Error> {
        self.0.open();
        Ok(self)
    }
    fn serialize_tuple_struct(self, _name: &'static str, _len: usize) -> Result<Self, Error> {
        self.0.open();
        Ok(self)
    }
    fn serialize_tuple_variant(
        self,
        _name: &'static str,
        _index: u32,
        variant: &'static str,
        _len: usize,
    ) -> Result<Self, Error> {
        self.variant(variant)?;
        Ok(self)
    }
    fn serialize_map(self, _len: Option<usize>) -> Result<Self, Error> {
        self.0.open();
        Ok(self)
    }
    #[inline]
    fn serialize_struct(self, _name: &'static str, _len: usize) -> Result<Self, Error> {
        self.0.open();
        Ok(self)
    }
    fn serialize_struct_variant(
        self,
        _name: &'static str,
        _index: u32,
        variant: &'static str,
        _len: usize,
    ) -> Result<Self, Error> {
        self.variant(variant)?;
        Ok(self)
    }
}

macro_rules! compound {
    ($($trait:ident: $method:ident $(($key:ident))?),* $(,)?) => {$(
        impl<R: Row> ser::$trait for &mut FlatteningSerializer<R> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<V: ?Sized + Serialize>(&mut self, $($key: &'static str,)? value: &V) -> Result<(), Error> {
                self.0.part([$($key)?].first().copied());
                value.serialize(&mut **self)
            }

            #[inline]
            fn end(self) -> Result<(), Error> {
                self.0.close();
                Ok(())
            }
        }
    )*};
}
compound!(
    SerializeSeq: serialize_element,
    SerializeTuple: serialize_element,
    SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field,
    SerializeStruct: serialize_field (name),
    SerializeStructVariant: serialize_field (name),
);

impl<R: Row> ser::SerializeMap for &mut FlatteningSerializer<R> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<V: ?Sized + Serialize>(&mut self, key: &V) -> Result<(), Error> {
        if !self.0.names_keys() {
            self.0.part(None);
            return key.serialize(&mut **self);
        }
        let mut name = FlatteningSerializer(KeyNameSerializer(Vec::new()));
        key.serialize(&mut name)?;
        self.0.part(Some(&String::from_utf8_lossy(&name.0.0)));
        Ok(())
    }

    fn serialize_value<V: ?Sized + Serialize>(&mut self, value: &V) -> Result<(), Error> {
        if !self.0.names_keys() {
            self.0.part(None);
        }
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Error> {
        self.0.close();
        Ok(())
    }
}

/// Renders a map key as a column name.
struct KeyNameSerializer(Vec<u8>);

impl Row for KeyNameSerializer {
    fn text(&mut self, text: &[u8]) -> Result<(), Error> {
        self.0.extend_from_slice(text);
        Ok(())
    }

    fn value(&mut self, value: &[u8]) -> Result<(), Error> {
        self.text(value)
    }
}

pub(super) fn is_finite(record: &impl Serialize) -> bool {
    struct FiniteFloatCheck(bool);

    impl Row for FiniteFloatCheck {
        fn text(&mut self, _text: &[u8]) -> Result<(), Error> {
            Ok(())
        }

        fn value(&mut self, _value: &[u8]) -> Result<(), Error> {
            Ok(())
        }

        fn float(&mut self, value: impl fmt::Display + Into<f64>) -> Result<(), Error> {
            self.0 &= value.into().is_finite();
            Ok(())
        }
    }

    let mut fields = FlatteningSerializer(FiniteFloatCheck(true));
    record.serialize(&mut fields).is_err() || fields.0.0
}
