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
use std::collections::BTreeSet;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _};
use serde_describe::SelfDescribed;
use tidemill_model::key::{Key, KeyHash};
use tidemill_model::key_group::KeyGroup;

use super::census;
use super::changes::{EncodedChanges, PaneProgress};
use super::frozen::LENGTH_BYTES;
use super::originals::OriginalEntries;
use crate::codec::{self, EncodingPurpose, TypeEncoding, carrier, stored_carrier};
use crate::engine::snapshot::ValueEncoding;
use crate::erased::{
    self, ErasedSeed, FieldNameRequest, LosslessSeed, SeedAdapter, SeedWithResult, SuspectedRename, report_renamed,
};
use crate::record::{Batch, Data, Error, Timestamp, decode_batch, not_decoded, not_encoded};

type Suspicions = BTreeSet<SuspectedRename>;

impl ValueEncoding {
    fn carrier<'a, T: Data>(self, values: impl Iterator<Item = &'a T>) -> Result<TypeEncoding, Error> {
        match self {
            Self::Wire => stored_carrier(values),
            Self::Described => carrier(values),
        }
    }

    /// Chooses the encoding for a state, given a sample of its entries.
    pub(in crate::state) fn carrier_of<K: Key, V: Data>(self, entries: &[(&K, &V)]) -> Result<TypeEncoding, Error> {
        let keys = self.carrier(entries.iter().map(|(key, _)| *key))?;
        Ok(keys.max(self.carrier(entries.iter().map(|(_, value)| *value))?))
    }

    /// Encodes a value in this form, or in the described form if its type requires that.
    ///
    /// # Errors
    /// The value cannot be encoded, or could not be decoded again.
    pub(crate) fn encode<T: Data>(self, value: &T) -> Result<(Self, Bytes), Error> {
        let carrier = self.carrier(std::iter::once(value))?;
        let by_position = match (self, carrier) {
            (Self::Wire, _) => codec::encode_value(value, carrier),
            (Self::Described, TypeEncoding::TriedPosition | TypeEncoding::Name) => None,
            (Self::Described, _) => Some(describe(value, carrier).map_err(|error| not_encoded::<T>(&error))?),
        };
        if let Some(bytes) = by_position {
            return Ok((self, bytes.into()));
        }
        let named = codec::encode_named::<T>(value, EncodingPurpose::Kept).map_err(|error| not_encoded::<T>(&error))?;
        Ok((Self::Described, named.into()))
    }

    /// Decodes the output of [`encode`](Self::encode), possibly written by another version of the type.
    pub(crate) fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, Error> {
        let (value, suspicions) = self.decode_with_suspicions(bytes)?;
        for suspicion in suspicions {
            report_renamed(suspicion.owner, &suspicion.ignored);
        }
        Ok(value)
    }

    fn decode_with_suspicions<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<(T, Suspicions), Error> {
        let value = match self {
            Self::Wire => codec::decode_value(bytes).map(|value| (value, Suspicions::new())),
            Self::Described => read(bytes),
        };
        value.map_err(|error| not_decoded::<T>(&error))
    }

    /// Encodes a chunk of keyed state entries.
    ///
    /// # Errors
    /// An entry cannot be encoded, or could not be decoded again.
    pub(crate) fn encode_entries<K: Key, V: Data>(self, entries: &[(&K, &V)]) -> Result<Vec<u8>, Error> {
        let carrier = self.carrier_of(entries)?;
        let bytes = match (self, carrier) {
            (Self::Wire, _) => codec::encode_list::<Vec<(K, V)>>(&entries, carrier, EncodingPurpose::Kept),
            (Self::Described, TypeEncoding::TriedPosition | TypeEncoding::Name) => {
                codec::encode_named::<Vec<(K, V)>>(&entries, EncodingPurpose::Kept)
            }
            (Self::Described, _) => describe(&entries, carrier),
        };
        bytes.map_err(|error| not_encoded::<(K, V)>(&error))
    }

    /// Decodes the output of [`encode_entries`](Self::encode_entries), possibly written by other versions of the types.
    pub(crate) fn decode_entries<K: Key, V: Data>(self, bytes: &[u8]) -> Result<Vec<(K, V)>, Error> {
        let entries = match self {
            Self::Wire => codec::decode_list(bytes).map(|entries| (entries, Suspicions::new())),
            Self::Described => read(bytes),
        };
        let (entries, suspicions): (Vec<(K, V)>, _) = entries.map_err(|error| not_decoded::<(K, V)>(&error))?;
        if codec::is_named(bytes) || !suspicions.is_empty() {
            let mut listed = Vec::new();
            for (key, value) in &entries {
                listed.push((key, value));
            }
            check_restored::<Vec<(K, V)>>(type_name::<V>(), bytes, &listed.as_slice(), &suspicions)?;
        }
        Ok(entries)
    }
}

