//! Point-in-time views of a state, and the section format for snapshots and restores.
//!
//! ```text
//! section := chunk*            one for each key group
//! chunk   := length (u32, little-endian) | encoded list of (key, value), in the section's form
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidemill_model::key::{Key, KeyHash};
use tidemill_model::key_group::KeyGroup;
use tidemill_model::mutant::{self, Mutant};

use super::changes::{ChangedHashes, EncodedChanges, distinct, stored_hash};
use super::kept::EncodedKeyGroup;
use super::originals::OriginalEntries;
use super::stored::RocksStateFiles;
use crate::engine::snapshot::ValueEncoding;
use crate::record::{self, Data};
use crate::state::heap::prefetch::PREFETCH_BLOCK;
use crate::state::heap::table::Table;

/// Large enough to make the encoder's setup cost negligible.
const ENTRIES_PER_CHUNK: usize = 1024;

pub(in crate::state) const LENGTH_BYTES: usize = 4;

/// A point-in-time view of one state in one subtask, for writing on another thread.
///
/// # To ensure correctness
///
/// If two snapshots of a running task report the same version for a key group, the group's values must be unchanged.
pub trait KeyedStateSnapshot: Send {
    /// Returns the key groups in order, each with its version.
    fn groups(&self) -> Vec<(KeyGroup, u64)>;

    /// Appends the entries of the group at `index` in [`groups`](Self::groups), encoded in `form`. Returns the number
    /// of entries.
    fn encode(&self, index: usize, form: ValueEncoding, section: &mut Vec<u8>) -> Result<u64, record::Error>;

    /// Returns clones of the entries that [`encode`](Self::encode) would write for a whole group. `None`: the state
    /// has no values on the heap.
    fn originals(&self, _index: usize) -> Option<OriginalEntries> {
        None
    }

    /// Gives a written group back to the task, which then merges its overlay bit by bit instead of at the next barrier.
    /// The group cannot be encoded again.
    fn release(&mut self, _index: usize) {}

    /// Returns the state's location in the subtask's store, whose files a checkpoint can copy instead of encoding
    /// entries. `None`: the state is not in a store.
    fn stored(&self) -> Option<&RocksStateFiles> {
        None
    }

    /// Returns the checkpoint whose changes the sections or files hold. `None`: they hold the whole state.
    fn changes_since(&self) -> Option<u64> {
        None
    }
}

impl dyn KeyedStateSnapshot {
    /// Encodes the group at `index` in the wire form, and frees its memory.
    pub(crate) fn take_section(&mut self, index: usize) -> Result<Vec<u8>, record::Error> {
        let mut section = Vec::new();
        self.encode(index, ValueEncoding::Wire, &mut section)?;
        self.release(index);
        Ok(section)
    }
}

/// Returns the first of 2³² versions that no other table of this process uses.
///
/// Windows move between tables while they run. An equal version would make a checkpoint reuse the other table's section.
pub(in crate::state) fn first_version() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1 << 32, Ordering::Relaxed)
}

/// The tables of one state at one moment, shared with the task until it changes them.
#[derive(Debug)]
pub(crate) struct TableSnapshot<K, V> {
    first: u32,

    max_parallelism: u32,
    versions: Vec<u64>,
    /// Each key group's table; `None` once it is released.
    tables: Vec<Option<Arc<Table<K, V>>>>,
    /// A checkpoint, and each group's changes since then. `None`: the snapshot has all entries.
    pub(in crate::state) changes: Option<(u64, Vec<ChangedHashes>)>,
}

impl<K, V> TableSnapshot<K, V> {
    /// `groups` holds consecutive key groups, starting at `first`.
    pub(in crate::state) fn new((first, max_parallelism): (u32, u32), groups: Vec<(u64, Arc<Table<K, V>>)>) -> Self {
        let (versions, tables) = groups.into_iter().map(|(version, table)| (version, Some(table))).unzip();
        Self { first, max_parallelism, versions, tables, changes: None }
    }

    pub(in crate::state) fn changed(&self, index: usize) -> Vec<KeyHash> {
        self.changes.as_ref().map_or_else(Vec::new, |(_, groups)| groups[index].iter().collect())
    }

