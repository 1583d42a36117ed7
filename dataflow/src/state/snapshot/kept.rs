//! The two encodings of stored state, and values that are encoded outside the task thread.
//!
//! A checkpoint uses the records' [wire form](Form::Wire). That form is the fastest, but a changed type would misread
//! it, so a restore compares the types' digests. A savepoint must survive program changes, so its [described
//! form](Form::Described) includes field names and shapes. Another version of a type reads it by serde's rules:
//! - Fields are matched by name, and removed fields are skipped.
//! - New fields need `#[serde(default)]`.
//! - Numeric types may change as long as the values fit.
//!
//! Some types use another encoding in savepoints, identified by the first byte ([`codec`]):
//!
//! ```text
//! described := shape and value in MessagePack | 0 (value in the named form) | 1 (value in the wire form)
//! ```

use std::any::type_name;

use bytes::Bytes;
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _};
use serde_describe::SelfDescribed;
use tidemill_model::key::{Key, KeyHash};
use tidemill_model::key_group::KeyGroup;

use super::changes::{EncodedChanges, PaneProgress};
use super::dropped::{RestoredValue, check_elements, note_rewritten};
use super::frozen::LENGTH_BYTES;
use super::originals::OriginalEntries;
use crate::codec::{self, AnyType, AnyValue, TypeEncoding, ValueSamples, borrowed};
use crate::engine::snapshot::ValueEncoding;
use crate::erased::{self, ErasedSeed, FieldNameRequest, LosslessSeed, ReadReport, SeedAdapter, read_errors};
use crate::record::{Batch, Data, Error, Timestamp, decode_batch, not_decoded, not_encoded};

/// What was seen while a value was read by its names.
struct NamedRead {
    report: ReadReport,
    /// Whether the type has met an error on its way to the value.
    has_given_up: bool,
}

/// Encodes a value with its shape. Only this step of the described form is compiled for each type.
type Describer<'a> = &'a dyn Fn() -> Result<Vec<u8>, rmp_serde::encode::Error>;

impl ValueEncoding {
    fn carrier(self, of: AnyType, values: ValueSamples<'_, '_>) -> Result<TypeEncoding, Error> {
        let found = of.carrier(values)?;
        Ok(match self {
            Self::Wire => of.for_checkpoint(found),
            Self::Described => found,
        })
    }

    /// Chooses the encoding for a state, given a sample of its entries.
    pub(in crate::state) fn carrier_of<K: Key, V: Data>(self, entries: &[(&K, &V)]) -> Result<TypeEncoding, Error> {
        let mut keys = entries.iter();
        let mut values = entries.iter();
        let of_keys = self.carrier(AnyType::of::<K>(), &mut || Some(keys.next()?.0))?;
        Ok(of_keys.max(self.carrier(AnyType::of::<V>(), &mut || Some(values.next()?.1))?))
    }

    /// Encodes a value in this form, or in the described form if its type requires that.
    ///
    /// # Errors
    /// The value cannot be encoded, or could not be decoded again.
    pub(crate) fn encode<T: Data>(self, value: &T) -> Result<(Self, Bytes), Error> {
        self.encode_any(value, AnyType::of::<T>(), &|| with_shape(value))
    }

    fn encode_any(self, value: &dyn AnyValue, of: AnyType, describer: Describer<'_>) -> Result<(Self, Bytes), Error> {
        let mut sample = Some(value);
        let carrier = self.carrier(of, &mut || sample.take())?;
        let bytes = match self {
            Self::Wire => match codec::encode_value(value, of, carrier) {
                Some(bytes) => return Ok((self, bytes.into())),
                None => codec::encode_named_checked(value, of),
            },
            Self::Described => describe(value, of, carrier, describer),
        };
        Ok((Self::Described, bytes.map_err(|error| not_encoded(of.name, &error))?.into()))
    }

    /// Decodes the output of [`encode`](Self::encode), possibly written by another version of the type.
    pub(crate) fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, Error> {
        self.decode_watched(bytes, false, type_name::<T>()).map(|(value, _)| value)
    }

