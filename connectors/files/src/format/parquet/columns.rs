//! Derives the columns of written files from the record's type.

use tidemill_types::{Error, Field, FieldNames, RecordTypeInfo, Schema, Shape, TimeUnit, Type, Value};

/// The user's wish for a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldTypeOverride {
    Timestamp,
    Nanoseconds,
    Decimal { precision: u8, scale: u8 },
}

struct SchemaBuilder<'a> {
    schema: Schema,
    /// The choices that have not met their field yet.
    choices: Vec<(String, FieldTypeOverride)>,
    conversion: &'a RecordTypeInfo,
}

/// Returns the schema. A record tells which of a field's names is no alias.
pub(super) fn schema(
    conversion: &RecordTypeInfo,
    first: &Value<'_>,
    choices: &[(String, FieldTypeOverride)],
) -> Result<Schema, Error> {
    let mut columns = SchemaBuilder { schema: Schema::default(), choices: choices.to_vec(), conversion };
    columns.schema.root = columns.add(&conversion.shape, Some(first), "")?;
    if !matches!(columns.schema.types[columns.schema.root], Type::Record(..)) {
        return Err(Error::new("the record is not a struct"));
    }
    columns.choices.first().map_or(Ok(columns.schema), |(name, _)| {
        Err(Error::new(format!("a Parquet column option names {name:?}, but the record has no such field")))
    })
}

impl SchemaBuilder<'_> {
    fn add(&mut self, shape: &Shape, sample: Option<&Value<'_>>, path: &str) -> Result<usize, Error> {
        let items = if let Some(Value::List(items)) = sample { items.as_slice() } else { &[] };
        let entry = if let Some(Value::Map(entries)) = sample { entries.first() } else { None };
        let of = match shape {
            Shape::Optional(_) => {
                Type::Union(vec![self.schema.add(Type::Null), self.add(shape.required(), sample, path)?])
            }
            Shape::List(shape) => Type::List(self.add(shape, items.first(), path)?),
            Shape::Map(key, value) if !matches!(**key, Shape::Optional(_)) => Type::Map {
                key: self.add(key, None, "")?,
                value: self.add(value, entry.map(|(_, value)| value), path)?,
            },
            Shape::Tuple(parts) => self.record(
                parts.iter().enumerate().map(|(at, part)| (vec![at.to_string()], part)).collect(),
                sample,
                path,
            )?,
            Shape::Struct(fields) => {
                let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
                self.record(fields.iter().map(|field| (names(&field.names), &field.shape)).collect(), sample, path)?
            }
            Shape::Map(..) | Shape::Any | Shape::Flattened | Shape::Unit => {
                return Err(Error::new("its type has no fixed columns; use a struct without flatten, or a String"));
            }
            Shape::Enum(_, variants) if variants.iter().any(|(_, data)| *data != Shape::Unit) => {
                return Err(Error::new("Parquet has no column for an enum with data"));
            }
            Shape::Enum(..) | Shape::Text => self.chosen(shape, Type::Text, path)?,
            Shape::Bool => Type::Bool,
            Shape::Int { bits: 128, .. } => {
                self.chosen(shape, Type::Decimal { precision: 38, scale: 0, size: None }, path)?
            }
            Shape::Int { bits, is_signed } => {
                self.chosen(shape, Type::Int { bits: *bits, is_signed: *is_signed }, path)?
            }
            Shape::Epoch(_) => self.chosen(shape, Type::Int { bits: 64, is_signed: true }, path)?,
            Shape::Float => self.chosen(shape, Type::Float, path)?,
            Shape::Double => self.chosen(shape, Type::Double, path)?,
            Shape::Decimal => self.chosen(shape, Type::Decimal { precision: 38, scale: 9, size: None }, path)?,
            Shape::Bytes => Type::Bytes,
            Shape::Uuid => Type::UuidBytes { is_fixed: true },
            Shape::Date => Type::Date,
            Shape::Time => self.chosen(shape, Type::Time(TimeUnit::Microseconds), path)?,
            Shape::DateTime { is_utc } => {
                self.chosen(shape, Type::Timestamp { unit: TimeUnit::Microseconds, is_utc: *is_utc }, path)?
            }
        };
        Ok(self.schema.add(of))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "other values have no named parts")]
    fn record(
        &mut self,
        mut parts: Vec<(Vec<String>, &Shape)>,
        sample: Option<&Value<'_>>,
        path: &str,
    ) -> Result<Type, Error> {
        let find = |name: &String| match sample? {
            Value::Struct(_, given) => given.iter().find(|(own, _)| own == name).map(|(_, value)| value),
            Value::List(items) => items.get(name.parse::<usize>().ok()?),
            _ => None,
        };
        let mut fields = Vec::new();
        for (names, shape) in &mut parts {
            names.sort_by_key(|name| find(name).is_none());
            let name = &names[0];
            if names.len() > 1 && find(name).is_none() {
                return Err(Error::new(format!(
                    "cannot choose a column name among {names:?}: the field has serde aliases; remove the aliases"
                )));
            }
            let of = self.add(shape, find(name), format!("{path}.{name}").trim_start_matches('.'));
            fields.push(Field { of: of.map_err(|error| error.within(name))?, default: None });
        }
        if fields.is_empty() {
            return Err(Error::new("Parquet has no struct without fields"));
        }
        Ok(Type::Record(FieldNames::new(String::new(), parts.into_iter().map(|(names, _)| names).collect()), fields))
    }

    fn chosen(&mut self, shape: &Shape, otherwise: Type, path: &str) -> Result<Type, Error> {
        let Some((_, choice)) = self.choices.extract_if(.., |(name, _)| name == path).last() else {
            return Ok(otherwise);
        };
        let timestamp = |unit, is_utc| Type::Timestamp {
            unit: if unit == TimeUnit::Seconds { TimeUnit::Milliseconds } else { unit },
            is_utc,
        };
        Ok(match (choice, shape) {
            (FieldTypeOverride::Timestamp, Shape::Int { bits: 64, .. }) => {
                timestamp(self.conversion.integer_times.unwrap_or(TimeUnit::Milliseconds), true)
            }
            (FieldTypeOverride::Timestamp, Shape::Epoch(unit)) => timestamp(*unit, true),
            (FieldTypeOverride::Timestamp, Shape::DateTime { .. }) => otherwise,
            (FieldTypeOverride::Nanoseconds, Shape::DateTime { is_utc }) => timestamp(TimeUnit::Nanoseconds, *is_utc),
            (FieldTypeOverride::Nanoseconds, Shape::Time) => Type::Time(TimeUnit::Nanoseconds),
            (
                FieldTypeOverride::Decimal { precision: precision @ 1..=38, scale },
                Shape::Decimal | Shape::Text | Shape::Int { .. } | Shape::Float | Shape::Double,
            ) if scale <= precision => Type::Decimal { precision: precision.into(), scale: scale.into(), size: None },
            (FieldTypeOverride::Timestamp, _) => return Err(Error::new("Parquet::timestamp needs an i64")),
            (FieldTypeOverride::Nanoseconds, _) => {
                return Err(Error::new("Parquet::nanoseconds needs a time of chrono"));
            }
            (FieldTypeOverride::Decimal { .. }, _) => {
                return Err(Error::new("Parquet::decimal needs a number, and a scale within 1 to 38 digits"));
            }
        })
    }
}
