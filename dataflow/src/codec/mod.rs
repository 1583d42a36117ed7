//! Serialization of values.
//!
//! Most types are encoded by field position with bitcode, which is compact and fast but not self-describing. Types that
//! need a self-describing format (`#[serde(tag)]`, `untagged`, `flatten`, `serde_json::Value`) are encoded by
//! [name](named). So are types that read and write different fields. The encoding is chosen once per type, using
//! generated values ([`trial`], [`inventor`]). If these are inconclusive, it is chosen per list. Checkpoints also store a
//! type by name if it has no [digest](structure).
//!
//! ```text
//! list := a list in the form of bitcode | 0 (the same in the named form)
//! ```
//! bitcode starts a list with its length, so a non-empty list never starts with 0.

mod census;
mod columns;
mod element_count;
mod heap_bytes;
mod inventor;
mod kind;
mod loss;
mod named;
mod outline;
mod requests;
mod structure;
mod texts;
mod trial;
mod type_names;
mod typed;

use std::sync::Once;

use serde::de::DeserializeOwned;

pub(crate) use self::census::Census;
pub(crate) use self::heap_bytes::heap_bytes;
pub(crate) use self::kind::{TypeEncoding, ValueSamples, carrier, check, digest, stored_carrier};
pub(crate) use self::loss::{Loss, worst_in_state};
pub(crate) use self::named::has_same_bytes;
pub(crate) use self::outline::Outline;
pub use self::structure::StructureDigest;
pub(crate) use self::trial::{example, leaves_out};
use self::typed::refused;
pub(crate) use self::typed::{AnyType, AnyValue, borrowed, decode_value};
use crate::erased::{ErasedSeed, Error};

/// Prefix of the named form.
const NAMED: u8 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EncodingPurpose {
    /// Decoded immediately. The receiver reports decoding errors.
    Sent,
    /// Persisted, possibly as the only copy. The encoder verifies that the named form decodes.
    Kept,
}

/// Encodes a list that will be decoded as the type `of`.
///
/// # Errors
/// A value cannot be serialized or does not round-trip.
pub(crate) fn encode_list(
    list: &dyn AnyValue,
    of: AnyType,
    carrier: TypeEncoding,
    purpose: EncodingPurpose,
) -> Result<Vec<u8>, Error> {
    if let Some(bytes) = encode_value(list, of, carrier) {
        return Ok(bytes);
    }
    match purpose {
        EncodingPurpose::Sent => encode_named(list),
        EncodingPurpose::Kept => encode_named_checked(list, of),
    }
}

/// Decodes the output of [`encode_list`].
pub(crate) fn decode_list<B: DeserializeOwned>(bytes: &[u8]) -> Result<B, Error> {
    if is_named(bytes) { named::decode(&bytes[1..]) } else { decode_value(bytes) }
}

/// Encodes a value in the named form, with its prefix.
///
/// # Errors
/// The value cannot be serialized.
pub(crate) fn encode_named(value: &dyn AnyValue) -> Result<Vec<u8>, Error> {
    named::encode(value, vec![NAMED])
}

/// Works like [`encode_named`], and fails unless the result decodes as the type `of`.
pub(crate) fn encode_named_checked(value: &dyn AnyValue, of: AnyType) -> Result<Vec<u8>, Error> {
    let bytes = encode_named(value)?;
    of.examine_written(&bytes[1..], &*named::decode_any(&bytes[1..], of)?);
    Ok(bytes)
}

/// Decodes the output of [`encode_named`].
pub(crate) fn decode_named<'de>(bytes: &'de [u8], value: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
    named::decode_into(&bytes[1..], value)
}

/// Counts what the type `of` makes of an outline. Returns `None` if the type refuses it.
pub(crate) fn census_after_reading(outline: &Outline, is_human_readable: bool, of: AnyType) -> Option<Census> {
    let bytes = named::encode_within(outline, is_human_readable, usize::MAX).ok()?;
    let (again, _) = trial::catching(|| named::rewrite(&bytes, is_human_readable, of)).ok()?;
    Some(Census::of_named(&again))
}

/// Returns whether the bytes have the form of [`encode_named`]. An empty bitcode list also starts with 0, followed by
/// another 0 or nothing.
pub(crate) fn is_named(bytes: &[u8]) -> bool {
    matches!(bytes, [NAMED, next, ..] if *next != 0)
}

/// Encodes a value by field position. Returns `None` if it needs the named form.
pub(crate) fn encode_value(value: &dyn AnyValue, of: AnyType, carrier: TypeEncoding) -> Option<Vec<u8>> {
    match carrier {
        TypeEncoding::Position | TypeEncoding::PositionOnly => trial::serialize(value),
        TypeEncoding::PositionWithoutGaps if trial::leaves_out(value) => None,
        TypeEncoding::PositionWithoutGaps => trial::serialize(value),
        TypeEncoding::TriedPosition => trial::round_trip(value, of),
        TypeEncoding::TriedName if trial::returns_by_name(value, of) => None,
        TypeEncoding::TriedName => trial::round_trip(value, of).inspect(|_| warn_of_positions(of.name)),
        TypeEncoding::Name => None,
    }
}

#[cold]
fn warn_of_positions(r#type: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            r#type,
            "a restore cannot notice changed fields: this type has no digest, and does not read the names that it \
             writes; make it round-trip through JSON"
        );
    });
}

/// Appends a value by the position of its fields.
pub(crate) fn encode_by_position(value: &dyn AnyValue, mut bytes: Vec<u8>) -> Result<Vec<u8>, Error> {
    bytes.extend(value.by_position().map_err(|error| refused(&error))?);
    Ok(bytes)
}

#[cfg(test)]
mod tests;