    pub(in crate::state) fn since(&self) -> Option<u64> {
        self.changes.as_ref().map(|(since, _)| *since)
    }

    /// Appends a group's changes, and returns their number. `encode` appends the entries that it gets.
    pub(in crate::state) fn encode_changes<'a>(
        &'a self,
        index: usize,
        section: &mut Vec<u8>,
        encode: impl FnOnce(&mut dyn Iterator<Item = (&'a K, &'a V)>, &mut Vec<u8>) -> Result<u64, record::Error>,
    ) -> Result<u64, record::Error> {
        let (_, table) = self.group(index);

        let mut hashes = distinct(self.changed(index));
        if mutant::active(Mutant::RemovalNotNoted) {
            hashes.retain(|hash| table.of_hash(*hash).next().is_some());
        }
        if !hashes.is_empty() {
            EncodedChanges::begin_hashes(&hashes, None, section)?;
            let mut entries = Vec::with_capacity(hashes.len());
            for block in hashes.chunks(PREFETCH_BLOCK) {
                table.prefetch_all(block);
                for hash in block {
                    entries.extend(table.of_hash(*hash));
                }
            }
            encode(&mut entries.into_iter(), section)?;
        }
        Ok(hashes.len() as u64)
    }

    /// Returns the version and table of the group at `index`.
    pub(in crate::state) fn group(&self, index: usize) -> (u64, &Table<K, V>) {
        (self.versions[index], self.tables[index].as_ref().expect("a released group is not read again"))
    }

    pub(in crate::state) fn release_table(&mut self, index: usize) {
        self.tables[index] = None;
    }

    /// Releases the tables of the key groups before that of `hash`.
    #[cfg(feature = "rocksdb")]
    pub(in crate::state) fn release_before(&mut self, hash: KeyHash) {
        let index = (KeyGroup::of(hash, self.max_parallelism).0 - self.first) as usize;
        self.tables[..index].iter_mut().rev().map_while(Option::take).for_each(drop);
    }

    pub(in crate::state) fn versions(&self) -> Vec<(KeyGroup, u64)> {
        (self.first..).map(KeyGroup).zip(self.versions.iter().copied()).collect()
    }

    pub(in crate::state) fn count(&self) -> usize {
        self.tables.len()
    }

    pub(in crate::state) fn table(&self, hash: KeyHash) -> &Table<K, V> {
        let group = KeyGroup::of(hash, self.max_parallelism).0 - self.first;
        self.group(group as usize).1
    }
}

impl<K: Key, V: Data> KeyedStateSnapshot for TableSnapshot<K, V> {
    fn groups(&self) -> Vec<(KeyGroup, u64)> {
        self.versions()
    }

    fn encode(&self, index: usize, form: ValueEncoding, section: &mut Vec<u8>) -> Result<u64, record::Error> {
        if self.changes.is_some() {
            return self.encode_changes(index, section, |entries, section| encode_entries(entries, form, section));
        }
        encode_entries(self.group(index).1.iter().map(|(_, key, value)| (key, value)), form, section)
    }

    fn originals(&self, index: usize) -> Option<OriginalEntries> {
        let mut entries = Vec::new();
        for (_, key, value) in self.group(index).1.iter() {
            entries.push((key.clone(), value.clone()));
        }
        Some(OriginalEntries::new(entries))
    }

    fn release(&mut self, index: usize) {
        self.release_table(index);
    }

    fn changes_since(&self) -> Option<u64> {
        self.since()
    }
}

/// Appends entries to a section and returns their number.
pub(crate) fn encode_entries<'a, K: Key, V: Data>(
    entries: impl Iterator<Item = (&'a K, &'a V)>,
    form: ValueEncoding,
    section: &mut Vec<u8>,
) -> Result<u64, record::Error> {
    let mut count = 0;
    let mut chunk = Vec::new();
    for entry in entries {
        chunk.push(entry);
        if chunk.len() == ENTRIES_PER_CHUNK {
            count += encode_chunk(&chunk, form, section)?;
            chunk.clear();
        }
    }
    Ok(count + encode_chunk(&chunk, form, section)?)
}

