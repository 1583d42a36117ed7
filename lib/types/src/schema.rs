//! The types of a format's records, and their bytes in Avro's binary encoding.
//!
//! Snapshots store schemas and encoded values: Parquet's records are staged in this form too.

mod avro;
mod decode;
mod encode;
mod resolve;

use serde::{Deserialize, Serialize};

pub use self::decode::{read_bytes, read_long};
pub use self::encode::{write_bytes, write_long};
use crate::{FieldNames, TimeUnit};

/// Most levels of a value. Bounds the stack that a recursive schema can use.
const DEPTH_MAX: usize = 100;

/// Types that refer to each other by index.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Schema {
    pub types: Vec<Type>,
    /// The index of the record's type.
    pub root: usize,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Type {
    Null,
    Bool,
    Int {
        bits: u8,
        is_signed: bool,
    },
    Float,
    Double,
    Text,
    Bytes,
    Fixed {
        name: String,
        size: usize,
    },
    /// `size` is the number of bytes, or `None` if each value has its length.
    Decimal {
        precision: u32,
        scale: u32,
        size: Option<usize>,
    },
    /// A decimal whose every value has its own scale.
    BigDecimal,
    UuidText,
    /// 16 bytes, after their length unless they are fixed.
    UuidBytes {
        is_fixed: bool,
    },
    Date,
    Time(TimeUnit),
    Timestamp {
        unit: TimeUnit,
        is_utc: bool,
    },
    /// `default` replaces a writer's unknown symbol.
    Enum {
        name: String,
        symbols: Vec<String>,
        default: Option<String>,
    },
    List(usize),
    Map {
        key: usize,
        value: usize,
    },
    Record(FieldNames, Vec<Field>),
    Union(Vec<usize>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Field {
    pub of: usize,
    /// The value of a missing field, in JSON.
    pub default: Option<String>,
}

impl Schema {
    /// Adds a type, and returns its index.
    pub fn add(&mut self, of: Type) -> usize {
        self.types.push(of);
        self.types.len() - 1
    }
}

impl Type {
    /// Tells whether a Rust name means this type.
    fn is_named(&self, name: &str) -> bool {
        self.name().eq_ignore_ascii_case(name)
            || matches!(self, Self::Record(names, _) if names.full_names.first().is_some_and(|full| full == name))
    }

    /// Returns the name by which unions and errors know the type.
    pub fn name(&self) -> &str {
        match self {
            Self::Null => "null",
            Self::Bool => "boolean",
            Self::Int { bits: ..=32, .. } => "int",
            Self::Int { .. } => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Text => "string",
            Self::Bytes => "bytes",
            Self::Decimal { .. } | Self::BigDecimal => "decimal",
            Self::UuidText | Self::UuidBytes { .. } => "uuid",
            Self::Date => "date",
            Self::Time(_) => "time",
            Self::Timestamp { .. } => "timestamp",
            Self::Fixed { name, .. } | Self::Enum { name, .. } => name,
            Self::Record(names, _) => &names.record,
            Self::List(_) => "array",
            Self::Map { .. } => "map",
            Self::Union(_) => "union",
        }
    }
}
