//! How Debezium spells a column's values, which only the schema of Kafka Connect tells.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value as Json;
use tidemill::remedy;
use tidemill_types::{DecimalText, TimeUnit, Value};

use super::DebeziumOmissions;
use super::reader::{members, members_mut};

/// The meanings of a row's values, by a schema or by a program's assumptions.
#[derive(Clone, Default)]
pub(super) struct ColumnTypes {
    pub(super) columns: BTreeMap<String, DebeziumType>,
    /// The schemas of the columns with records or maps, whose parts have types of their own.
    nested: BTreeMap<String, Json>,
    /// The assumed types of such parts, each with its path from the row.
    pub(super) parts: Vec<(Vec<Option<String>>, DebeziumType)>,
    /// The columns that the schema declares as arrays.
    arrays: Vec<String>,
    /// Whether the schema has the name that Debezium gives to a table's rows.
    pub(super) is_debezium_value: bool,
}

impl ColumnTypes {
    /// Finds the types of a table's columns in its envelope's schema, of Kafka Connect's JSON or of Avro.
    pub(super) fn of_envelope(schema: &Json) -> Self {
        let mut types = Self::default();
        for (_, row) in fields(schema).filter(|(name, _)| ["before", "after"].contains(name)) {
            types.add_row(row);
        }
        types
    }

    pub(super) fn of_row(schema: &Json) -> Self {
        let is_debezium_value = schema["name"].as_str().is_some_and(|name| name.ends_with(".Value"));
        let mut types = Self { is_debezium_value, ..Self::default() };
        types.add_row(schema);
        types
    }

    pub(super) fn add_row(&mut self, schema: &Json) {
        for (name, schema) in fields(schema) {
            self.columns.insert(name.to_owned(), DebeziumType::of(schema));
            if is_nested(schema) {
                self.nested.insert(name.to_owned(), schema.clone());
            }
            if schema["type"] == "array" {
                self.arrays.push(name.to_owned());
            }
        }
    }

    pub(super) fn tell_arrays(&self, omissions: &DebeziumOmissions) {
        for name in &self.arrays {
            omissions.expect_array(name);
        }
    }

    /// Gives a row's values their meaning.
    pub(super) fn apply(&self, row: &mut Value<'_>) {
        for (name, value) in members_mut(row) {
            let in_other_case = || self.columns.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
            if let Some(schema) = self.nested.get(name) {
                apply_schema(schema, value);
            } else if let Some((_, of)) = self.columns.get_key_value(name).or_else(in_other_case) {
                of.apply(value);
            }
        }
        for (path, of) in &self.parts {
            of.apply_at(path, row);
        }
    }
}

/// The meaning of a column's integers or texts. For an array, that of its elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DebeziumType {
    /// The value is what it says, such as a decimal under `decimal.handling.mode=string`.
    Plain,
    /// Bytes in Base64.
    Bytes,
    /// A decimal's digits as bytes, with this scale. That is Debezium's default.
    Decimal(u16),
    /// Days since 1970.
    Date,
    /// Time since midnight.
    Time(TimeUnit),
    /// Time since 1970, without a zone.
    Timestamp(TimeUnit),
    /// A time that is readable only as a text, because an integer does not tell its unit.
    UnknownTime,
    /// A decimal that is readable only if it tells its own scale. `1234` is valid Base64 too.
    UnknownDecimal,
}

impl DebeziumType {
    fn of(schema: &Json) -> Self {
        if let Some(items) = schema.get("items") {
            return Self::of(not_null(items));
        }
        let name = schema["connect.name"].as_str().or(schema["name"].as_str()).or(schema.as_str()).unwrap_or_default();
        let scale = schema.get("connect.parameters").unwrap_or(&schema["parameters"])["scale"].as_str();
        match name.trim_start_matches("io.debezium.time.").trim_start_matches("org.apache.kafka.connect.data.") {
            "Date" => Self::Date,
            "Time" => Self::Time(TimeUnit::Milliseconds),
            "MicroTime" => Self::Time(TimeUnit::Microseconds),
            "NanoTime" => Self::Time(TimeUnit::Nanoseconds),
            "Timestamp" => Self::Timestamp(TimeUnit::Milliseconds),
            "MicroTimestamp" => Self::Timestamp(TimeUnit::Microseconds),
            "NanoTimestamp" => Self::Timestamp(TimeUnit::Nanoseconds),
            "Decimal" => scale.and_then(|scale| scale.parse().ok()).map_or(Self::UnknownDecimal, Self::Decimal),
            "io.debezium.data.VariableScaleDecimal" => Self::UnknownDecimal,
            _ if schema["type"] == "bytes" => Self::Bytes,
            _ => Self::Plain,
        }
    }