    /// Decodes a value, and tells how unless it is stored by position. Only a list may have the named form within the
    /// wire form. Errors name the type `owner`.
    fn decode_watched<T: DeserializeOwned>(
        self,
        bytes: &[u8],
        is_list: bool,
        owner: &'static str,
    ) -> Result<(T, Option<NamedRead>), Error> {
        let mut read = None;
        let value = match self.by_position(bytes, is_list) {
            Some(bytes) => codec::decode_value(bytes),
            None => {
                let mut value = None;
                read = Some(self.read_with_names(bytes, &mut value, owner)?);
                erased::filled(value)
            }
        };
        match value {
            Ok(value) => Ok((value, read)),
            Err(error) => Err(not_decoded(owner, &error)),
        }
    }

    /// Returns the bytes of a value that is stored by position. `None`: it has names.
    fn by_position(self, bytes: &[u8], is_list: bool) -> Option<&[u8]> {
        match self {
            Self::Wire => (!is_list || !codec::is_named(bytes)).then_some(bytes),
            Self::Described => bytes.strip_prefix(&[BY_POSITION]).inspect(|_| note_rewritten()),
        }
    }

    fn read_with_names<'de>(
        self,
        bytes: &'de [u8],
        value: &mut dyn ErasedSeed<'de>,
        owner: &'static str,
    ) -> Result<NamedRead, Error> {
        let errors = read_errors();
        let read = match self {
            Self::Wire => codec::decode_named(bytes, value).map(|()| NamedRead::since(errors, ReadReport::default())),
            // Existing savepoints may also use this form for types that call `deserialize_any`.
            Self::Described => read_described(bytes, value, FieldNameRequest::Own)
                .or_else(|error| read_described(bytes, value, FieldNameRequest::Text).map_err(|_| error)),
        };
        read.map_err(|error| not_decoded(owner, &error))
    }

    /// Encodes a chunk of keyed state entries.
    ///
    /// # Errors
    /// An entry cannot be encoded, or could not be decoded again.
    pub(crate) fn encode_entries<K: Key, V: Data>(self, entries: &[(&K, &V)]) -> Result<Vec<u8>, Error> {
        let carrier = self.carrier_of(entries)?;
        if self == Self::Wire {
            return encode_wire_entries(entries, carrier);
        }
        match describe(&entries, AnyType::of_entries::<K, V>(), carrier, &|| with_shape(&entries)) {
            Ok(bytes) => Ok(bytes),
            Err(error) => Err(not_encoded(type_name::<(K, V)>(), &error)),
        }
    }

    /// Decodes the output of [`encode_entries`](Self::encode_entries), possibly written by other versions of the types.
    pub(crate) fn decode_entries<K: Key, V: Data>(self, bytes: &[u8]) -> Result<Vec<(K, V)>, Error> {
        let (entries, read) = self.decode_watched::<Vec<(K, V)>>(bytes, true, type_name::<(K, V)>())?;
        if let Some(read) = read {
            let entries = borrowed(&entries);
            let entries = entries.as_slice();
            read.check(type_name::<V>(), AnyType::of_entries::<K, V>(), &entries, bytes, &|| with_shape(&entries))?;
        } else if let Some(bytes) = self.by_position(bytes, true) {
            check_elements(type_name::<(K, V)>(), AnyType::of_entries::<K, V>(), bytes);
        }
        Ok(entries)
    }
}

/// Encodes entries in the wire form, with the result of [`ValueEncoding::carrier_of`].
pub(in crate::state) fn encode_wire_entries<K: Key, V: Data>(
    entries: &[(&K, &V)],
    carrier: TypeEncoding,
) -> Result<Vec<u8>, Error> {
    match codec::encode_list(&entries, AnyType::of_entries::<K, V>(), carrier, codec::EncodingPurpose::Kept) {
        Ok(bytes) => Ok(bytes),
        Err(error) => Err(not_encoded(type_name::<(K, V)>(), &error)),
    }
}

