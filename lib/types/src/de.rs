//! Turns a value into a record, exactly or not at all.

#![expect(clippy::wildcard_enum_match_arm, reason = "each Rust type takes a few kinds of values, and refuses the rest")]

mod access;

use std::any::type_name;

use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Visitor};

use self::access::{MapDeserializer, SeqDeserializer};
use crate::time::{date_text, time_text, timestamp_text};
use crate::{DecimalText, Error, Shape, TimeUnit, Value};

#[derive(Debug, Clone)]
pub struct RecordTypeInfo {
    pub shape: Shape,
    /// The unit of plain integers that meet a time. `None`: milliseconds, and nothing is rounded.
    pub integer_times: Option<TimeUnit>,
    /// Whether the shape has types that serialize like other types.
    needs_marking: bool,
}

impl RecordTypeInfo {
    pub fn of<T: DeserializeOwned>() -> Self {
        Self::with(Shape::of::<T>())
    }

    pub fn with(shape: Shape) -> Self {
        let needs_marking =
            shape.find(&|shape| matches!(shape, Shape::Uuid | Shape::Decimal | Shape::Epoch(_))).is_some();
        Self { shape, integer_times: None, needs_marking }
    }

    #[must_use]
    pub fn counting(self, integer_times: Option<TimeUnit>) -> Self {
        Self { integer_times, ..self }
    }

    /// Turns a value into a part of a record.
    pub fn read<'de, S: DeserializeSeed<'de>>(&self, seed: S, value: Value<'_>) -> Result<S::Value, Error> {
        seed.deserialize(ValueDeserializer { value, conversion: self })
    }

    /// Returns an invented record in which all optional parts are present, if the type accepts one.
    pub fn example<T: DeserializeOwned + serde::Serialize>(&self) -> Option<Value<'static>> {
        self.to_value(&from_value::<T>(self.shape.full_sample(), self).ok()?).ok()
    }

    /// Turns a record into a value that retains its UUIDs and its units of time.
    pub fn to_value(&self, record: &impl serde::Serialize) -> Result<Value<'static>, Error> {
        let mut value = crate::to_value(record)?;
        if self.needs_marking {
            self.shape.mark(&mut value);
        }
        Ok(value)
    }
}

pub fn from_value<T: DeserializeOwned>(value: Value<'_>, conversion: &RecordTypeInfo) -> Result<T, Error> {
    T::deserialize(ValueDeserializer { value, conversion })
}

pub(crate) struct ValueDeserializer<'a> {
    pub(crate) value: Value<'a>,
    pub(crate) conversion: &'a RecordTypeInfo,
}

#[cold]
fn misfit<T>(value: &Value<'_>) -> Error {
    let advice = if matches!(value, Value::Null) { "; use an Option" } else { "" };
    Error::new(format!("{} does not fit into {}{advice}", value.describe(), short_name::<T>()))
}

fn short_name<T>() -> &'static str {
    type_name::<T>().split('<').next().and_then(|path| path.rsplit("::").next()).unwrap_or_default()
}

impl<'a> ValueDeserializer<'a> {
    /// Leaves out the name of a union's branch, which only an enum needs.
    fn plain(self) -> Value<'a> {
        match self.value {
            Value::Branch(_, value) => *value,
            value => value,
        }
    }

    fn count_time<V>(&self, nanos: i128, value: &Value<'_>) -> Result<i128, Error> {
        let declared = TimeUnit::of_visitor::<V>();
        let unit = declared.or(self.conversion.integer_times).unwrap_or(TimeUnit::Milliseconds);
        if nanos % unit.nanos() == 0 || declared.is_none() && self.conversion.integer_times.is_some() {
            return Ok(nanos.div_euclid(unit.nanos()));
        }
        let advice = "use a type of chrono, or choose the integers' unit with integer_times, which rounds down";
        Err(Error::new(format!("{} is not a whole number of {}; {advice}", value.describe(), unit.name())))
    }

    fn integer<V, N: TryFrom<i128> + std::str::FromStr>(&self) -> Result<N, Error> {
        let value = if let Value::Branch(_, value) = &self.value { value } else { &self.value };
        let exact = |text: &str| DecimalText::parse(text)?.scaled(0);
        let number = match value {
            Value::Int(number) => Some(*number),
            Value::Date(days) => Some((*days).into()),
            Value::Time(count, unit) => Some(self.count_time::<V>(i128::from(*count) * unit.nanos(), value)?),
            Value::Timestamp { count, unit, .. } => Some(self.count_time::<V>(count * unit.nanos(), value)?),
            Value::Decimal(text) => match text.parse() {
                Ok(number) => return Ok(number),
                Err(_) => exact(text),
            },
            Value::Text(text) => return text.parse().map_err(|_| misfit::<N>(value)),
            // Larger floats may have been rounded before.
            Value::Double(number) if number.abs() <= 2_f64.powi(53) => exact(&number.to_string()),
            Value::Float(number) if number.abs() <= 2_f32.powi(24) => exact(&number.to_string()),
            _ => None,
        };
        number.and_then(|number| number.try_into().ok()).ok_or_else(|| misfit::<N>(value))
    }
}

