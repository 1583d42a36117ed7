//! Deserializes a row from the texts of its values, by column name.

use std::borrow::Cow;

use postgres::types::{Kind, Type};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde_json::Error;
use tidemill::{UserError, permanent};

use crate::table::Column;

pub(super) fn decode<T: DeserializeOwned>(
    table: &str,
    key: &[String],
    columns: &[Column],
    values: &[Option<&str>],
) -> Result<T, UserError> {
    let (mut rest, mut current) = (columns.iter().zip(values), None);
    let fields = std::iter::from_fn(|| {
        current = rest.next();
        let (column, text) = current?;
        let of = Type::from_oid(column.type_oid).unwrap_or(Type::TEXT);
        Some((column.name.as_str(), Value { text: text.map(Cow::from), of }))
    });
    T::deserialize(MapDeserializer::new(fields)).map_err(|error: Error| {
        let column = current.map(|(column, _)| format!(", column {}", column.name)).unwrap_or_default();
        permanent(format!("read table {table}, row {key:?}{column}: {error}; make the record's type fit the table"))
    })
}

struct Value<'a> {
    /// `None` is NULL.
    text: Option<Cow<'a, str>>,
    of: Type,
}

impl Value<'_> {
    fn text(&self) -> Result<&str, Error> {
        self.text.as_deref().ok_or_else(|| Error::custom("NULL needs an Option"))
    }

    fn parse<N: std::str::FromStr>(&self) -> Result<N, Error> {
        let text = self.text()?;
        text.parse().map_err(|_| Error::custom(format!("{text:.40} is no {}", std::any::type_name::<N>())))
    }

    fn json(&self) -> Result<serde_json::Value, Error> {
        serde_json::from_str(self.text()?)
    }
}

/// Splits an array of one dimension, such as `{a,"b c",NULL}`. Returns `None` for any other text.
fn elements(text: &str, of: &Type) -> Option<Vec<Value<'static>>> {
    let (mut letters, mut elements) = (text.strip_prefix('{')?.strip_suffix('}')?.chars().peekable(), Vec::new());
    while let Some(&first) = letters.peek() {
        let (mut text, mut is_quoted) = (String::new(), false);
        while let Some(letter) = letters.next() {
            match (letter, is_quoted) {
                ('"', _) => is_quoted = !is_quoted,
                ('\\', _) => text.push(letters.next()?),
                (',', false) => break,
                ('{', false) => return None,
                _ => text.push(letter),
            }
        }
        elements.push(Value { text: (first == '"' || text != "NULL").then_some(text.into()), of: of.clone() });
    }
    Some(elements)
}

impl IntoDeserializer<'_, Error> for Value<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.parse()?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Value<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.of {
            _ if self.text.is_none() => visitor.visit_unit(),
            Type::BOOL => visitor.visit_bool(self.text()? == "t"),
            Type::INT2 | Type::INT4 | Type::INT8 => self.deserialize_i64(visitor),
            Type::FLOAT4 | Type::FLOAT8 => self.deserialize_f64(visitor),
            Type::JSON | Type::JSONB => self.json()?.deserialize_any(visitor),
            Type::BYTEA => {
                let bytes = hex::decode(self.text()?.trim_start_matches("\\x")).map_err(Error::custom)?;
                bytes.into_deserializer().deserialize_any(visitor)
            }
            _ => {
                let Kind::Array(of) = self.of.kind() else { return self.deserialize_str(visitor) };
                let elements = elements(self.text()?, of).ok_or_else(|| Error::custom("this array needs a String"))?;
                SeqDeserializer::new(elements.into_iter()).deserialize_any(visitor)
            }
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.of {
            // Date libraries read RFC 3339.
            Type::TIMESTAMP | Type::TIMESTAMPTZ => {
                visitor.visit_string(self.text()?.replacen(' ', "T", 1).replace("+00", "Z"))
            }
            _ => visitor.visit_str(self.text()?),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.text.is_some() { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _name: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.of {
            Type::JSON | Type::JSONB => self.json()?.deserialize_enum(name, variants, visitor),
            _ => visitor.visit_enum(self.text()?.into_deserializer()),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    numbers! {
        deserialize_i8 visit_i8 deserialize_i16 visit_i16 deserialize_i32 visit_i32 deserialize_i64 visit_i64
        deserialize_u8 visit_u8 deserialize_u16 visit_u16 deserialize_u32 visit_u32 deserialize_u64 visit_u64
        deserialize_i128 visit_i128 deserialize_u128 visit_u128 deserialize_f32 visit_f32 deserialize_f64 visit_f64
    }

    serde::forward_to_deserialize_any! {
        bool char bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier
    }
}