/// Decodes spilled or in-flight records, which another version of their type may have written by name.
pub(crate) fn decode_stored_batch<T: Data>(bytes: &[u8]) -> Result<Batch<T>, Error> {
    let errors = read_errors();
    let batch = decode_batch::<T>(bytes)?;
    let of = AnyType::of::<(Vec<T>, Vec<Timestamp>)>();
    if codec::is_named(bytes) {
        let restored = (&batch.records[..], &batch.times[..]);
        NamedRead::since(errors, ReadReport::default())
            .check(type_name::<T>(), of, &restored, bytes, &|| Ok(Vec::new()))?;
    } else {
        check_elements(type_name::<T>(), of, bytes);
    }
    Ok(batch)
}

impl NamedRead {
    /// Ends a read that began when [`read_errors`] returned `errors`.
    fn since(errors: u64, report: ReadReport) -> Self {
        Self { report, has_given_up: read_errors() > errors }
    }

    /// Looks for the losses that show only in the decoded value. `describer` is not needed for the named form.
    fn check(
        &self,
        owner: &'static str,
        of: AnyType,
        value: &dyn AnyValue,
        stored: &[u8],
        describer: Describer<'_>,
    ) -> Result<(), Error> {
        let is_named = codec::is_named(stored);
        let restored =
            RestoredValue { owner, of, value, stored, is_named, read: &self.report, has_given_up: self.has_given_up };
        restored.check(&|| {
            let again =
                if is_named { codec::encode_named(value) } else { describer().map_err(serde::ser::Error::custom) };
            again.map_err(|error| not_encoded(owner, &error))
        })
    }
}

/// Prefix of a wire-form value within the described form. The MessagePack encoding never starts with this byte.
const BY_POSITION: u8 = 1;

/// Encodes a value in the described form.
fn describe(
    value: &dyn AnyValue,
    of: AnyType,
    carrier: TypeEncoding,
    describer: Describer<'_>,
) -> Result<Vec<u8>, erased::Error> {
    match carrier {
        TypeEncoding::TriedPosition | TypeEncoding::Name => codec::encode_named_checked(value, of),
        TypeEncoding::PositionOnly => codec::encode_by_position(value, vec![BY_POSITION]),
        TypeEncoding::Position | TypeEncoding::PositionWithoutGaps | TypeEncoding::TriedName => {
            describer().map_err(serde::ser::Error::custom)
        }
    }
}

fn with_shape(value: &impl Serialize) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    rmp_serde::to_vec(&SelfDescribed(value))
}

/// Type-erased, because the generated code is large and restores are rare.
fn read_described<'de>(
    bytes: &'de [u8],
    value: &mut dyn ErasedSeed<'de>,
    names: FieldNameRequest,
) -> Result<NamedRead, erased::Error> {
    let errors = read_errors();
    let mut seed = LosslessSeed { inner: value, report: ReadReport::default() };
    if codec::is_named(bytes) {
        codec::decode_named(bytes, &mut seed)?;
    } else {
        let format = &mut rmp_serde::Deserializer::from_read_ref(bytes);
        SelfDescribed(SeedAdapter(&mut seed, names)).deserialize(format).map_err(erased::Error::custom)?;
    }
    Ok(NamedRead::since(errors, seed.report))
}

/// A subtask's encoded, unkeyed value from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EncodedOperatorState {
    pub(crate) form: ValueEncoding,
    pub(crate) bytes: Bytes,
}

impl EncodedOperatorState {
    /// Decodes the value.
    pub(crate) fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.form.decode(&self.bytes)
    }

    /// Decodes a value whose type the program may have changed.
    pub(crate) fn decode_checked<T: Data>(&self) -> Result<T, Error> {
        let (value, read) = self.form.decode_watched::<T>(&self.bytes, false, type_name::<T>())?;
        if let Some(read) = read {
            read.check(type_name::<T>(), AnyType::of::<T>(), &value, &self.bytes, &|| with_shape(&value))?;
        } else if let Some(bytes) = self.form.by_position(&self.bytes, false) {
            check_elements(type_name::<T>(), AnyType::of::<T>(), bytes);
        }
        Ok(value)
    }

    /// Returns whether the value lacks its names, although it is in the described form.
    pub(crate) fn is_described_by_position(&self) -> bool {
        self.form == ValueEncoding::Described && self.bytes.first() == Some(&BY_POSITION)
    }
}