    /// Returns the number in Debezium's record for a decimal without a fixed scale. `None` for other values.
    #[must_use]
    pub fn variable_scale_decimal(value: &Value<'_>) -> Option<Value<'static>> {
        let is_pair = matches!(value, Value::Row(names, _) if names.record.ends_with("VariableScaleDecimal"));
        is_pair.then(|| with_own_scale(value))?
    }

    fn apply_at(self, path: &[Option<String>], value: &mut Value<'_>) {
        let [step, rest @ ..] = path else { return self.apply(value) };
        if let Value::List(items) = value {
            for item in items {
                self.apply_at(path, item);
            }
        }
        for (name, part) in members_mut(value) {
            if step.as_ref().is_none_or(|step| step.eq_ignore_ascii_case(name)) {
                self.apply_at(rest, part);
            }
        }
    }

    /// Gives a value its meaning. A doubtful value becomes unreadable, which matters only if the job reads it.
    pub(super) fn apply(self, value: &mut Value<'_>) {
        let doubt = |what: &str, option: &str| {
            let option = remedy("Debezium::column", option);
            Some(Value::Unreadable(format!("{what}, for lack of a schema or of {option},")))
        };
        let meant = match (self, &mut *value) {
            (_, Value::List(items)) => {
                for item in items {
                    self.apply(item);
                }
                None
            }
            (Self::Date, Value::Int(days)) => (*days).try_into().ok().map(Value::Date),
            (Self::Time(unit), Value::Int(count)) => (*count).try_into().ok().map(|count| Value::Time(count, unit)),
            (Self::Timestamp(unit), Value::Int(count)) => {
                i64::try_from(*count).ok().map(|_| Value::Timestamp { count: *count, unit, is_utc: false })
            }
            (Self::UnknownTime, Value::Int(_)) => doubt("a time of an unknown unit", "'debezium-json.time-unit'"),
            (Self::Bytes, Value::Text(_)) => Some(bytes(value).map_or_else(
                || Value::Unreadable("a text that is not Base64".to_owned()),
                |bytes| Value::Bytes(bytes.into()),
            )),
            (Self::Decimal(_) | Self::UnknownDecimal, Value::Map(_) | Value::Row(..)) => with_own_scale(value),
            (Self::Decimal(scale), _) => bytes(value).map(|digits| decimal(&digits, scale)),
            (Self::UnknownDecimal, Value::Text(text)) if text == "Infinity" => None,
            (Self::UnknownDecimal, _) => bytes(value).and_then(|_| {
                doubt("a decimal that may be Base64", "a DECIMAL with 'debezium-json.decimal-handling-mode'")
            }),
            _ => None,
        };
        if let Some(meant) = meant {
            *value = meant;
        }
    }
}

fn is_nested(schema: &Json) -> bool {
    let has_parts = matches!(schema["type"].as_str(), Some("struct" | "record" | "map"));
    has_parts || schema.get("items").is_some_and(|items| is_nested(not_null(items)))
}

/// Gives a value and all its parts the meaning that a schema of Kafka Connect tells.
pub(super) fn apply_schema(schema: &Json, value: &mut Value<'_>) {
    let schema = not_null(schema);
    let of = DebeziumType::of(schema);
    match value {
        Value::List(items) => {
            for item in items {
                apply_schema(&schema["items"], item);
            }
        }
        Value::Map(_) | Value::Row(..) if of == DebeziumType::Plain => {
            for (name, part) in members_mut(value) {
                let field = fields(schema).find(|(own, _)| *own == name);
                apply_schema(field.map_or(&schema["values"], |(_, field)| field), part);
            }
        }
        _ => of.apply(value),
    }
}

/// Returns the names and schemas of a record's fields.
fn fields(schema: &Json) -> impl Iterator<Item = (&str, &Json)> {
    not_null(schema)["fields"].as_array().into_iter().flatten().filter_map(|field| match field["field"].as_str() {
        Some(name) => Some((name, field)),
        None => Some((field["name"].as_str()?, not_null(&field["type"]))),
    })
}

fn not_null(schema: &Json) -> &Json {
    schema.as_array().and_then(|branches| branches.iter().find(|branch| *branch != "null")).unwrap_or(schema)
}

fn bytes(value: &Value<'_>) -> Option<Vec<u8>> {
    match value {
        Value::Bytes(bytes) => Some(bytes.to_vec()),
        Value::Text(text) => BASE64_STANDARD.decode(text.as_bytes()).ok(),
        _ => None,
    }
}

fn with_own_scale(pair: &Value<'_>) -> Option<Value<'static>> {
    let part = |wanted: &str| members(pair).find(|(name, _)| *name == wanted).map(|(_, value)| value);
    let Value::Int(scale) = part("scale")? else { return None };
    Some(decimal(&bytes(part("value")?)?, (*scale).try_into().ok()?))
}

/// Reads a big-endian two's complement.
fn decimal(digits: &[u8], scale: u16) -> Value<'static> {
    let text = DecimalText::text_of_bytes(digits, scale.into()).filter(|_| !digits.is_empty());
    text.map_or_else(|| Value::Unreadable(format!("a decimal of {} bytes", digits.len())), Value::Decimal)
}
