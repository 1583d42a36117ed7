//! A subtask's pieces, from their sealing until the destination has them.

use std::collections::VecDeque;
use std::path::PathBuf;

use super::PIECE_BYTES;
use super::contract::Gathering;
use super::overflow::SpillFiles;
use crate::checkpoint::{LocalFileRange, StagedSinkBytes};
use crate::record::Timestamp;

/// Most bytes of pieces that a subtask holds in memory. Further pieces go to the local disk.
const MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

struct Entry {
    piece: StagedSinkBytes,
    /// The first barrier after the piece. `None` until that barrier arrives.
    checkpoint: Option<u64>,
    sealed_at: Timestamp,
}

/// Unwritten pieces, in the order of their marks.
pub(super) struct UnwrittenPieceQueue {
    entries: VecDeque<Entry>,
    sealed: u64,
    /// The highest mark that was handed out for writing.
    released: u64,
    overflow: SpillFiles,
    /// The emptied buffers of written pieces. A fast sink would otherwise spend much time on page faults.
    spares: Vec<Vec<u8>>,
}

impl UnwrittenPieceQueue {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { entries: VecDeque::new(), sealed: 0, released: 0, overflow: SpillFiles::new(folder), spares: Vec::new() }
    }

    /// Empties `staged` into a piece with the next mark.
    pub(super) fn seal(&mut self, staged: &mut Vec<u8>, now: Timestamp) -> Result<(), String> {
        let in_memory = self.pieces().filter(|piece| matches!(piece.bytes, LocalFileRange::Memory(_)));
        let bytes = if in_memory.map(StagedSinkBytes::length).sum::<usize>() + staged.len() <= MEMORY_BYTES_MAX {
            let next = self.spares.pop().unwrap_or_else(|| Vec::with_capacity(staged.len()));
            let mut full = std::mem::replace(staged, next);
            full.shrink_to_fit();
            LocalFileRange::Memory(full.into())
        } else {
            self.overflow.write(staged)?
        };
        staged.clear();
        self.sealed += 1;
        self.entries.push_back(Entry {
            piece: StagedSinkBytes { mark: self.sealed, bytes },
            checkpoint: None,
            sealed_at: now,
        });
        Ok(())
    }

    /// Assigns the pieces since the previous barrier to this checkpoint.
    pub(super) fn barrier(&mut self, checkpoint: u64) {
        self.overflow.end_interval();
        for entry in self.entries.iter_mut().rev().take_while(|entry| entry.checkpoint.is_none()) {
            entry.checkpoint = Some(checkpoint);
        }
    }

    /// Returns the transactions that a completed checkpoint allows. Each piece is returned once.
    pub(super) fn release(
        &mut self,
        completed: u64,
        gathering: Gathering,
        now: Timestamp,
    ) -> Vec<Vec<StagedSinkBytes>> {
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
        for entry in self.entries.drain(..self.entries.partition_point(|entry| entry.piece.mark <= mark)) {
            if let LocalFileRange::Memory(bytes) = entry.piece.bytes
                && bytes.len() >= PIECE_BYTES
                && let Ok(mut buffer) = bytes.try_into_mut()
            {
                buffer.clear();
                self.spares.push(buffer.into());
            }
        }
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = &StagedSinkBytes> {
        self.entries.iter().map(|entry| &entry.piece)
    }

    /// Returns the newest piece's checkpoint and a description of all pieces, or `None` without pieces.
    pub(super) fn describe(&self, writer: &str) -> Option<(Option<u64>, String)> {
        let (first, last) = (self.entries.front()?, self.entries.back()?);
        let bytes: usize = self.pieces().map(StagedSinkBytes::length).sum();
        let text = format!("writer {writer}, marks {} to {}, {bytes} bytes", first.piece.mark, last.piece.mark);
        Some((last.checkpoint, text))
    }
}
