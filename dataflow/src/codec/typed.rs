//! The only part of the codec that is compiled for each type: one function for each direction and form.
//!
//! All decisions about encodings are made over [`AnyValue`] and [`AnyType`], so a job compiles them once.

use std::any::{TypeId, type_name};

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};

use super::named::Writer;
use crate::erased::{self, ErasedDeserializer, Error, HasLayout, TypeLayout};
use crate::record::Data;

/// A value that can be encoded.
pub(crate) trait AnyValue {
    /// Encodes by position. bitcode panics if a type's layout differs between values.
    fn by_position(&self) -> Result<Vec<u8>, bitcode::Error>;

    fn by_name(&self, writer: &mut Writer) -> Result<(), Error>;
}

impl<T: Serialize> AnyValue for T {
    fn by_position(&self) -> Result<Vec<u8>, bitcode::Error> {
        bitcode::serialize(self)
    }

    fn by_name(&self, writer: &mut Writer) -> Result<(), Error> {
        self.serialize(writer)
    }
}

type DecodedValue = Result<Box<dyn AnyValue>, Error>;

/// A type whose values can be decoded, in order to check that they round-trip.
#[derive(Clone, Copy)]
pub(crate) struct AnyType {
    pub(super) id: TypeId,
    pub(crate) name: &'static str,
    pub(super) layout: TypeLayout,
    pub(super) from_position: fn(&[u8]) -> DecodedValue,
    pub(super) from_format: fn(&mut dyn ErasedDeserializer<'_>) -> DecodedValue,
}

impl AnyType {
    pub(crate) fn of<T: Data>() -> Self {
        Self {
            id: TypeId::of::<T>(),
            name: type_name::<T>(),
            layout: T::LAYOUT,
            from_position: |bytes| Ok(Box::new(decode_value::<T>(bytes)?)),
            from_format: |from| Ok(Box::new(erased::read::<T>(from)?)),
        }
    }

    /// Returns the type of a list of entries, whose values are encoded as the result of [`borrowed`].
    pub(crate) fn of_entries<K: Data, V: Data>() -> Self {
        Self {
            id: TypeId::of::<Vec<(K, V)>>(),
            name: type_name::<Vec<(K, V)>>(),
            layout: Vec::<(K, V)>::LAYOUT,
            from_position: |bytes| Ok(Box::new(EntryList::<K, V>(decode_value(bytes)?))),
            from_format: |from| Ok(Box::new(EntryList::<K, V>(erased::read(from)?))),
        }
    }
}

/// Returns entries in the one form in which they are encoded.
pub(crate) fn borrowed<K, V>(entries: &[(K, V)]) -> Vec<(&K, &V)> {
    let mut list = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        list.push((key, value));
    }
    list
}

struct EntryList<K, V>(Vec<(K, V)>);

impl<K: Data, V: Data> AnyValue for EntryList<K, V> {
    fn by_position(&self) -> Result<Vec<u8>, bitcode::Error> {
        AnyValue::by_position(&borrowed(&self.0).as_slice())
    }

    fn by_name(&self, writer: &mut Writer) -> Result<(), Error> {
        AnyValue::by_name(&borrowed(&self.0).as_slice(), writer)
    }
}

/// Decodes a value that was encoded by position.
pub(crate) fn decode_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    match bitcode::deserialize(bytes) {
        Ok(value) => Ok(value),
        Err(error) => Err(refused(&error)),
    }
}

#[cold]
pub(super) fn refused(error: &bitcode::Error) -> Error {
    Error::custom(error)
}