/// Appends one chunk, unless it is empty. Returns the number of its entries.
fn encode_chunk<K: Key, V: Data>(
    chunk: &[(&K, &V)],
    form: ValueEncoding,
    section: &mut Vec<u8>,
) -> Result<u64, record::Error> {
    if chunk.is_empty() {
        return Ok(0);
    }
    let bytes = form.encode_entries(chunk)?;
    let length = u32::try_from(bytes.len()).map_err(|_| record::Error::Encode {
        record_type: std::any::type_name::<(K, V)>(),
        reason: format!("{} values take {} bytes, but a snapshot chunk holds at most 4 GiB", chunk.len(), bytes.len()),
    })?;
    section.extend_from_slice(&length.to_le_bytes());
    section.extend_from_slice(&bytes);
    Ok(chunk.len() as u64)
}

/// Appends entries that are converted for the snapshot, holding one chunk of them at a time. Returns their number.
pub(in crate::state) fn encode_converted<'a, K: Key, V: Data>(
    mut entries: impl Iterator<Item = (&'a K, V)>,
    form: ValueEncoding,
    section: &mut Vec<u8>,
) -> Result<u64, record::Error> {
    let mut count = 0;
    loop {
        let chunk: Vec<(&K, V)> = entries.by_ref().take(ENTRIES_PER_CHUNK).collect();
        if chunk.is_empty() {
            return Ok(count);
        }
        count += encode_entries(chunk.iter().map(|(key, value)| (*key, value)), form, section)?;
    }
}

/// Decodes all entries of a section, with their key hashes.
///
/// # Errors
/// The section cannot be decoded, or a key belongs to another key group.
pub(in crate::state) fn entries_of<K: Key, V: Data>(
    section: &EncodedKeyGroup,
) -> Result<Vec<(KeyHash, K, V)>, record::Error> {
    let mut entries = Vec::new();
    decode_entries(section, |key: K, value| entries.push((key.key_hash(), key, value)))?;
    Ok(entries)
}

/// Decodes a section and passes each entry to `entry`. The newest layer with a hash decides its entries.
///
/// # Errors
/// The section cannot be decoded, or a key belongs to another key group.
pub(crate) fn decode_entries<K: Key, V: Data>(
    section: &EncodedKeyGroup,
    mut entry: impl FnMut(K, V),
) -> Result<(), record::Error> {
    if let Some(originals) = &section.originals {
        originals.take(&|key| section.restores(key), &mut entry);
    }
    let mut superseded = Table::<(), ()>::new();
    let layers = section.changes.iter().rev().map(|changes| (&changes.entries, Some(changes)));
    let mut layers = layers.chain((!section.bytes.is_empty()).then_some((&section.bytes, None))).peekable();
    while let Some((bytes, changes)) = layers.next() {
        decode_chunks(section.form, bytes, |chunk: Vec<(K, V)>| {
            for (key, value) in chunk.into_iter().filter(|(key, _)| section.restores(key)) {
                section.check(&key)?;
                if superseded.len() == 0 || superseded.get(stored_hash(key.key_hash()), |()| true).is_none() {
                    entry(key, value);
                }
            }
            Ok(())
        })?;
        if let Some(changes) = changes.filter(|_| layers.peek().is_some()) {
            changes.hashes().for_each(|hash| superseded.put(hash, (), ()));
        }
    }
    Ok(())
}

/// Passes each chunk of a section's bytes to `each`.
pub(in crate::state) fn decode_chunks<K: Key, V: Data>(
    form: ValueEncoding,
    mut left: &[u8],
    mut each: impl FnMut(Vec<(K, V)>) -> Result<(), record::Error>,
) -> Result<(), record::Error> {
    while !left.is_empty() {
        let truncated = || record::Error::Decode {
            record_type: std::any::type_name::<(K, V)>(),
            reason: "the section ends within a chunk".to_owned(),
        };
        let (length, rest) = left.split_first_chunk::<LENGTH_BYTES>().ok_or_else(truncated)?;
        let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let (chunk, rest) = rest.split_at_checked(length).ok_or_else(truncated)?;
        each(form.decode_entries(chunk)?)?;
        left = rest;
    }
    Ok(())
}
