//! Process-wide cache of the encoding chosen for each type.

use std::any::TypeId;
use std::collections::HashMap;
use std::sync::{Mutex, OnceLock, PoisonError, RwLock};

use super::columns::InferredColumns;
use super::named::Writer;
use super::structure::{StructureDigest, trace};
use super::texts::SampleStrings;
use super::trial::{TypeRoundTripOutcome, attempt, catching, explore, invent};
use crate::record::{Data, Error};

/// Maximum number of values sampled per list while the encoding is undecided.
const LOOKED_AT: usize = 1024;

/// Encoding of a type, ordered from fastest to most general.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TypeEncoding {
    /// By field position.
    Position,
    /// Always by position, because the type reads and writes different field names.
    PositionOnly,
    /// By position, if no field is left out.
    PositionWithoutGaps,
    /// By position, if a round trip succeeds.
    TriedPosition,
    /// By field name, unless only the position gives the value back. Stored values of a type without a digest have it.
    TriedName,
    /// By field name.
    Name,
}

#[derive(Debug, Default)]
struct EncodingCacheEntry {
    /// Unset while the choice depends on real values. An error explains why no value round-trips.
    known: OnceLock<Result<TypeEncoding, String>>,
    /// Set once the type has been probed without real values.
    is_begun: OnceLock<()>,
    /// Samples collected while the encoding is undecided.
    seen: Mutex<ObservedValueSamples>,
    digest: OnceLock<Option<StructureDigest>>,
}

#[derive(Debug, Default)]
struct ObservedValueSamples {
    texts: SampleStrings,
    lists: u32,
}

static KINDS: RwLock<Option<HashMap<TypeId, &'static EncodingCacheEntry>>> = RwLock::new(None);

fn kind(of: TypeId) -> &'static EncodingCacheEntry {
    let known = KINDS.read().unwrap_or_else(PoisonError::into_inner).as_ref().and_then(|kinds| kinds.get(&of).copied());
    known.unwrap_or_else(|| {
        let mut kinds = KINDS.write().unwrap_or_else(PoisonError::into_inner);
        // The leak is bounded by the number of types in the program.
        kinds.get_or_insert_default().entry(of).or_insert_with(|| Box::leak(Box::default()))
    })
}

impl EncodingCacheEntry {
    fn find<T: Data>(&self, texts: &SampleStrings) -> Option<&Result<TypeEncoding, String>> {
        let mut columns = InferredColumns::default();
        let found = match explore(texts, &mut |from| attempt::<T>(from, &mut columns)) {
            TypeRoundTripOutcome::ByPosition => Ok(TypeEncoding::Position),
            TypeRoundTripOutcome::ByPositionOnly => Ok(TypeEncoding::PositionOnly),
            TypeRoundTripOutcome::ByPositionWithoutGaps => Ok(TypeEncoding::PositionWithoutGaps),
            TypeRoundTripOutcome::ByName => Ok(TypeEncoding::Name),
            TypeRoundTripOutcome::Lost(error) => Err(error.to_string()),
            TypeRoundTripOutcome::Unsure => return None,
        };
        Some(self.known.get_or_init(|| found))
    }

    /// Probes the type without real values. Returns `None` if undecided.
    fn begin<T: Data>(&self) -> Option<&Result<TypeEncoding, String>> {
        self.is_begun.get_or_init(|| {
            self.find::<T>(&SampleStrings::default());
        });
        self.known.get()
    }

    /// Probes the type with samples from the first, second, fourth list, and so on.
    #[cold]
    fn look<'a, T: Data>(&self, values: impl Iterator<Item = &'a T>) -> &Result<TypeEncoding, String> {
        static UNKNOWN: Result<TypeEncoding, String> = Ok(TypeEncoding::TriedPosition);
        if let Some(known) = self.begin::<T>() {
            return known;
        }
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.lists = seen.lists.saturating_add(1);
        if !seen.lists.is_power_of_two() {
            return &UNKNOWN;
        }
        for value in values.take(LOOKED_AT) {
            let mut writer = Writer::new(Vec::new(), false);
            if value.serialize(&mut writer).is_ok() {
                seen.texts.see(&writer.into_bytes());
            }
        }
        self.find::<T>(&seen.texts).unwrap_or(&UNKNOWN)
    }
}

/// Checks that generated values of a type round-trip.
///
/// # Errors
/// No value round-trips.
pub(crate) fn check<T: Data>() -> Result<(), Error> {
    match kind(TypeId::of::<T>()).begin::<T>() {
        Some(Err(reason)) => Err(lost::<T>(reason)),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Returns the digest of a type's structure, or `None` if generated values do not cover the type.
pub(crate) fn digest<T: Data>() -> Option<StructureDigest> {
    *kind(TypeId::of::<T>()).digest.get_or_init(|| trace(|from| catching(|| invent::<T>(from).map(drop))))
}

/// Returns the encoding of a type, sampling `values` if undecided.
pub(crate) fn carrier<'a, T: Data>(values: impl Iterator<Item = &'a T>) -> Result<TypeEncoding, Error> {
    let kind = kind(TypeId::of::<T>());
    let known = kind.known.get().unwrap_or_else(|| kind.look(values));
    known.as_ref().copied().map_err(|reason| lost::<T>(reason))
}

/// Returns the encoding of values in a checkpoint, which another program may restore.
///
/// Only a digest proves that such a program has the same fields in the same positions. A type without one needs names.
pub(crate) fn stored_carrier<'a, T: Data>(values: impl Iterator<Item = &'a T>) -> Result<TypeEncoding, Error> {
    let found = carrier(values)?;
    if digest::<T>().is_some() {
        return Ok(found);
    }
    if found == TypeEncoding::PositionOnly {
        super::warn_of_positions(std::any::type_name::<T>());
        return Ok(found);
    }
    Ok(found.max(TypeEncoding::TriedName))
}

#[cold]
fn lost<T>(reason: &str) -> Error {
    Error::Lost { record_type: std::any::type_name::<T>(), reason: reason.to_owned() }
}
