//! Immutable bytes that a sink has staged, and that snapshots store until the sink has written them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;

/// Staged bytes. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct StagedSinkBytes {
    /// The piece's number, unique in its state during one attempt.
    pub(crate) mark: u64,
    pub(crate) bytes: LocalFileRange,
}

#[derive(Debug, Clone)]
pub(crate) enum LocalFileRange {
    Memory(Bytes),
    /// A range of a file without a name, which disappears with its last piece.
    Disk {
        file: Arc<File>,
        offset: u64,
        length: usize,
    },
}

impl StagedSinkBytes {
    pub(crate) fn length(&self) -> usize {
        match &self.bytes {
            LocalFileRange::Memory(bytes) => bytes.len(),
            LocalFileRange::Disk { length, .. } => *length,
        }
    }

    pub(crate) fn read(&self) -> io::Result<Bytes> {
        match &self.bytes {
            LocalFileRange::Memory(bytes) => Ok(bytes.clone()),
            LocalFileRange::Disk { file, offset, length } => {
                let mut bytes = vec![0; *length];
                file.read_exact_at(&mut bytes, *offset)?;
                Ok(bytes.into())
            }
        }
    }
}
