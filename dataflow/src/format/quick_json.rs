//! Reads the usual parts of a JSON record faster than serde_json: structs, lists, integers and strings without escapes.
//!
//! Each other value is cut out and given to serde_json. After any error, serde_json reads the whole record again. So
//! values and messages are always serde_json's.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Result};

use super::JsonScanner;

/// Deeper records are left to serde_json, which limits the recursion.
const DEPTH_MAX: u8 = 16;

/// Has the same result as `serde_json::from_str`.
#[inline]
pub(super) fn from_str<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T> {
    let mut reader = Reader { scanner: JsonScanner::new(json), depth: 0, has_failed: false };
    match T::deserialize(&mut reader) {
        Ok(record) if !reader.has_failed && reader.scanner.peek().is_none() => Ok(record),
        Ok(_) | Err(_) => again(json),
    }
}

#[cold]
fn again<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T> {
    serde_json::from_str(json)
}

struct Reader<'a> {
    scanner: JsonScanner<'a>,
    depth: u8,
    /// Set by each error, because a type may swallow one.
    has_failed: bool,
}

impl<'a> Reader<'a> {
    #[cold]
    fn fail(&mut self) -> Error {
        self.has_failed = true;
        Error::custom("")
    }

    #[inline(always)]
    fn noting<V>(&mut self, result: Result<V>) -> Result<V> {
        if result.is_err() {
            self.has_failed = true;
        }
        result
    }

    /// Lets serde_json read the next value.
    #[inline(never)]
    fn pass<V>(
        &mut self,
        read: impl FnOnce(&mut serde_json::Deserializer<serde_json::de::StrRead<'a>>) -> Result<V>,
    ) -> Result<V> {
        let value = if self.depth == 0 { Some(self.scanner.take_rest()) } else { self.scanner.cut() };
        let Some(value) = value else { return Err(self.fail()) };
        let mut reader = serde_json::Deserializer::from_str(value);
        let result = read(&mut reader).and_then(|value| reader.end().map(|()| value));
        self.noting(result)
    }

    /// Reads the members of an object or a list, whose opening bracket was taken.
    #[inline(always)]
    fn nested<V>(&mut self, closing: u8, read: impl FnOnce(JsonMemberAccess<'_, 'a>) -> Result<V>) -> Result<V> {
        if self.depth == DEPTH_MAX {
            return Err(self.fail());
        }
        self.depth += 1;
        let result = read(JsonMemberAccess { reader: self, closing, is_first: true });
        self.depth -= 1;
        if result.is_err() || self.scanner.takes(closing) { self.noting(result) } else { Err(self.fail()) }
    }
}

macro_rules! integers {
    ($($method:ident)*) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            match self.scanner.integer() {
                Some(value @ 0..) => self.noting(visitor.visit_u64(value.cast_unsigned())),
                Some(value) => self.noting(visitor.visit_i64(value)),
                None => self.pass(|reader| reader.$method(visitor)),
            }
        })*
    };
}

macro_rules! strings {
    ($($method:ident)*) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            match self.scanner.string() {
                Some(text) => self.noting(visitor.visit_borrowed_str(text)),
                None => self.pass(|reader| reader.$method(visitor)),
            }
        })*
    };
}

macro_rules! passed {
    ($($method:ident($($name:ident: $type:ty),*))*) => {
        $(fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value> {
            self.pass(|reader| reader.$method($($name,)* visitor))
        })*
    };
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    integers!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    integers!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    strings!(deserialize_str deserialize_string deserialize_identifier);
    passed! {
        deserialize_any() deserialize_u128() deserialize_i128() deserialize_f32() deserialize_f64() deserialize_char()
        deserialize_bytes() deserialize_byte_buf() deserialize_unit() deserialize_map()
        deserialize_unit_struct(name: &'static str)
        deserialize_tuple(length: usize)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    #[inline]
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let truth = self.scanner.takes_word("true");
        if truth || self.scanner.takes_word("false") {
            self.noting(visitor.visit_bool(truth))
        } else {
            Err(self.fail())
        }
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let result =
            if self.scanner.takes_word("null") { visitor.visit_none() } else { visitor.visit_some(&mut *self) };
        self.noting(result)
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        // Such a name asks serde_json for a value's raw text.
        if name.starts_with('$') {
            return self.pass(|reader| reader.deserialize_newtype_struct(name, visitor));
        }
        let result = visitor.visit_newtype_struct(&mut *self);
        self.noting(result)
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.scanner.takes(b'[') {
            self.nested(b']', |members| visitor.visit_seq(members))
        } else {
            Err(self.fail())
        }
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if self.scanner.takes(b'{') {
            self.nested(b'}', |members| visitor.visit_map(members))
        } else {
            self.pass(|reader| reader.deserialize_struct(name, fields, visitor))
        }
    }

    #[inline]
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.scanner.string().is_none() && self.scanner.integer().is_none() {
            self.pass(|reader| IgnoredAny::deserialize(reader))?;
        }
        self.noting(visitor.visit_unit())
    }
}

struct JsonMemberAccess<'r, 'a> {
    reader: &'r mut Reader<'a>,
    closing: u8,
    is_first: bool,
}

impl JsonMemberAccess<'_, '_> {
    /// Takes the comma before the next member. Returns false at the end, where the caller expects the bracket.
    #[inline(always)]
    fn has_next(&mut self) -> bool {
        if std::mem::take(&mut self.is_first) {
            self.reader.scanner.peek() != Some(self.closing)
        } else {
            self.reader.scanner.takes(b',')
        }
    }
}

impl<'de> SeqAccess<'de> for JsonMemberAccess<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.has_next() { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }
}

impl<'de> MapAccess<'de> for JsonMemberAccess<'_, 'de> {
    type Error = Error;

    #[inline(always)]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if !self.has_next() {
            return Ok(None);
        }
        match self.reader.scanner.string() {
            Some(key) => self.reader.noting(seed.deserialize(BorrowedStrDeserializer::new(key)).map(Some)),
            None if self.reader.scanner.peek() == Some(b'"') => {
                self.reader.pass(|reader| seed.deserialize(reader).map(Some))
            }
            None => Err(self.reader.fail()),
        }
    }

    #[inline(always)]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        if self.reader.scanner.takes(b':') { seed.deserialize(&mut *self.reader) } else { Err(self.reader.fail()) }
    }
}

#[cfg(test)]
mod tests;
