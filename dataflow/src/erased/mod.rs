//! Type-erased deserialization, for paths where build time matters more than speed.
//!
//! serde monomorphizes a format's code for each type. These traits decouple the two: `reader.rs` adapts the types and
//! `format.rs` the formats.
//!
//! ```text
//! let mut value: Option<T> = None;
//! SeedAdapter(&mut value, FieldNameRequest::Own).deserialize(&mut format)?;
//! filled(value)
//! ```

#![expect(clippy::wildcard_enum_match_arm, reason = "what was not asked for is refused, whatever it is")]

mod counting;
mod format;
mod lossless;
mod numbers;
mod reader;

use std::cell::Cell;
use std::fmt::{self, Display};

pub(crate) use self::counting::count_elements;
pub(crate) use self::format::{FieldNameRequest, SeedAdapter};
pub(crate) use self::lossless::{LosslessSeed, ReadReport, StructRead};
pub(crate) use self::numbers::rounding;
pub(crate) use self::reader::{filled, read};

#[derive(Debug)]
pub(crate) struct Error(String);

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

thread_local! {
    static READ_ERRORS: Cell<u64> = const { Cell::new(0) };
}

/// Counts the errors of this thread's reads. If a read succeeds and the count has risen, then the type has given up a
/// part and taken another way, as `untagged` and a flattened `Option` do.
pub(crate) fn read_errors() -> u64 {
    READ_ERRORS.get()
}

impl serde::de::Error for Error {
    fn custom<M: Display>(message: M) -> Self {
        READ_ERRORS.set(READ_ERRORS.get() + 1);
        Self(message.to_string())
    }
}

impl serde::ser::Error for Error {
    fn custom<M: Display>(message: M) -> Self {
        Self(message.to_string())
    }
}

/// The `deserialize_*` method that a type calls.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RequestedKind {
    Any,
    Ignored,
    Bool,
    I8,
    I16,
    I32,
    I64,
    I128,
    U8,
    U16,
    U32,
    U64,
    U128,
    F32,
    F64,
    Char,
    Str,
    String,
    Bytes,
    ByteBuf,
    Identifier,
    Option,
    Unit,
    UnitStruct(&'static str),
    NewtypeStruct(&'static str),
    Seq,
    Tuple(usize),
    TupleStruct(&'static str, usize),
    Map,
    Struct(&'static str, &'static [&'static str]),
    Enum(&'static str, &'static [&'static str]),
}

impl RequestedKind {
    pub(crate) fn is_number(self) -> bool {
        self.number_bytes().is_some()
    }

    /// Returns `None` unless a number is requested.
    pub(crate) fn number_bytes(self) -> Option<usize> {
        match self {
            Self::I8 | Self::U8 => Some(1),
            Self::I16 | Self::U16 => Some(2),
            Self::I32 | Self::U32 | Self::F32 => Some(4),
            Self::I64 | Self::U64 | Self::F64 => Some(8),
            Self::I128 | Self::U128 => Some(16),
            _ => None,
        }
    }
}

/// A value supplied by a format.
pub(crate) enum Item<'a, 'de> {
    Bool(bool),
    I8(i8),
    I16(i16),
    I32(i32),
    I64(i64),
    I128(i128),
    U8(u8),
    U16(u16),
    U32(u32),
    U64(u64),
    U128(u128),
    F32(f32),
    F64(f64),
    Char(char),
    /// The identifier of a variant by its position. A stored number must not pass for one.
    VariantNumber(u64),
    Str(&'a str),
    String(String),
    Bytes(&'a [u8]),
    ByteBuf(Vec<u8>),
    None,
    Some(&'a mut dyn ErasedDeserializer<'de>),
    Unit,
    Newtype(&'a mut dyn ErasedDeserializer<'de>),
    Seq(&'a mut dyn ErasedSeqAccess<'de>),
    /// The fields of a struct by their position. A stored list must not pass for them.
    Fields(&'a mut dyn ErasedSeqAccess<'de>),
    Map(&'a mut dyn ErasedMapAccess<'de>),
    Enum(&'a mut dyn ErasedEnumAccess<'de>),
}

/// The memory of a Rust type.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TypeLayout {
    pub(crate) bytes: usize,
    pub(crate) align: usize,
    /// Whether some bit patterns are no value, as with a `bool`.
    pub(crate) has_niche: bool,
}

/// A constant adds no function for each type.
pub(crate) trait HasLayout: Sized {
    const LAYOUT: TypeLayout = TypeLayout {
        bytes: size_of::<Self>(),
        align: align_of::<Self>(),
        has_niche: size_of::<Option<Self>>() == size_of::<Self>(),
    };
}

impl<T> HasLayout for T {}

/// The Rust type that a visitor produces.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VisitedType {
    pub(crate) name: &'static str,
    pub(crate) layout: TypeLayout,
}

pub(crate) trait ErasedDeserializer<'de> {
    /// Passes the value to a visitor.
    fn read(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error>;

    /// Returns whether types use their human-readable form, such as text for an address.
    fn is_human_readable(&self) -> bool;
}

pub(crate) trait ErasedVisitor<'de> {
    fn value_type(&self) -> VisitedType;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result;
    fn visit(&mut self, item: Item<'_, 'de>) -> Result<(), Error>;
}

/// What a visitor says that it reads.
pub(crate) struct Expectation<'a, 'de>(pub(crate) &'a dyn ErasedVisitor<'de>);

impl Display for Expectation<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }
}

/// Reads a value out of a format, and keeps it.
pub(crate) trait ErasedSeed<'de> {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error>;
}

pub(crate) trait ErasedSeqAccess<'de> {
    /// Tells the type of the next element.
    fn announce(&mut self, _element: TypeLayout) {}
    /// Reads an element. Returns `false` at the end.
    fn next(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error>;
    fn size_hint(&self) -> Option<usize>;
}

/// The entries of a map, or the fields of a struct.
pub(crate) trait ErasedMapAccess<'de> {
    /// Reads a key. Returns `false` at the end.
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error>;
    /// Tells the type of the next value.
    fn announce(&mut self, _value: TypeLayout) {}
    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error>;
    fn size_hint(&self) -> Option<usize>;
}

/// An enum variant, read as its name and then its contents.
pub(crate) trait ErasedEnumAccess<'de> {
    fn name(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error>;
    fn unit(&mut self) -> Result<(), Error>;
    fn newtype(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error>;
    /// The fields of a tuple or a struct.
    fn fields(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error>;
}
