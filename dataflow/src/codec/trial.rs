//! Finds out how values of a type come back, from values that are invented for it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};

use super::columns::Columns;
use super::inventor::{EMPTY, Inventor, STYLES};
use super::named::{self, Writer};
use super::texts::Texts;
use crate::erased::{Awaited, Error, Format, Seed};

/// The most values that are invented in one style. A type that may have more is large, and was seen nearly whole.
const VALUES_MAX: usize = 2048;

/// How a value came back.
#[derive(Debug)]
pub(super) enum Trip {
    /// By the position of its fields.
    ByPosition,
    /// The same, and not by their names: it writes them under others than it reads.
    ByPositionOnly,
    /// With their names, as it leaves some out.
    ByNameWithGaps,
    /// Only with the names of its fields.
    ByName,
    /// It was written, and not read.
    Lost(Error),
    /// It was not written: a job may never have such a value, so this says nothing of the type.
    Refused,
}

/// What is known of a type.
#[derive(Debug)]
pub(super) enum Found {
    /// All its values come back by position.
    ByPosition,
    /// The same, and some do not by name.
    ByPositionOnly,
    /// All that leave out no field do.
    ByPositionWithoutGaps,
    /// Some do not.
    ByName,
    /// None comes back.
    Lost(Error),
    /// Not all that it may have could be invented, and what could be comes back by position.
    Unsure,
}

/// Whether a value leaves out fields, or has no form at all.
pub(super) fn leaves_out(value: &impl Serialize) -> bool {
    value.serialize(&mut Writer::looking(None)).is_err()
}

/// The bytes of a value by position.
pub(super) fn serialize(value: &impl Serialize) -> Option<Vec<u8>> {
    // It panics where a type writes something else from value to value.
    catch_unwind(AssertUnwindSafe(|| bitcode::serialize(value).ok())).unwrap_or(None)
}

/// The same, if the value comes back from them.
pub(super) fn round_trip<B: Serialize + DeserializeOwned>(value: &impl Serialize) -> Option<Vec<u8>> {
    let trip = || {
        let bytes = bitcode::serialize(value).ok()?;
        let back: B = bitcode::deserialize(&bytes).ok()?;
        (bitcode::serialize(&back).ok()? == bytes).then_some(bytes)
    };
    if leaves_out(value) { None } else { catch_unwind(AssertUnwindSafe(trip)).unwrap_or(None) }
}

/// Sends a value on its way, and back; the columns are those of all values of its type.
fn trip<T: Serialize + DeserializeOwned>(value: &T, columns: &mut Columns) -> Trip {
    let has_gaps = leaves_out(value);
    if !has_gaps {
        columns.begin();
        let mut writer = Writer::looking(Some(std::mem::take(columns)));
        // It did so before without an error.
        let _ = value.serialize(&mut writer);
        *columns = writer.into_columns();
        if columns.are_steady && round_trip::<T>(value).is_some() {
            return if named::has_names(value) { Trip::ByPosition } else { Trip::ByPositionOnly };
        }
    }
    let Ok(bytes) = named::encode(value, Vec::new()) else { return Trip::Refused };
    match named::decode::<T>(&bytes) {
        Ok(_) if has_gaps => Trip::ByNameWithGaps,
        Ok(_) => Trip::ByName,
        Err(error) => Trip::Lost(error),
    }
}

/// Makes a value out of what a format has for it, and sends it on its way.
pub(super) fn attempt<T: Serialize + DeserializeOwned>(
    from: &mut dyn Format<'static>,
    columns: &mut Columns,
) -> Result<Trip, Error> {
    catching(|| Ok(trip(&invent::<T>(from)?, columns)))
}

fn invent<T: DeserializeOwned>(from: &mut dyn Format<'static>) -> Result<T, Error> {
    let mut value = Awaited::new(std::marker::PhantomData::<T>);
    value.read(from)?;
    value.take()
}

fn catching<R>(work: impl FnOnce() -> Result<R, Error>) -> Result<R, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(Error::custom("the type panicked")))
}

/// Some value of a type; none: it asks for what only a real one has.
pub(crate) fn example<T: DeserializeOwned>() -> Option<T> {
    let texts = Texts::default();
    STYLES.into_iter().find_map(|style| {
        let mut inventor = Inventor::new(style, &texts);
        loop {
            inventor.begin();
            match catching(|| invent(&mut inventor)) {
                Ok(value) => return Some(value),
                Err(_) if inventor.asks || !inventor.learn() => return None,
                Err(_) => {}
            }
        }
    })
}

/// How values came back.
#[derive(Default)]
struct Trips {
    by_position: bool,
    without_names: bool,
    by_name: bool,
    with_gaps: bool,
    lost: Option<Error>,
}

impl Trips {
    fn add(&mut self, trip: Trip) {
        match trip {
            Trip::ByPosition => self.by_position = true,
            Trip::ByPositionOnly => (self.by_position, self.without_names) = (true, true),
            Trip::ByName => self.by_name = true,
            Trip::ByNameWithGaps => self.with_gaps = true,
            Trip::Lost(error) => self.lost = Some(error),
            Trip::Refused => {}
        }
    }

    fn found(self, is_whole: bool) -> Found {
        match self.lost {
            Some(error) if !self.by_position && !self.by_name && !self.with_gaps => Found::Lost(error),
            Some(_) => Found::ByName,
            None if self.by_name || self.with_gaps && !self.by_position => Found::ByName,
            None if !is_whole => Found::Unsure,
            None if self.without_names => Found::ByPositionOnly,
            None if self.with_gaps => Found::ByPositionWithoutGaps,
            None => Found::ByPosition,
        }
    }
}

/// What is known of a type of which values are made by `attempt`.
pub(super) fn explore(
    texts: &Texts,
    attempt: &mut dyn FnMut(&mut dyn Format<'static>) -> Result<Trip, Error>,
) -> Found {
    let mut trips = Trips::default();
    let mut is_whole = false;
    for (number, style) in STYLES.into_iter().enumerate() {
        let mut inventor = Inventor::new(style, texts);
        for count in 1..=VALUES_MAX {
            inventor.begin();
            match attempt(&mut inventor) {
                Ok(trip) => {
                    trips.add(if inventor.is_thin { Trip::ByName } else { trip });
                    if !inventor.made() || count == VALUES_MAX {
                        is_whole |= inventor.is_complete();
                        break;
                    }
                }
                Err(_) if inventor.asks => return Found::ByName,
                Err(_) if inventor.learn() => {}
                Err(_) => break,
            }
        }
        // The second has other truth values than the first.
        if is_whole && number > 0 {
            break;
        }
    }
    // That such a value comes back, or does not, says nothing of others.
    if let Ok(trip @ (Trip::ByName | Trip::ByNameWithGaps)) = attempt(&mut Inventor::new(EMPTY, texts)) {
        trips.add(trip);
    }
    trips.found(is_whole)
}
