//! Determines the encoding of a type by round-tripping generated values.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::{DeserializeOwned, Error as _};

use super::columns::InferredColumns;
use super::inventor::{EMPTY, STYLES, SampleGenerator};
use super::named::{self, Writer};
use super::texts::SampleStrings;
use super::typed::{AnyType, AnyValue};
use crate::erased::{self, ErasedDeserializer, Error};

/// Maximum number of values generated per style. A type that reaches the limit counts as covered.
pub(super) const VALUES_MAX: usize = 2048;

#[derive(Debug)]
pub(super) enum SampleRoundTripOutcome {
    ByPosition,
    /// Succeeded only by position: the type reads and writes different names.
    ByPositionOnly,
    /// Succeeded by name, with skipped fields.
    ByNameWithGaps,
    ByName,
    /// Encoding succeeded but decoding failed.
    Lost(Error),
    /// Encoding failed. Inconclusive, because a job may never produce this value.
    Refused,
}

#[derive(Debug)]
pub(super) enum TypeRoundTripOutcome {
    /// All values round-trip by position.
    ByPosition,
    /// All values round-trip by position, but some fail by name.
    ByPositionOnly,
    /// Values without skipped fields round-trip by position.
    ByPositionWithoutGaps,
    /// Some values do not round-trip by position.
    ByName,
    /// No value round-trips.
    Lost(Error),
    /// The generated values round-trip by position, but do not cover the type.
    Unsure,
}

/// Returns whether a value skips fields or cannot be serialized.
pub(crate) fn leaves_out(value: &dyn AnyValue) -> bool {
    value.by_name(&mut Writer::looking(None)).is_err()
}

/// Encodes a value by position. Returns `None` on failure.
pub(super) fn serialize(value: &dyn AnyValue) -> Option<Vec<u8>> {
    catch_unwind(AssertUnwindSafe(|| value.by_position().ok())).unwrap_or(None)
}

/// Encodes a value by position. Returns `None` unless it round-trips.
pub(super) fn round_trip(value: &dyn AnyValue, of: AnyType) -> Option<Vec<u8>> {
    let trip = || {
        let bytes = value.by_position().ok()?;
        let back = (of.from_position)(&bytes).ok()?;
        (back.by_position().ok()? == bytes).then_some(bytes)
    };
    if leaves_out(value) { None } else { catch_unwind(AssertUnwindSafe(trip)).unwrap_or(None) }
}

/// Returns whether the named form gives a value back unchanged, as far as its encoding by position shows.
pub(super) fn returns_by_name(value: &dyn AnyValue, of: AnyType) -> bool {
    let back = named::encode(value, Vec::new()).and_then(|bytes| named::decode_any(&bytes, of));
    back.is_ok_and(|back| serialize(&*back) == serialize(value))
}

/// Round-trips a value. `columns` accumulates over all values of the type.
pub(super) fn trip(value: &dyn AnyValue, of: AnyType, columns: &mut InferredColumns) -> SampleRoundTripOutcome {
    let has_gaps = leaves_out(value);
    if !has_gaps {
        columns.begin();
        let mut writer = Writer::looking(Some(std::mem::take(columns)));
        // `leaves_out` already serialized this value without an error.
        let _ = value.by_name(&mut writer);
        *columns = writer.into_columns();
        if columns.are_steady && round_trip(value, of).is_some() {
            return if named::has_names(value, of) {
                SampleRoundTripOutcome::ByPosition
            } else {
                SampleRoundTripOutcome::ByPositionOnly
            };
        }
    }
    let Ok(bytes) = named::encode(value, Vec::new()) else { return SampleRoundTripOutcome::Refused };
    match named::decode_any(&bytes, of) {
        Ok(_) if has_gaps => SampleRoundTripOutcome::ByNameWithGaps,
        Ok(_) => SampleRoundTripOutcome::ByName,
        Err(error) => SampleRoundTripOutcome::Lost(error),
    }
}

pub(super) fn catching<R>(work: impl FnOnce() -> Result<R, Error>) -> Result<R, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(Error::custom("the type panicked")))
}

/// Generates a sample value. Returns `None` if the type needs real data.
pub(crate) fn example<T: DeserializeOwned>() -> Option<T> {
    let texts = SampleStrings::default();
    STYLES.into_iter().find_map(|style| {
        let mut inventor = SampleGenerator::new(style, &texts);
        loop {
            inventor.begin();
            match catching(|| erased::read(&mut inventor)) {
                Ok(value) => return Some(value),
                Err(_) if inventor.asks || !inventor.learn() => return None,
                Err(_) => {}
            }
        }
    })
}

#[derive(Default)]
struct SampleRoundTripSummary {
    by_position: bool,
    without_names: bool,
    by_name: bool,
    with_gaps: bool,
    lost: Option<Error>,
}

impl SampleRoundTripSummary {
    fn add(&mut self, trip: SampleRoundTripOutcome) {
        match trip {
            SampleRoundTripOutcome::ByPosition => self.by_position = true,
            SampleRoundTripOutcome::ByPositionOnly => (self.by_position, self.without_names) = (true, true),
            SampleRoundTripOutcome::ByName => self.by_name = true,
            SampleRoundTripOutcome::ByNameWithGaps => self.with_gaps = true,
            SampleRoundTripOutcome::Lost(error) => self.lost = Some(error),
            SampleRoundTripOutcome::Refused => {}
        }
    }

    fn found(self, is_whole: bool) -> TypeRoundTripOutcome {
        match self.lost {
            Some(error) if !self.by_position && !self.by_name && !self.with_gaps => TypeRoundTripOutcome::Lost(error),
            Some(_) => TypeRoundTripOutcome::ByName,
            None if self.by_name || self.with_gaps && !self.by_position => TypeRoundTripOutcome::ByName,
            None if !is_whole => TypeRoundTripOutcome::Unsure,
            None if self.without_names => TypeRoundTripOutcome::ByPositionOnly,
            None if self.with_gaps => TypeRoundTripOutcome::ByPositionWithoutGaps,
            None => TypeRoundTripOutcome::ByPosition,
        }
    }
}

/// Classifies the type whose values `attempt` generates. A panic in it counts as an error.
pub(super) fn explore(
    texts: &SampleStrings,
    attempt: &mut dyn FnMut(&mut dyn ErasedDeserializer<'static>) -> Result<SampleRoundTripOutcome, Error>,
) -> TypeRoundTripOutcome {
    let mut trips = SampleRoundTripSummary::default();
    let mut is_whole = false;
    for (number, style) in STYLES.into_iter().enumerate() {
        let mut inventor = SampleGenerator::new(style, texts);
        for count in 1..=VALUES_MAX {
            inventor.begin();
            match catching(|| attempt(&mut inventor)) {
                Ok(trip) => {
                    trips.add(if inventor.is_thin { SampleRoundTripOutcome::ByName } else { trip });
                    if !inventor.made() || count == VALUES_MAX {
                        is_whole |= inventor.is_complete();
                        break;
                    }
                }
                Err(_) if inventor.asks => return TypeRoundTripOutcome::ByName,
                Err(_) if inventor.learn() => {}
                Err(_) => break,
            }
        }
        // Always run the second style, which inverts the booleans.
        if is_whole && number > 0 {
            break;
        }
    }
    // Success or failure of the minimal value does not generalize to other values.
    if let Ok(trip @ (SampleRoundTripOutcome::ByName | SampleRoundTripOutcome::ByNameWithGaps)) =
        catching(|| attempt(&mut SampleGenerator::new(EMPTY, texts)))
    {
        trips.add(trip);
    }
    trips.found(is_whole)
}
