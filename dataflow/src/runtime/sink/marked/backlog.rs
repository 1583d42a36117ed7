//! A sub-task's pieces, from their sealing until the destination has them.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use super::contract::Gathering;
use crate::record::Timestamp;
use crate::runtime::checkpoint::{Piece, PieceBytes};

/// Most bytes of pieces that a sub-task holds in memory. Further pieces go to the local disk.
const MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

struct Entry {
    piece: Piece,
    /// The first barrier after the piece. `None` until that barrier arrives.
    checkpoint: Option<u64>,
    sealed_at: Timestamp,
}

/// Unwritten pieces, in the order of their marks.
pub(super) struct Backlog {
    entries: VecDeque<Entry>,
    sealed: u64,
    /// The highest mark that was handed out for writing.
    released: u64,
    folder: PathBuf,
    /// The file for the current interval's pieces. `None` while they fit into memory.
    overflow: Option<Arc<File>>,
}

impl Backlog {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { entries: VecDeque::new(), sealed: 0, released: 0, folder, overflow: None }
    }

    /// Adds a piece with the next mark.
    pub(super) fn seal(&mut self, mut staged: Vec<u8>, now: Timestamp) -> Result<(), String> {
        let in_memory = self.pieces().filter(|piece| matches!(piece.bytes, PieceBytes::Memory(_)));
        let bytes = if in_memory.map(Piece::length).sum::<usize>() + staged.len() <= MEMORY_BYTES_MAX {
            staged.shrink_to_fit();
            PieceBytes::Memory(staged.into())
        } else {
            self.spill(&staged).map_err(|error| {
                let folder = self.folder.display();
                format!("stage records in {folder}: {error}; make room there, or take checkpoints more often")
            })?
        };
        self.sealed += 1;
        self.entries.push_back(Entry { piece: Piece { mark: self.sealed, bytes }, checkpoint: None, sealed_at: now });
        Ok(())
    }

    fn spill(&mut self, staged: &[u8]) -> io::Result<PieceBytes> {
        let file = match &mut self.overflow {
            Some(file) => file,
            none => {
                fs::create_dir_all(&self.folder)?;
                let path = self.folder.join(format!("pieces-{}", uuid::Uuid::new_v4()));
                let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
                fs::remove_file(path)?;
                none.insert(Arc::new(file))
            }
        };
        let offset = file.stream_position()?;
        file.write_all(staged)?;
        Ok(PieceBytes::Disk { file: Arc::clone(file), offset, length: staged.len() })
    }

    /// Assigns the pieces since the previous barrier to this checkpoint.
    pub(super) fn barrier(&mut self, checkpoint: u64) {
        self.overflow = None;
        for entry in self.entries.iter_mut().rev().take_while(|entry| entry.checkpoint.is_none()) {
            entry.checkpoint = Some(checkpoint);
        }
    }

    /// Returns the transactions that a completed checkpoint allows. Each piece is returned once.
    pub(super) fn release(&mut self, completed: u64, gathering: Gathering, now: Timestamp) -> Vec<Vec<Piece>> {
        let released = self.released;
        let is_ready =
            |entry: &&Entry| entry.piece.mark > released && entry.checkpoint.is_some_and(|id| id <= completed);
        let (mut transactions, mut pieces, mut bytes, mut oldest) = (Vec::new(), Vec::new(), 0, now);
        for entry in self.entries.iter().filter(is_ready) {
            pieces.push(entry.piece.clone());
            bytes += entry.piece.length();
            oldest = oldest.min(entry.sealed_at);
            if bytes >= gathering.bytes {
                transactions.push(std::mem::take(&mut pieces));
                (bytes, oldest) = (0, now);
            }
        }
        if !pieces.is_empty() && u128::from(now.abs_diff(oldest)) >= gathering.age.as_millis() {
            transactions.push(pieces);
        }
        self.released = transactions.iter().flatten().next_back().map_or(released, |piece| piece.mark);
        transactions
    }

    /// Discards the pieces that the destination has.
    pub(super) fn written(&mut self, mark: u64) {
        self.entries.drain(..self.entries.partition_point(|entry| entry.piece.mark <= mark));
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.entries.iter().map(|entry| &entry.piece)
    }

    /// Returns the newest piece's checkpoint and a description of all pieces, or `None` without pieces.
    pub(super) fn describe(&self, writer: &str) -> Option<(Option<u64>, String)> {
        let (first, last) = (self.entries.front()?, self.entries.back()?);
        let bytes: usize = self.pieces().map(Piece::length).sum();
        let text = format!("writer {writer}, marks {} to {}, {bytes} bytes", first.piece.mark, last.piece.mark);
        Some((last.checkpoint, text))
    }
}
