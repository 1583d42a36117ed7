//! Point-in-time views of a state, and the section format for snapshots and restores.
//!
//! ```text
//! section := chunk*            one for each key group
//! chunk   := length (u32, little-endian) | encoded list of (key, value), in the section's form
//! ```

use std::any::type_name;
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

type BorrowedEntries<'a, K, V> = Vec<(&'a K, &'a V)>;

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
    /// Creates a snapshot whose key groups start at `first`.
    pub(in crate::state) fn new(first: u32, max_parallelism: u32) -> Self {
        Self { first, max_parallelism, versions: Vec::new(), tables: Vec::new(), changes: None }
    }

    pub(in crate::state) fn add_group(&mut self, version: u64, table: Arc<Table<K, V>>) {
        self.versions.push(version);
        self.tables.push(Some(table));
    }

    pub(in crate::state) fn changed(&self, index: usize) -> Vec<KeyHash> {
        if let Some((_, groups)) = &self.changes { groups[index].to_vec() } else { Vec::new() }
    }

    pub(in crate::state) fn since(&self) -> Option<u64> {
        Some(self.changes.as_ref()?.0)
    }

    /// Appends the start of a group's changes. Returns their number, and the entries that must follow.
    pub(in crate::state) fn begin_changes(
        &self,
        index: usize,
        section: &mut Vec<u8>,
    ) -> Result<(u64, BorrowedEntries<'_, K, V>), record::Error> {
        let (_, table) = self.group(index);
        let mut hashes = distinct(self.changed(index));
        if mutant::active(Mutant::RemovalNotNoted) {
            hashes.retain(|hash| table.of_hash(*hash).next().is_some());
        }
        if !hashes.is_empty() {
            EncodedChanges::begin_hashes(&hashes, None, section)?;
        }
        let mut entries = Vec::with_capacity(hashes.len());
        for block in hashes.chunks(PREFETCH_BLOCK) {
            table.prefetch_all(block);
            for &hash in block {
                for entry in table.of_hash(hash) {
                    entries.push(entry);
                }
            }
        }
        Ok((hashes.len() as u64, entries))
    }

    /// Returns the version and table of the group at `index`.
    pub(in crate::state) fn group(&self, index: usize) -> (u64, &Table<K, V>) {
        (self.versions[index], self.tables[index].as_ref().expect("a released group is not read again"))
    }

    pub(in crate::state) fn release_table(&mut self, index: usize) {
        self.tables[index] = None;
    }

    /// Releases the tables of the key groups before that of `hash`.
    pub(in crate::state) fn release_before(&mut self, hash: KeyHash) {
        let mut index = (KeyGroup::of(hash, self.max_parallelism).0 - self.first) as usize;
        while index > 0 && self.tables[index - 1].take().is_some() {
            index -= 1;
        }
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
            let (count, entries) = self.begin_changes(index, section)?;
            encode_chunks(&entries, form, section)?;
            return Ok(count);
        }
        let mut chunks = ChunkWriter::new(form, section);
        for (_, key, value) in self.group(index).1.iter() {
            chunks.add((key, value))?;
        }
        chunks.finish()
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
    let mut chunks = ChunkWriter::new(form, section);
    for entry in entries {
        chunks.add(entry)?;
    }
    chunks.finish()
}

/// Works like [`encode_entries`] for a list.
pub(in crate::state) fn encode_chunks<K: Key, V: Data>(
    entries: &[(&K, &V)],
    form: ValueEncoding,
    section: &mut Vec<u8>,
) -> Result<u64, record::Error> {
    let mut start = 0;
    while start < entries.len() {
        let chunk = &entries[start..entries.len().min(start + ENTRIES_PER_CHUNK)];
        append_chunk(&form.encode_entries(chunk)?, chunk.len(), type_name::<(K, V)>(), section)?;
        start += chunk.len();
    }
    Ok(entries.len() as u64)
}

/// Appends entries to a section, a chunk at a time.
struct ChunkWriter<'a, 's, K, V> {
    form: ValueEncoding,
    section: &'s mut Vec<u8>,
    chunk: Vec<(&'a K, &'a V)>,
    count: u64,
}

impl<'a, 's, K: Key, V: Data> ChunkWriter<'a, 's, K, V> {
    fn new(form: ValueEncoding, section: &'s mut Vec<u8>) -> Self {
        Self { form, section, chunk: Vec::new(), count: 0 }
    }

    #[inline]
    fn add(&mut self, entry: (&'a K, &'a V)) -> Result<(), record::Error> {
        self.chunk.push(entry);
        if self.chunk.len() == ENTRIES_PER_CHUNK {
            self.count += encode_chunks(&self.chunk, self.form, self.section)?;
            self.chunk.clear();
        }
        Ok(())
    }

    /// Returns the number of entries.
    fn finish(self) -> Result<u64, record::Error> {
        Ok(self.count + encode_chunks(&self.chunk, self.form, self.section)?)
    }
}