/// A state's encoded entries for one key group, from a snapshot.
#[derive(Debug, Clone)]
pub struct EncodedKeyGroup {
    pub(crate) form: ValueEncoding,
    pub(crate) group: KeyGroup,
    /// Total number of key groups.
    pub(crate) max_parallelism: u32,
    /// Empty if the subtask has already loaded these entries.
    pub(crate) bytes: Bytes,
    /// The later layers of a layered snapshot, oldest first.
    pub(crate) changes: Vec<EncodedChanges>,
    /// Entries that have stayed in memory, in the place of `bytes`.
    pub(crate) originals: Option<OriginalEntries>,
    /// The keys to restore. `None`: all.
    pub(crate) part: Option<KeyGroupPart>,
}

/// One of the equal parts into which a key group is divided if it does not fit into memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyGroupPart {
    pub(crate) index: u32,
    pub(crate) count: u32,
}

/// Returns the part of a hash. Mixing makes it independent of the key group and of the place in a table.
#[inline]
pub(crate) fn part_of(hash: KeyHash, parts: u32) -> u32 {
    let mixed = (hash.0 ^ hash.0 >> 29).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    u32::try_from((mixed * u64::from(parts)) >> 32).unwrap_or(0)
}

impl EncodedKeyGroup {
    /// Wraps entries that this process has encoded.
    pub(crate) fn wire(group: KeyGroup, max_parallelism: u32, bytes: Bytes) -> Self {
        Self {
            form: ValueEncoding::Wire,
            group,
            max_parallelism,
            bytes,
            changes: Vec::new(),
            originals: None,
            part: None,
        }
    }

    pub(in crate::state) fn restores(&self, hash: KeyHash) -> bool {
        self.part.is_none_or(|part| part_of(hash, part.count) == part.index)
    }

    /// Returns whether the entries lack their names, although they are in the described form.
    pub(crate) fn is_described_by_position(&self) -> bool {
        self.form == ValueEncoding::Described && self.bytes.get(LENGTH_BYTES) == Some(&BY_POSITION)
    }

    /// Returns how far the newest layer's panes had fired. `None`: no layer has panes.
    pub(crate) fn pane_progress(&self) -> Option<PaneProgress> {
        self.changes.last()?.panes
    }

    /// Checks that a key belongs to this section's key group. If a type change altered the hash, lookups would miss the
    /// key.
    ///
    /// # Errors
    /// The key hashes to another group.
    pub(in crate::state) fn check(&self, hash: KeyHash, key_type: &'static str) -> Result<(), Error> {
        let group = KeyGroup::of(hash, self.max_parallelism);
        if group == self.group {
            return Ok(());
        }
        Err(Error::Decode {
            record_type: key_type,
            reason: format!(
                "a key stored in key group {} now hashes to group {}; the key's type and hash must not change",
                self.group.0, group.0
            ),
        })
    }
}

/// A value captured at a barrier, for encoding outside the task thread.
pub(crate) trait ValueSnapshot: Send {
    /// Encodes the value in `form`, or in the described form if its type requires that.
    ///
    /// # Errors
    /// The value cannot be encoded, or could not be decoded again.
    fn encode(&self, form: ValueEncoding) -> Result<(ValueEncoding, Bytes), Error>;
}

pub(crate) struct ClonedValueSnapshot<T>(pub(crate) T);

impl<T: Data> ValueSnapshot for ClonedValueSnapshot<T> {
    fn encode(&self, form: ValueEncoding) -> Result<(ValueEncoding, Bytes), Error> {
        form.encode(&self.0)
    }
}

#[cfg(test)]
pub(crate) mod tests;
