//! SQL's types. Every type admits NULL, and strings have no length.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::decimal::PRECISION_MAX;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Type {
    /// The type of a bare `NULL`.
    Null,
    Boolean,
    TinyInt,
    SmallInt,
    Int,
    BigInt,
    Float,
    Double,
    /// With precision and scale.
    Decimal(u8, u8),
    String,
    Bytes,
    /// Days since 1970.
    Date,
    /// Microseconds since midnight, with the digits of a second.
    Time(u8),
    /// Microseconds since 1970 on a clock without a zone.
    Timestamp(u8),
    /// Microseconds since 1970 in UTC.
    TimestampLtz(u8),
    /// An interval in months.
    Months,
    /// An interval in microseconds.
    Duration,
    Array(Box<Type>),
    /// Stored as keys and values in turn.
    Map(Box<Type>, Box<Type>),
    Row(Vec<Field>),
}

/// A column, or a field of a `ROW`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Field {
    pub name: String,
    pub ty: Type,
}

impl Field {
    pub fn new(name: impl Into<String>, ty: Type) -> Self {
        Self { name: name.into(), ty }
    }
}

impl Type {
    /// Returns the least and the greatest value of an integer type.
    #[inline]
    pub fn integer_range(&self) -> Option<(i64, i64)> {
        match self {
            Self::TinyInt => Some((i8::MIN.into(), i8::MAX.into())),
            Self::SmallInt => Some((i16::MIN.into(), i16::MAX.into())),
            Self::Int => Some((i32::MIN.into(), i32::MAX.into())),
            Self::BigInt => Some((i64::MIN, i64::MAX)),
            _ => None,
        }
    }

    pub fn is_integer(&self) -> bool {
        self.integer_range().is_some()
    }

    pub fn is_approximate(&self) -> bool {
        matches!(self, Self::Float | Self::Double)
    }

    pub fn is_number(&self) -> bool {
        self.digits().is_some() || self.is_approximate()
    }

    pub fn is_timestamp(&self) -> bool {
        matches!(self, Self::Timestamp(_) | Self::TimestampLtz(_))
    }

    pub fn is_temporal(&self) -> bool {
        self.is_timestamp() || matches!(self, Self::Date | Self::Time(_))
    }

    pub fn is_interval(&self) -> bool {
        matches!(self, Self::Months | Self::Duration)
    }

    pub fn is_nested(&self) -> bool {
        matches!(self, Self::Array(_) | Self::Map(..) | Self::Row(_))
    }

    /// Returns whether equal values may differ in their bytes, because a map's entries have no order.
    pub fn has_map(&self) -> bool {
        match self {
            Self::Map(..) => true,
            Self::Array(element) => element.has_map(),
            Self::Row(fields) => fields.iter().any(|field| field.ty.has_map()),
            _ => false,
        }
    }

    /// Returns the precision and scale of an exact number.
    pub fn digits(&self) -> Option<(u8, u8)> {
        match self {
            Self::TinyInt => Some((3, 0)),
            Self::SmallInt => Some((5, 0)),
            Self::Int => Some((10, 0)),
            Self::BigInt => Some((19, 0)),
            Self::Decimal(precision, scale) => Some((*precision, *scale)),
            _ => None,
        }
    }

    pub fn scale(&self) -> u8 {
        self.digits().map_or(0, |(_, scale)| scale)
    }

    /// Returns the type of a nested value's cell.
    pub fn part(&self, index: usize) -> &Self {
        match self {
            Self::Array(element) => element,
            Self::Map(key, value) => [key, value][index % 2],
            Self::Row(fields) => &fields[index].ty,
            _ => &Self::Null,
        }
    }

    /// Returns the type to which both convert without a `CAST`.
    pub fn common(&self, other: &Self) -> Option<Self> {
        use Type::{Array, Date, Decimal, Double, Float, Map, Null, Row, Time, Timestamp, TimestampLtz};
        Some(match (self, other) {
            _ if self == other => self.clone(),
            (Null, known) | (known, Null) => known.clone(),
            (Float, exact) | (exact, Float) if exact.is_integer() => Float,
            (Float | Double, number) | (number, Float | Double) if number.is_number() => Double,
            _ if self.is_integer() && other.is_integer() => {
                if self.digits() > other.digits() {
                    self.clone()
                } else {
                    other.clone()
                }
            }
            (Time(one), Time(other)) => Time(*one.max(other)),
            (Timestamp(one), Timestamp(other)) => Timestamp(*one.max(other)),
            (Timestamp(one) | TimestampLtz(one), Timestamp(other) | TimestampLtz(other)) => {
                TimestampLtz(*one.max(other))
            }
            (Date, time) | (time, Date) if time.is_timestamp() => time.clone(),
            (Array(one), Array(other)) => Array(one.common(other)?.into()),
            (Map(key, value), Map(other_key, other_value)) => {
                Map(key.common(other_key)?.into(), value.common(other_value)?.into())
            }
            (Row(one), Row(other)) if one.len() == other.len() => {
                let field = |(one, other): (&Field, &Field)| Some(Field::new(&one.name, one.ty.common(&other.ty)?));
                Row(one.iter().zip(other).map(field).collect::<Option<_>>()?)
            }
            _ => {
                let ((precision, scale), (other_precision, other_scale)) = (self.digits()?, other.digits()?);
                let whole = (precision - scale).max(other_precision - other_scale);
                let scale = scale.max(other_scale).min(PRECISION_MAX - whole);
                Decimal(whole + scale, scale)
            }
        })
    }

    /// Returns whether a column of this type takes values of `given` without a `CAST`.
    pub fn takes(&self, given: &Self) -> bool {
        match (self, given) {
            (_, Self::Null) | (Self::Time(_), Self::Time(_)) => true,
            _ if self.is_integer() => given.is_integer() && given.digits() <= self.digits(),
            (Self::Float, _) => given.is_number() && *given != Self::Double,
            (Self::Double | Self::Decimal(..), _) => given.is_number(),
            (Self::Date | Self::Time(_), Self::Timestamp(_)) => true,
            _ if self.is_timestamp() => given.is_timestamp(),
            (Self::Array(own), Self::Array(given)) => own.takes(given),
            (Self::Map(key, value), Self::Map(given_key, given)) => key.takes(given_key) && value.takes(given),
            (Self::Row(own), Self::Row(given)) => {
                own.len() == given.len() && own.iter().zip(given).all(|(own, given)| own.ty.takes(&given.ty))
            }
            _ => self == given,
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal(precision, scale) => write!(f, "DECIMAL({precision}, {scale})"),
            Self::Time(digits) => write!(f, "TIME({digits})"),
            Self::Timestamp(digits) => write!(f, "TIMESTAMP({digits})"),
            Self::TimestampLtz(digits) => write!(f, "TIMESTAMP_LTZ({digits})"),
            Self::Months => f.write_str("INTERVAL YEAR TO MONTH"),
            Self::Duration => f.write_str("INTERVAL DAY TO SECOND"),
            Self::Array(element) => write!(f, "ARRAY<{element}>"),
            Self::Map(key, value) => write!(f, "MAP<{key}, {value}>"),
            Self::Row(fields) => {
                let fields: Vec<_> = fields.iter().map(|Field { name, ty }| format!("`{name}` {ty}")).collect();
                write!(f, "ROW<{}>", fields.join(", "))
            }
            plain => f.write_str(&format!("{plain:?}").to_uppercase()),
        }
    }
}
