//! The parts of lists, maps and enums, as serde asks for them.

use serde::de::{self, DeserializeSeed, Deserializer, Visitor};

use super::{RecordTypeInfo, ValueDeserializer};
use crate::{Error, Shape, Value};

pub(super) struct SeqDeserializer<'a, I> {
    items: I,
    conversion: &'a RecordTypeInfo,
}

impl<'a, I: ExactSizeIterator<Item = Value<'a>>> SeqDeserializer<'a, I> {
    pub(super) fn visit<'de, V: Visitor<'de>>(
        items: I,
        conversion: &'a RecordTypeInfo,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut items = Self { items, conversion };
        let list = visitor.visit_seq(&mut items)?;
        match items.items.len() {
            0 => Ok(list),
            left => Err(Error::new(format!("the list has {left} more elements than the target type takes"))),
        }
    }
}

impl<'de, 'a, I: ExactSizeIterator<Item = Value<'a>>> de::SeqAccess<'de> for SeqDeserializer<'a, I> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.items
            .next()
            .map(|value| seed.deserialize(ValueDeserializer { value, conversion: self.conversion }))
            .transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

pub(super) struct MapDeserializer<'a, I> {
    entries: I,
    /// The entry whose key was read.
    current: (Value<'a>, Value<'a>),
    conversion: &'a RecordTypeInfo,
}

impl<'a, I> MapDeserializer<'a, I> {
    pub(super) fn new(entries: I, conversion: &'a RecordTypeInfo) -> Self {
        Self { entries, current: (Value::Null, Value::Null), conversion }
    }
}

impl<'de, 'a, I: Iterator<Item = (Value<'a>, Value<'a>)>> de::MapAccess<'de> for MapDeserializer<'a, I> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(entry) = self.entries.next() else { return Ok(None) };
        self.current = entry;
        seed.deserialize(ValueDeserializer { value: self.current.0.clone(), conversion: self.conversion }).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let value = std::mem::replace(&mut self.current.1, Value::Null);
        seed.deserialize(ValueDeserializer { value, conversion: self.conversion }).map_err(|error| {
            match &self.current.0 {
                Value::Text(name) => error.within(name),
                _ => error,
            }
        })
    }
}

pub(super) struct VariantDeserializer<'a> {
    name: &'static str,
    data: ValueDeserializer<'a>,
}

impl<'a> VariantDeserializer<'a> {
    /// Chooses the variant by the name of the value's type, by its symbol, or as the only variant that can hold it.
    pub(super) fn choose(
        reader: ValueDeserializer<'a>,
        name: &str,
        variants: &'static [&'static str],
    ) -> Result<Self, Error> {
        let conversion = reader.conversion;
        let (branch, value) = match reader.value {
            Value::Branch(branch, value) => (Some(branch), *value),
            Value::Row(names, values) => (Some(names.record.as_str()), Value::Row(names, values)),
            Value::Null => (Some("null"), Value::Null),
            value => (None, value),
        };
        let exact = |wanted: &str| variants.iter().copied().find(|variant| *variant == wanted);
        let similar = |wanted: &str| variants.iter().copied().find(|variant| variant.eq_ignore_ascii_case(wanted));
        let chosen = |name, value| Ok(Self { name, data: ValueDeserializer { value, conversion } });
        let full = if let Value::Row(names, _) = &value { names.full_names.first() } else { None };
        let by_name = |branch| exact(branch).or_else(|| similar(branch));
        if let Some(variant) = full.and_then(|full| exact(full)).or_else(|| branch.and_then(by_name)) {
            return chosen(variant, value);
        }
        if let Value::Text(symbol) = &value
            && let Some(variant) = exact(symbol)
        {
            return chosen(variant, Value::Null);
        }
        let shapes = match conversion.shape.find(&|shape| matches!(shape, Shape::Enum(own, _) if *own == name)) {
            Some(Shape::Enum(_, shapes)) => shapes.as_slice(),
            _ => &[],
        };
        let mut fitting = shapes.iter().filter(|(_, shape)| holds(shape, &value));
        match (fitting.next(), fitting.next(), value) {
            (Some((variant, _)), None, value) => chosen(variant, value),
            (_, _, value) => {
                // An enum with `#[serde(other)]` takes unknown symbols, which serde's own error would name otherwise.
                if let (Value::Text(_), None) =
                    (&value, branch.filter(|_| shapes.iter().any(|(_, shape)| *shape != Shape::Unit)))
                {
                    return chosen("", value);
                }
                let what = branch.map_or_else(|| value.describe(), |branch| format!("the type {branch}"));
                Err(Error::new(format!("{what} fits no single variant of {name}; rename one of {variants:?} to match")))
            }
        }
    }
}

/// Tells whether a variant's data is of a value's kind. Records are matched only by name.
fn holds(shape: &Shape, value: &Value<'_>) -> bool {
    matches!(
        (shape, value),
        (Shape::Bool, Value::Bool(_))
            | (Shape::Int { .. }, Value::Int(_))
            | (Shape::Float | Shape::Double, Value::Float(_) | Value::Double(_))
            | (Shape::Text, Value::Text(_))
            | (Shape::Bytes, Value::Bytes(_))
            | (Shape::Decimal, Value::Decimal(_))
            | (Shape::Uuid, Value::Uuid(_))
            | (Shape::Date, Value::Date(_))
            | (Shape::Time, Value::Time(..))
            | (Shape::DateTime { .. } | Shape::Epoch(_), Value::Timestamp { .. })
            | (Shape::List(_), Value::List(_))
            | (Shape::Map(..), Value::Map(_))
    )
}

impl<'de> de::EnumAccess<'de> for VariantDeserializer<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, Self), Error> {
        let is_unknown_symbol = self.name.is_empty();
        let value = if is_unknown_symbol {
            std::mem::replace(&mut self.data.value, Value::Null)
        } else {
            Value::Text(self.name.into())
        };
        Ok((seed.deserialize(ValueDeserializer { value, conversion: self.data.conversion })?, self))
    }
}

impl<'de> de::VariantAccess<'de> for VariantDeserializer<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        match &self.data.value {
            Value::Null | Value::Row(..) => Ok(()),
            value => Err(Error::new(format!("the unit variant {} cannot hold {}", self.name, value.describe()))),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.data)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.data.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.data.deserialize_struct(self.name, fields, visitor)
    }
}
