//! The structure of a record type, as its `Deserialize` reveals it.

#![expect(clippy::wildcard_enum_match_arm, reason = "most shapes have no parts")]

mod probe;

use serde::de::DeserializeOwned;

use crate::{TimeUnit, Value};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    /// A type that looks at the data first, such as `serde_json::Value`; or a type that contains itself.
    Any,
    /// A struct with `#[serde(flatten)]`, which does not reveal its fields.
    Flattened,
    Unit,
    Bool,
    Int {
        bits: u8,
        is_signed: bool,
    },
    Float,
    Double,
    Text,
    Bytes,
    Decimal,
    Uuid,
    Date,
    Time,
    DateTime {
        is_utc: bool,
    },
    /// A time that serializes as a number, through `chrono::serde`.
    Epoch(TimeUnit),
    Optional(Box<Shape>),
    List(Box<Shape>),
    Tuple(Vec<Shape>),
    Map(Box<Shape>, Box<Shape>),
    Struct(Vec<FieldShape>),
    /// The enum's name, and each variant's name and data.
    Enum(&'static str, Vec<(&'static str, Shape)>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldShape {
    /// The field's name and its aliases, in no order.
    pub names: Vec<&'static str>,
    pub shape: Shape,
}

impl Shape {
    pub fn of<T: DeserializeOwned>() -> Self {
        probe::explore::<T>(&mut Vec::new(), &mut Vec::new())
    }

    /// Returns a struct's fields. `None` for any other type, also for a struct with `#[serde(flatten)]`.
    pub fn fields(&self) -> Option<&[FieldShape]> {
        if let Self::Struct(fields) = self { Some(fields) } else { None }
    }

    pub fn field(&self, name: &str) -> Option<&Self> {
        Some(&self.fields()?.iter().find(|field| field.names.contains(&name))?.shape)
    }

    /// Returns the shape inside any `Option`.
    pub fn required(&self) -> &Self {
        if let Self::Optional(inner) = self { inner.required() } else { self }
    }

    /// Returns the first part, at any depth, that is wanted.
    pub fn find(&self, is_wanted: &dyn Fn(&Self) -> bool) -> Option<&Self> {
        match self {
            _ if is_wanted(self) => Some(self),
            Self::Optional(inner) | Self::List(inner) => inner.find(is_wanted),
            Self::Map(key, value) => key.find(is_wanted).or_else(|| value.find(is_wanted)),
            Self::Tuple(parts) => parts.iter().find_map(|part| part.find(is_wanted)),
            Self::Struct(fields) => fields.iter().find_map(|field| field.shape.find(is_wanted)),
            Self::Enum(_, variants) => variants.iter().find_map(|(_, shape)| shape.find(is_wanted)),
            _ => None,
        }
    }

    /// Restores the kinds that serializing has turned into plain texts and numbers.
    pub(crate) fn mark(&self, value: &mut Value<'_>) {
        match (self.required(), &mut *value) {
            (Self::Uuid, Value::Text(text)) => {
                if let Ok(id) = text.parse() {
                    *value = Value::Uuid(id);
                }
            }
            (Self::Decimal, Value::Text(text)) => *value = Value::Decimal(text.as_ref().to_owned()),
            (Self::Epoch(unit), Value::Int(count)) => {
                *value = Value::Timestamp { count: *count, unit: *unit, is_utc: true }
            }
            (Self::List(shape), Value::List(items)) => items.iter_mut().for_each(|item| shape.mark(item)),
            (Self::Tuple(shapes), Value::List(items)) => {
                shapes.iter().zip(items).for_each(|(shape, item)| shape.mark(item))
            }
            (Self::Map(_, shape), Value::Map(entries)) => entries.iter_mut().for_each(|(_, item)| shape.mark(item)),
            (shape @ Self::Struct(_), Value::Struct(_, fields)) => {
                for (name, item) in fields {
                    shape.field(name).into_iter().for_each(|shape| shape.mark(item));
                }
            }
            (Self::Enum(_, variants), Value::Variant(name, Some(item))) => {
                variants.iter().filter(|(own, _)| own == name).for_each(|(_, shape)| shape.mark(item));
            }
            _ => {}
        }
    }

    /// Returns a sample without a `None` or an empty list, which shows all names.
    pub(crate) fn full_sample(&self) -> Value<'static> {
        let entry = |field: &FieldShape| (Value::Text(field.names[0].into()), field.shape.full_sample());
        match self.required() {
            Self::List(item) => Value::List(vec![item.full_sample()]),
            Self::Map(key, value) => Value::Map(vec![(key.sample(), value.full_sample())]),
            Self::Tuple(parts) => Value::List(parts.iter().map(Self::full_sample).collect()),
            Self::Struct(fields) => Value::Map(fields.iter().map(entry).collect()),
            other => other.sample(),
        }
    }

    /// Returns a value that this type probably accepts.
    fn sample(&self) -> Value<'static> {
        match self {
            Self::Any | Self::Flattened | Self::Unit | Self::Optional(_) => Value::Null,
            Self::Bool | Self::Int { .. } | Self::Float | Self::Double | Self::Epoch(_) => Value::Int(1),
            Self::Text | Self::Decimal => Value::Text("1".into()),
            Self::Uuid => Value::Uuid(uuid::Uuid::nil()),
            Self::Date => Value::Date(0),
            Self::Time => Value::Time(0, TimeUnit::Seconds),
            Self::DateTime { is_utc } => Value::Timestamp { count: 0, unit: TimeUnit::Seconds, is_utc: *is_utc },
            Self::Bytes | Self::List(_) => Value::List(Vec::new()),
            Self::Map(..) => Value::Map(Vec::new()),
            Self::Tuple(parts) => Value::List(parts.iter().map(Self::sample).collect()),
            Self::Struct(fields) => Value::Map(
                fields.iter().map(|field| (Value::Text(field.names[0].into()), field.shape.sample())).collect(),
            ),
            Self::Enum(_, variants) => {
                variants.first().map_or(Value::Null, |(name, shape)| Value::Branch(name, Box::new(shape.sample())))
            }
        }
    }
}
