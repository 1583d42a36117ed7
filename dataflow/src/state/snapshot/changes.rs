//! The changed keys of one key group: their notes, and their section in a layered snapshot.
//!
//! ```text
//! changes := length (u64, little-endian) | removed | progress of panes (postcard) | section with the new entries
//! removed := changed hashes (u64, little-endian) for a table, or a section for timers
//! ```
//!
//! The new entries are all entries that the changed hashes now have.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tidemill_model::key::KeyHash;

use crate::engine::window::PaneLayout;
use crate::record;

/// Number of notes that are never worth sorting.
const UNSORTED_MIN: usize = 1024;

/// Appending misses the CPU cache less than a set would. Duplicates take at most half of a long list.
#[derive(Debug, Clone, Default)]
pub(in crate::state) struct ChangedHashes {
    hashes: Vec<KeyHash>,
    /// The length after the last removal of duplicates.
    distinct: usize,
}

impl ChangedHashes {
    /// Returns empty notes for each key group, or `None` unless changes are noted.
    pub(in crate::state) fn of_groups(notes: bool, groups: usize) -> Option<Vec<Self>> {
        notes.then(|| vec![Self::default(); groups])
    }

    #[cold]
    #[inline(never)]
    pub(in crate::state) fn note(&mut self, hash: KeyHash) {
        self.hashes.push(stored_hash(hash));
        if self.hashes.len() > 2 * self.distinct + UNSORTED_MIN {
            self.hashes = distinct(std::mem::take(&mut self.hashes));
            self.distinct = self.hashes.len();
        }
    }

    pub(in crate::state) fn to_vec(&self) -> Vec<KeyHash> {
        self.hashes.clone()
    }
}

pub(in crate::state) fn distinct(mut hashes: Vec<KeyHash>) -> Vec<KeyHash> {
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}

/// Maps hash 0 to 1, as tables do.
#[inline(always)]
pub(in crate::state) fn stored_hash(hash: KeyHash) -> KeyHash {
    KeyHash(hash.0.max(1))
}

/// What applying a change does to an entry. A changed entry is removed and then added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryChange {
    Removed,
    Added,
}

pub(crate) type ChangeObserver<'a, K, V> = &'a mut dyn FnMut(EntryChange, KeyHash, &K, &V);

/// How far panes have fired. A firing changes all keys of a pane, so a layer stores this in their place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PaneProgress {
    pub(crate) layout: PaneLayout,
    pub(crate) passed: i64,
}

/// The changes of one key group in one layer.
#[derive(Debug, Clone)]
pub(crate) struct EncodedChanges {
    pub(in crate::state) removed: Bytes,
    /// `None`: the state was not kept by pane.
    pub(in crate::state) panes: Option<PaneProgress>,
    pub(in crate::state) entries: Bytes,
}

impl EncodedChanges {
    /// Appends all that precedes the new entries.
    pub(in crate::state) fn begin(
        removed: &[u8],
        panes: Option<PaneProgress>,
        section: &mut Vec<u8>,
    ) -> Result<(), record::Error> {
        section.extend_from_slice(&(removed.len() as u64).to_le_bytes());
        section.extend_from_slice(removed);
        let failed =
            |error: postcard::Error| record::Error::Encode { record_type: "changes", reason: error.to_string() };
        section.extend(postcard::to_extend(&panes, Vec::new()).map_err(failed)?);
        Ok(())
    }

    pub(in crate::state) fn begin_hashes(
        hashes: &[KeyHash],
        panes: Option<PaneProgress>,
        section: &mut Vec<u8>,
    ) -> Result<(), record::Error> {
        Self::begin(&hashes.iter().flat_map(|hash| hash.0.to_le_bytes()).collect::<Vec<_>>(), panes, section)
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, record::Error> {
        let parts = || {
            let (length, rest) = bytes.split_first_chunk()?;
            let (removed, rest) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
            let (panes, entries) = postcard::take_from_bytes(rest).ok()?;
            Some(Self { removed: bytes.slice_ref(removed), panes, entries: bytes.slice_ref(entries) })
        };
        parts().ok_or_else(|| record::Error::Decode {
            record_type: "changes",
            reason: "the section is damaged".to_owned(),
        })
    }

    pub(in crate::state) fn hashes_of_all(layers: &[Self]) -> Vec<KeyHash> {
        layers.iter().flat_map(Self::hashes).collect()
    }

    pub(in crate::state) fn hashes(&self) -> impl Iterator<Item = KeyHash> {
        self.removed.as_chunks().0.iter().map(|hash| KeyHash(u64::from_le_bytes(*hash)))
    }
}