/// Returns the float that equals a value.
pub(crate) fn double(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(number) => Some(*number),
        Value::Float(number) => Some((*number).into()),
        Value::Int(number) => {
            i32::try_from(*number).map(f64::from).ok().or_else(|| DecimalText::float(&number.to_string()))
        }
        Value::Decimal(text) => DecimalText::float(text),
        Value::Text(text) if DecimalText::parse(text).is_none() => text.parse().ok(),
        Value::Text(text) => DecimalText::float(text),
        _ => None,
    }
}

/// Returns the 32-bit float that equals a value, or prints like it.
pub(crate) fn float(value: &Value<'_>) -> Option<f32> {
    let double = double(value)?;
    #[expect(clippy::cast_possible_truncation, reason = "the result is compared with the original")]
    let float = double as f32;
    (f64::from(float) == double || double.is_nan() || float.to_string().parse() == Ok(double)).then_some(float)
}

macro_rules! integers {
    ($($method:ident $visit:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.integer::<V, _>()?)
        }
    )*};
}

impl<'de> Deserializer<'de> for ValueDeserializer<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let conversion = self.conversion;
        let is_decimal = DecimalText::is_rust_decimal::<V::Value>();
        let exactly = |text| ValueDeserializer { value: Value::Decimal(text), conversion };
        match self.plain() {
            Value::Float(number) if is_decimal => exactly(number.to_string()).deserialize_str(visitor),
            Value::Double(number) if is_decimal => exactly(number.to_string()).deserialize_str(visitor),
            // A flattened field's type is unknown here, and may be a `Decimal`.
            Value::Decimal(text) if short_name::<V::Value>() == "Content" => {
                DecimalText::check_rust_decimal(&text)
                    .map_err(|error| Error::new(format!("{} outside flatten", error.reason)))?;
                exactly(text).deserialize_str(visitor)
            }
            // They may be a decimal's unscaled number, and look like digits.
            value @ Value::Bytes(_) if is_decimal => Err(misfit::<V::Value>(&value)),
            Value::Null | Value::SomeNull => visitor.visit_unit().map_err(|_: Error| misfit::<V::Value>(&Value::Null)),
            Value::Bool(flag) => visitor.visit_bool(flag),
            Value::Int(number) => match (i64::try_from(number), u64::try_from(number)) {
                (Ok(number), _) => visitor.visit_i64(number),
                (_, Ok(number)) => visitor.visit_u64(number),
                _ => visitor.visit_i128(number),
            },
            Value::Float(number) => visitor.visit_f32(number),
            Value::Double(number) => visitor.visit_f64(number),
            // JSON's values take no bytes.
            Value::Bytes(bytes) if type_name::<V::Value>().starts_with("serde_json::") => {
                ValueDeserializer { value: Value::Bytes(bytes), conversion }.deserialize_seq(visitor)
            }
            Value::Bytes(bytes) => visitor.visit_bytes(&bytes),
            Value::List(items) => SeqDeserializer::visit(items.into_iter(), conversion, visitor),
            Value::Map(entries) => visitor.visit_map(MapDeserializer::new(entries.into_iter(), conversion)),
            Value::Row(names, values) => {
                let keys = (0..).map(|index| Value::Text(names.name(index).into()));
                visitor.visit_map(MapDeserializer::new(keys.zip(values), conversion))
            }
            value => ValueDeserializer { value, conversion }.deserialize_str(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = self.plain();
        let wanted = short_name::<V::Value>;
        let text = match &value {
            Value::Text(text) => text.as_ref().into(),
            Value::Decimal(text) => text.as_str().into(),
            Value::Uuid(id) => id.to_string().into(),
            Value::Date(days) => date_text(*days)?.into(),
            Value::Time(count, unit) => time_text(i128::from(*count) * unit.nanos())?.into(),
            Value::Timestamp { count, unit, is_utc } => {
                let with_zone = wanted() == "DateTime" || *is_utc && wanted() != "NaiveDateTime";
                timestamp_text(count * unit.nanos(), with_zone)?.into()
            }
            Value::Bytes(bytes) if bytes.len() == 16 && wanted() == "Uuid" => {
                return visitor.visit_bytes(bytes);
            }
            Value::Bytes(bytes) => {
                std::borrow::Cow::from(str::from_utf8(bytes).map_err(|_| misfit::<V::Value>(&value))?)
            }
            _ => return Err(misfit::<V::Value>(&value)),
        };
        if matches!(value, Value::Text(_) | Value::Decimal(_)) && DecimalText::is_rust_decimal::<V::Value>() {
            DecimalText::check_rust_decimal(&text)?;
        }
        let explain = |error: Error| Error::new(format!("{}: {}", misfit::<V::Value>(&value), error.reason));
        visitor.visit_str(&text).map_err(explain)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // Files of 4fdad5b have a letter's number.
        match &self.value {
            Value::Int(_) => {
                visitor.visit_char(char::from_u32(self.integer::<V, _>()?).ok_or_else(|| misfit::<char>(&self.value))?)
            }
            _ => self.deserialize_str(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.plain() {
            Value::Bool(flag) => visitor.visit_bool(flag),
            Value::Text(text) if text.eq_ignore_ascii_case("true") => visitor.visit_bool(true),
            Value::Text(text) if text.eq_ignore_ascii_case("false") => visitor.visit_bool(false),
            Value::Int(number @ (0 | 1)) => visitor.visit_bool(number == 1),
            value => Err(misfit::<bool>(&value)),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = self.plain();
        visitor.visit_f32(float(&value).ok_or_else(|| misfit::<f32>(&value))?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = self.plain();
        visitor.visit_f64(double(&value).ok_or_else(|| misfit::<f64>(&value))?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.value {
            Value::Uuid(id) => visitor.visit_bytes(id.as_bytes()),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if matches!(self.value, Value::Null) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _name: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (conversion, number) = (self.conversion, |byte: &u8| Value::Int((*byte).into()));
        match self.plain() {
            Value::List(items) => SeqDeserializer::visit(items.into_iter(), conversion, visitor),
            Value::Bytes(bytes) => SeqDeserializer::visit(bytes.iter().map(number), conversion, visitor),
            Value::Uuid(id) => SeqDeserializer::visit(id.as_bytes().iter().map(number), conversion, visitor),
            value => Err(misfit::<V::Value>(&value)),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Error> {
        let conversion = self.conversion;
        match self.plain() {
            Value::Row(_, values) => SeqDeserializer::visit(values.into_iter(), conversion, visitor),
            value => ValueDeserializer { value, conversion }.deserialize_seq(visitor),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let conversion = self.conversion;
        match self.plain() {
            Value::Row(names, values) => {
                let matches = names.matched(fields)?;
                let key = |(index, name): (usize, &Option<&'static str>)| {
                    Value::Text(name.unwrap_or(names.name(index)).into())
                };
                visitor.visit_map(MapDeserializer::new(matches.iter().enumerate().map(key).zip(values), conversion))
            }
            value @ Value::Map(_) => ValueDeserializer { value, conversion }.deserialize_any(visitor),
            value => Err(misfit::<V::Value>(&value)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(access::VariantDeserializer::choose(self, name, variants)?)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.value {
            Value::Text(name) => visitor.visit_str(name),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    integers! {
        deserialize_i8 visit_i8 deserialize_i16 visit_i16 deserialize_i32 visit_i32 deserialize_i64 visit_i64
        deserialize_u8 visit_u8 deserialize_u16 visit_u16 deserialize_u32 visit_u32 deserialize_u64 visit_u64
        deserialize_i128 visit_i128 deserialize_u128 visit_u128
    }

    serde::forward_to_deserialize_any! { unit unit_struct map }
}
