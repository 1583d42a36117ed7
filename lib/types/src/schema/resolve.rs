//! Adapts a writer's values to a reader's schema: its fields, aliases, defaults and symbols.

#![expect(clippy::wildcard_enum_match_arm, reason = "values of other types are converted when they become a record")]

use serde_json::Value as Json;

use super::{DEPTH_MAX, Schema, Type};
use crate::{Error, FieldNames, Value};

impl Schema {
    /// Gives a value the fields and symbols of this schema.
    ///
    /// # Errors
    /// A field has no default, or a symbol or a branch is unknown.
    pub fn resolve<'a>(&'a self, value: Value<'a>) -> Result<Value<'a>, Error> {
        self.adapt(value, self.root, 0)
    }

    fn adapt<'a>(&'a self, value: Value<'a>, of: usize, depth: usize) -> Result<Value<'a>, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::new(format!("the record has more than {DEPTH_MAX} levels")));
        }
        let inner = |value, of: usize| self.adapt(value, of, depth + 1);
        Ok(match (&self.types[of], value) {
            (Type::Union(branches), value) => {
                let (name, value) = match value {
                    Value::Branch(name, value) => (Some(name), *value),
                    Value::Row(names, values) => (Some(names.record.as_str()), Value::Row(names, values)),
                    Value::Null => return Ok(Value::Null),
                    value => (None, value),
                };
                let choices: Vec<_> = branches.iter().filter(|branch| self.types[**branch] != Type::Null).collect();
                let find = |is_wanted: &dyn Fn(&Type) -> bool| choices.iter().find(|at| is_wanted(&self.types[***at]));
                let found = match &value {
                    Value::Row(written, _) => [true, false].into_iter().find_map(|is_strict| {
                        find(&|of| matches!(of, Type::Record(own, _) if continues(own, written, is_strict)))
                    }),
                    _ => find(&|of| Some(of.name()) == name),
                };
                match (found, &choices[..]) {
                    (_, [only]) => inner(value, **only)?,
                    (Some(branch), _) => Value::Branch(self.types[**branch].name(), Box::new(inner(value, **branch)?)),
                    (None, _) if !matches!(value, Value::Row(..)) => value,
                    (None, _) => {
                        return Err(Error::new(format!(
                            "the reader schema's union has no branch for {}",
                            value.describe()
                        )));
                    }
                }
            }
            (_, Value::Branch(_, value)) => inner(*value, of)?,
            (Type::Record(names, fields), Value::Row(written, values)) => {
                names.check_writer(written)?;
                let mut values: Vec<_> = values.into_iter().map(Some).collect();
                let mut field = |own: &[String], field: &super::Field| {
                    let at = own.iter().find_map(|name| (0..values.len()).find(|at| written.name(*at) == name));
                    match (at.and_then(|at| values[at].take()), &field.default) {
                        (Some(value), _) => inner(value, field.of),
                        (None, Some(default)) => self.default(default, field.of),
                        (None, None) => {
                            Err(Error::new("the writer's schema lacks it, and the reader's has no default"))
                        }
                    }
                };
                let adapted = names
                    .fields
                    .iter()
                    .zip(fields)
                    .map(|(own, of)| field(own, of).map_err(|error| error.within(&own[0])));
                Value::Row(names, adapted.collect::<Result<_, _>>()?)
            }
            (Type::Enum { name, symbols, default }, Value::Text(symbol))
                if !symbols.iter().any(|own| *own == symbol) =>
            {
                let unknown = || Error::new(format!("the reader's enum {name} has neither {symbol} nor a default"));
                Value::Text(default.as_ref().ok_or_else(unknown)?.into())
            }
            (Type::List(item), Value::List(items)) => {
                Value::List(items.into_iter().map(|value| inner(value, *item)).collect::<Result<_, _>>()?)
            }
            (Type::Map { value: item, .. }, Value::Map(entries)) => Value::Map(
                entries
                    .into_iter()
                    .map(|(key, value)| Ok((key, inner(value, *item)?)))
                    .collect::<Result<_, Error>>()?,
            ),
            (Type::Timestamp { unit, is_utc }, Value::Int(count)) => {
                Value::Timestamp { count, unit: *unit, is_utc: *is_utc }
            }
            (_, value) => value,
        })
    }

    /// Converts a field's default from JSON.
    pub(super) fn default(&self, text: &str, of: usize) -> Result<Value<'static>, Error> {
        let value = serde_json::from_str(text).ok().and_then(|json| self.json_value(&json, of, 0));
        value.ok_or_else(|| Error::new(format!("the default {text:.80} does not fit the field's type")))
    }

    fn json_value(&self, json: &Json, of: usize, depth: usize) -> Option<Value<'static>> {
        // A record's default may need itself.
        let depth = Some(depth + 1).filter(|depth| *depth < DEPTH_MAX)?;
        let entry = |name: &str, json: &Json, of: usize| {
            Some((Value::Text(name.to_owned().into()), self.json_value(json, of, depth)?))
        };
        Some(match &self.types[of] {
            Type::Null => json.as_null().map(|()| Value::Null)?,
            Type::Bool => Value::Bool(json.as_bool()?),
            Type::Int { .. } => Value::Int(json.as_i64()?.into()),
            Type::Float | Type::Double => Value::Double(json.as_f64()?),
            Type::Text | Type::UuidText | Type::Enum { .. } => Value::Text(json.as_str()?.to_owned().into()),
            Type::Date => Value::Date(json.as_i64()?),
            Type::Time(unit) => Value::Time(json.as_i64()?, *unit),
            Type::Timestamp { unit, is_utc } => {
                Value::Timestamp { count: json.as_i64()?.into(), unit: *unit, is_utc: *is_utc }
            }
            Type::Bytes | Type::Fixed { .. } | Type::UuidBytes { .. } => Value::Bytes(latin1(json)?.into()),
            Type::Decimal { scale, .. } => super::decode::decimal(&latin1(json)?, (*scale).try_into().ok()?),
            Type::BigDecimal => return None,
            Type::List(item) => Value::List(
                json.as_array()?.iter().map(|json| self.json_value(json, *item, depth)).collect::<Option<_>>()?,
            ),
            Type::Map { value, .. } => Value::Map(
                json.as_object()?.iter().map(|(name, json)| entry(name, json, *value)).collect::<Option<_>>()?,
            ),
            Type::Record(names, fields) => {
                let given = json.as_object()?;
                let field = |(own, field): (&Vec<String>, &super::Field)| match given.get(&own[0]) {
                    Some(json) => entry(&own[0], json, field.of),
                    None => entry(&own[0], &serde_json::from_str(field.default.as_ref()?).ok()?, field.of),
                };
                Value::Map(names.fields.iter().zip(fields).map(field).collect::<Option<_>>()?)
            }
            Type::Union(branches) => branches.iter().find_map(|branch| self.json_value(json, *branch, depth))?,
        })
    }
}

impl FieldNames {
    /// Checks that a reader's record stands for a writer's.
    ///
    /// # Errors
    /// Their names differ.
    pub fn check_writer(&self, written: &Self) -> Result<(), Error> {
        if continues(self, written, false) {
            return Ok(());
        }
        Err(Error::new(format!(
            "the record is a {}, not a {}; add an alias to the reader schema",
            written.record, self.record
        )))
    }
}

/// Tells whether a reader's record stands for a writer's: by its full name, or else by its short name or an alias.
fn continues(own: &FieldNames, written: &FieldNames, is_strict: bool) -> bool {
    let is_alias = |alias: &String| *alias == written.record || Some(alias) == written.full_names.first();
    own.full_names.first() == written.full_names.first()
        || !is_strict && (own.record == written.record || own.full_names.iter().skip(1).any(is_alias))
}

/// Reads bytes that JSON gives as the letters 0 to 255.
fn latin1(json: &Json) -> Option<Vec<u8>> {
    json.as_str()?.chars().map(|letter| u8::try_from(letter).ok()).collect()
}