fn append_chunk(
    bytes: &[u8],
    entries: usize,
    record_type: &'static str,
    section: &mut Vec<u8>,
) -> Result<(), record::Error> {
    let length = u32::try_from(bytes.len()).map_err(|_| record::Error::Encode {
        record_type,
        reason: format!("{entries} values take {} bytes, but a snapshot chunk holds at most 4 GiB", bytes.len()),
    })?;
    section.extend_from_slice(&length.to_le_bytes());
    section.extend_from_slice(bytes);
    Ok(())
}

/// Appends entries that are converted for the snapshot, holding one chunk of them at a time. Returns their number.
pub(in crate::state) fn encode_converted<K: Key, V: Data>(
    entries: &mut dyn Iterator<Item = (&K, V)>,
    form: ValueEncoding,
    section: &mut Vec<u8>,
) -> Result<u64, record::Error> {
    let mut count = 0;
    loop {
        let mut chunk = Vec::new();
        while chunk.len() < ENTRIES_PER_CHUNK
            && let Some(entry) = entries.next()
        {
            chunk.push(entry);
        }
        let mut list = Vec::with_capacity(chunk.len());
        for (key, value) in &chunk {
            list.push((*key, value));
        }
        count += encode_chunks(&list, form, section)?;
        if chunk.len() < ENTRIES_PER_CHUNK {
            return Ok(count);
        }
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
    decode_hashed(section, &mut |hash, key, value| entries.push((hash, key, value)))?;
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
    decode_hashed(section, &mut |_, key, value| entry(key, value))
}

fn decode_hashed<K: Key, V: Data>(
    section: &EncodedKeyGroup,
    entry: &mut dyn FnMut(KeyHash, K, V),
) -> Result<(), record::Error> {
    if let Some(originals) = &section.originals {
        originals.take(section, entry);
    }
    for_each_chunk(section, type_name::<(K, V)>(), &mut |chunk, layer| {
        for (key, value) in section.form.decode_entries::<K, V>(chunk)? {
            let hash = key.key_hash();
            if layer.decides(hash, type_name::<K>())? {
                entry(hash, key, value);
            }
        }
        Ok(())
    })
}

/// One layer of a section.
struct Layer<'a> {
    section: &'a EncodedKeyGroup,
    /// The hashes of the newer layers.
    superseded: Table<(), ()>,
}

impl Layer<'_> {
    /// Returns whether this layer's entries of a hash are restored.
    fn decides(&self, hash: KeyHash, key_type: &'static str) -> Result<bool, record::Error> {
        if !self.section.restores(hash) {
            return Ok(false);
        }
        self.section.check(hash, key_type)?;
        Ok(self.superseded.len() == 0 || self.superseded.get(stored_hash(hash), |()| true).is_none())
    }
}

type ChunkVisitor<'a> = &'a mut dyn FnMut(&[u8], &Layer<'_>) -> Result<(), record::Error>;

/// Visits the chunks of all layers, the newest layer first.
fn for_each_chunk(
    section: &EncodedKeyGroup,
    record_type: &'static str,
    each: ChunkVisitor<'_>,
) -> Result<(), record::Error> {
    let mut layer = Layer { section, superseded: Table::new() };
    let layers = section.changes.iter().rev().map(|changes| (&changes.entries, Some(changes)));
    let mut layers = layers.chain((!section.bytes.is_empty()).then_some((&section.bytes, None))).peekable();
    while let Some((bytes, changes)) = layers.next() {
        for chunk in chunks_of(bytes, record_type)? {
            each(chunk, &layer)?;
        }
        if let Some(changes) = changes.filter(|_| layers.peek().is_some()) {
            for hash in changes.hashes() {
                layer.superseded.put(hash, (), ());
            }
        }
    }
    Ok(())
}

/// Passes each chunk of a section's bytes to `each`.
pub(in crate::state) fn decode_chunks<K: Key, V: Data>(
    form: ValueEncoding,
    bytes: &[u8],
    mut each: impl FnMut(Vec<(K, V)>) -> Result<(), record::Error>,
) -> Result<(), record::Error> {
    for chunk in chunks_of(bytes, type_name::<(K, V)>())? {
        each(form.decode_entries(chunk)?)?;
    }
    Ok(())
}

fn chunks_of<'a>(mut left: &'a [u8], record_type: &'static str) -> Result<Vec<&'a [u8]>, record::Error> {
    let truncated = || record::Error::Decode { record_type, reason: "the section ends within a chunk".to_owned() };
    let mut chunks = Vec::new();
    while !left.is_empty() {
        let (length, rest) = left.split_first_chunk::<LENGTH_BYTES>().ok_or_else(truncated)?;
        let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let (chunk, rest) = rest.split_at_checked(length).ok_or_else(truncated)?;
        chunks.push(chunk);
        left = rest;
    }
    Ok(chunks)
}