/// Decodes spilled or in-flight records, which another version of their type may have written by name.
pub(crate) fn decode_stored_batch<T: Data>(bytes: &[u8]) -> Result<Batch<T>, Error> {
    let batch = decode_batch::<T>(bytes)?;
    if codec::is_named(bytes) {
        let restored = (&batch.records[..], &batch.times[..]);
        check_restored::<(Vec<T>, Vec<Timestamp>)>(type_name::<T>(), bytes, &restored, &Suspicions::new())?;
    }
    Ok(batch)
}

/// Looks for the losses that show only in the decoded value.
fn check_restored<B: DeserializeOwned>(
    owner: &'static str,
    stored: &[u8],
    value: &impl Serialize,
    suspicions: &Suspicions,
) -> Result<(), Error> {
    let again = codec::encode_named::<B>(value, EncodingPurpose::Sent).map_err(|error| not_encoded::<B>(&error))?;
    census::check(owner, stored, &again, suspicions, &|| codec::leaves_out(value))
}

/// Prefix of a wire-form value within the described form. The MessagePack encoding never starts with this byte.
const BY_POSITION: u8 = 1;

fn describe(value: &impl Serialize, carrier: TypeEncoding) -> Result<Vec<u8>, erased::Error> {
    if carrier == TypeEncoding::PositionOnly {
        return codec::encode_by_position(value, vec![BY_POSITION]);
    }
    rmp_serde::to_vec(&SelfDescribed(value)).map_err(serde::ser::Error::custom)
}

/// Decodes a value from the described form.
fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Suspicions), erased::Error> {
    if let [BY_POSITION, value @ ..] = bytes {
        return Ok((codec::decode_value(value)?, Suspicions::new()));
    }
    let read = |names| {
        let mut value = SeedWithResult::new(PhantomData::<T>);
        let suspicions = read_described(bytes, &mut value, names)?;
        value.take().map(|value| (value, suspicions))
    };
    // Existing savepoints may also use this form for types that call `deserialize_any`.
    read(FieldNameRequest::Own).or_else(|error| read(FieldNameRequest::Text).map_err(|_| error))
}

/// Type-erased, because the generated code is large and restores are rare.
fn read_described<'de>(
    bytes: &'de [u8],
    value: &mut dyn ErasedSeed<'de>,
    names: FieldNameRequest,
) -> Result<Suspicions, erased::Error> {
    let mut seed = LosslessSeed { inner: value, suspicions: Suspicions::new() };
    if codec::is_named(bytes) {
        codec::decode_named(bytes, &mut seed)?;
    } else {
        let format = &mut rmp_serde::Deserializer::from_read_ref(bytes);
        SelfDescribed(SeedAdapter(&mut seed, names)).deserialize(format).map_err(erased::Error::custom)?;
    }
    Ok(seed.suspicions)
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
        let (value, suspicions) = self.form.decode_with_suspicions(&self.bytes)?;
        if self.form == ValueEncoding::Described && codec::is_named(&self.bytes) || !suspicions.is_empty() {
            check_restored::<T>(type_name::<T>(), &self.bytes, &value, &suspicions)?;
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

    pub(in crate::state) fn restores<K: Key>(&self, key: &K) -> bool {
        self.part.is_none_or(|part| part_of(key.key_hash(), part.count) == part.index)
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
    pub(in crate::state) fn check<K: Key>(&self, key: &K) -> Result<(), Error> {
        let group = KeyGroup::of(key.key_hash(), self.max_parallelism);
        if group == self.group {
            return Ok(());
        }
        Err(Error::Decode {
            record_type: type_name::<K>(),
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
