//! The writes to a store between two rounds of a hand-over. A round uploads them instead of flushing the store.
//!
//! ```text
//! file  := write*
//! write := key | length (u64, little-endian) | value        an empty value deletes the key
//! ```

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use rocksdb::{WriteBatch, WriteBatchIterator};
use tidemill_model::key::KeyHash;
use tidemill_model::mutant::{self, Mutant};

use crate::state::JOURNAL_FILE;

/// Size at which the next file begins. An upload holds a whole file in memory.
const FILE_BYTES: usize = 8 * 1024 * 1024;

/// A folder of files whose names sort in the order of their writes, deleted on drop.
pub(super) struct Journal {
    folder: PathBuf,
    bytes: usize,
}

#[derive(Default)]
struct EncodedWrites {
    bytes: Vec<u8>,
    count: usize,
}

impl WriteBatchIterator for EncodedWrites {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.count += 1;
        if value.is_empty() && mutant::active(Mutant::RemovalNotNoted) {
            return;
        }
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(&(value.len() as u64).to_le_bytes());
        self.bytes.extend_from_slice(value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.put(key, &[]);
    }
}

impl Journal {
    pub(super) fn begin(folder: PathBuf) -> io::Result<Self> {
        fs::create_dir(&folder)?;
        Ok(Self { folder, bytes: 0 })
    }

    /// Appends a batch. After an error, the journal is incomplete.
    pub(super) fn append(&mut self, batch: &WriteBatch) -> io::Result<()> {
        let mut writes = EncodedWrites::default();
        batch.iterate(&mut writes);
        if writes.count != batch.len() {
            return Err(io::Error::other("a range of keys was deleted"));
        }
        let path = self.folder.join(format!("{JOURNAL_FILE}{:08}", self.bytes / FILE_BYTES));
        self.bytes += writes.bytes.len();
        OpenOptions::new().create(true).append(true).open(path)?.write_all(&writes.bytes)
    }

    pub(super) fn move_to(self, folder: &Path) -> io::Result<()> {
        fs::rename(&self.folder, folder)
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        // The folder is gone if a snapshot has taken it.
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Removes the first write from a file's bytes: the state's number, the hash and the value. `None`: it is cut off.
pub(super) fn next_write<'a>(bytes: &mut &'a [u8]) -> Option<(u32, KeyHash, &'a [u8])> {
    let (state, rest) = bytes.split_first_chunk()?;
    let (hash, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (value, rest) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
    *bytes = rest;
    Some((u32::from_be_bytes(*state), KeyHash(u64::from_be_bytes(*hash)), value))
}
