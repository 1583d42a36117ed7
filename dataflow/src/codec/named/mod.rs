//! The named form: a self-describing encoding with field and variant names, like JSON.
//!
//! Round-trips every value that serde_json does. Also supports `Some(None)`, non-finite numbers, keys of any type and
//! 128-bit integers.
//!
//! ```text
//! value := UNIT | NONE | SOME value | FALSE | TRUE | WHOLE n | NEGATIVE n | F32 x | F64 x | TEXT string | BYTES n byte*
//!        | LIST value* END | MAP (key value)* 0 | WORD name | VARIANT name value
//! name  := 1 string                       a new one
//!        | n                              the (n - 3)th of those before
//! key   := name | 2 value                 fields and texts are names
//! ```
//! Numbers and strings use postcard's encoding.

mod reader;
mod tokens;
mod writer;

use serde::de::DeserializeOwned;

use self::tokens::Reader;
pub(super) use self::writer::Writer;
use super::typed::{AnyType, AnyValue};
use crate::erased::{ErasedDeserializer, ErasedSeed, Error, LosslessSeed, ReadReport, filled};

/// Declares the tags that precede values. The numbers are part of the format.
macro_rules! tags {
    ($($tag:ident = $number:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        enum Tag { $($tag = $number,)* }

        impl Tag {
            fn of(byte: u8) -> Option<Self> {
                match byte { $($number => Some(Self::$tag),)* _ => None }
            }
        }
    };
}

tags! {
    End = 1, Unit = 2, None = 3, Some = 4, False = 5, True = 6, Whole = 7, Negative = 8, F32 = 9, F64 = 10, Text = 11,
    Bytes = 12, List = 13, Map = 14, Word = 15, Variant = 16,
}

/// Prefixes of a name, a key or the end of a map.
mod name {
    pub(super) const END: usize = 0;
    pub(super) const NEW: usize = 1;
    pub(super) const OTHER: usize = 2;
    /// First prefix that refers to an earlier name.
    pub(super) const KNOWN: usize = 3;
    /// Capacity of the name table: enough for a program's fields and some map keys.
    pub(super) const COUNT_MAX: usize = 4096;
}

pub(super) fn encode(value: &dyn AnyValue, bytes: Vec<u8>) -> Result<Vec<u8>, Error> {
    write(value, Writer::new(bytes, true))
}

/// Decodes the output of [`encode`], possibly written by another version of the type.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let mut value = None;
    decode_into(bytes, &mut value)?;
    filled(value)
}

pub(super) fn decode_into<'de>(bytes: &'de [u8], value: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
    read(Reader::new(bytes, true), value)
}

pub(super) fn decode_any(bytes: &[u8], of: AnyType) -> Result<Box<dyn AnyValue>, Error> {
    read_any(Reader::new(bytes, true), of)
}

/// Returns whether a value round-trips by field name, in the non-human-readable representation that bitcode uses.
pub(super) fn has_names(value: &dyn AnyValue, of: AnyType) -> bool {
    let encode = |value: &dyn AnyValue| write(value, Writer::new(Vec::new(), false));
    let trip = || Ok::<_, Error>((encode(&*read_any(Reader::new(&encode(value)?, false), of)?)?, encode(value)?));
    trip().is_ok_and(|(back, bytes)| back == bytes)
}

/// Encodes a value in either of serde's representations. Fails soon after `bytes_max`.
pub(super) fn encode_within(value: &dyn AnyValue, is_human_readable: bool, bytes_max: usize) -> Result<Vec<u8>, Error> {
    let mut writer = Writer::new(Vec::new(), is_human_readable);
    writer.bytes_max = bytes_max;
    write(value, writer)
}

/// Reads a value as the type `of`, and encodes it again. Returns those bytes, and what was seen of the read.
pub(super) fn rewrite(bytes: &[u8], is_human_readable: bool, of: AnyType) -> Result<(Vec<u8>, ReadReport), Error> {
    let mut value = AnyTypeSeed { of, value: None };
    let report = ReadReport { structs: Some(Vec::new()), ..ReadReport::default() };
    let mut seed = LosslessSeed { inner: &mut value, report };
    read(Reader::new(bytes, is_human_readable), &mut seed)?;
    let report = seed.report;
    Ok((encode_within(&*filled(value.value)?, is_human_readable, usize::MAX)?, report))
}

pub(super) struct AnyTypeSeed {
    pub(super) of: AnyType,
    pub(super) value: Option<Box<dyn AnyValue>>,
}

impl<'de> ErasedSeed<'de> for AnyTypeSeed {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error> {
        self.value = Some((self.of.from_format)(from)?);
        Ok(())
    }
}

/// Returns whether each byte occurs equally often. Then only the order of a hash map or set has changed.
pub(crate) fn has_same_bytes(one: &[u8], other: &[u8]) -> bool {
    let mut surplus = [0_isize; 256];
    for (own, theirs) in one.iter().zip(other) {
        surplus[usize::from(*own)] += 1;
        surplus[usize::from(*theirs)] -= 1;
    }
    one.len() == other.len() && surplus == [0; 256]
}

fn write(value: &dyn AnyValue, mut writer: Writer) -> Result<Vec<u8>, Error> {
    value.by_name(&mut writer)?;
    Ok(writer.into_bytes())
}

fn read_any(mut reader: Reader<'_>, of: AnyType) -> Result<Box<dyn AnyValue>, Error> {
    let value = (of.from_format)(&mut reader)?;
    reader.end()?;
    Ok(value)
}

fn read<'de>(mut reader: Reader<'de>, value: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
    value.read(&mut reader)?;
    reader.end()
}

/// Calls `each` with the field name and content of every string in the output of [`Writer`].
pub(super) fn texts(bytes: &[u8], each: &mut dyn FnMut(&str, &str)) {
    // Malformed input ends the scan.
    let _ = Reader::new(bytes, false).texts("", each);
}

#[cfg(test)]
mod tests;
