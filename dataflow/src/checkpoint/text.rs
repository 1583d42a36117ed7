//! Copies the text of a sink's files into the checkpoint storage, for snapshots that may outlive the job.

use std::fs::File;
use std::io::{self, Read};

use tidemill_model::checkpoint::StateHandle;

use super::file::{CheckpointFile, SubtaskByteRange};
use super::{Error, FilePrefix};
use crate::engine::snapshot::HandleByteRange;

/// Bytes of text held in memory at a time, when copying and when restoring.
const PIECE_BYTES: u64 = 4 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct CheckpointedFilePrefix {
    /// `None` for an empty text.
    handle: Option<StateHandle>,
    pieces: Vec<HandleByteRange>,
}

impl CheckpointedFilePrefix {
    /// Appends the text's handle to `handles` and returns the pieces' locations.
    pub(super) fn index(&self, handles: &mut Vec<StateHandle>) -> Vec<HandleByteRange> {
        handles.extend(self.handle.clone());
        // The snapshot index will become handle 0.
        let handle = u32::try_from(handles.len()).unwrap_or(u32::MAX);
        self.pieces.iter().map(|piece| HandleByteRange { handle, ..*piece }).collect()
    }
}

/// Copies a text to its own file. The text may be large, so `is_awaited` is checked before each piece.
pub(super) async fn keep(
    FilePrefix { path, length }: &FilePrefix,
    mut file: CheckpointFile,
    is_awaited: impl Fn() -> bool,
) -> Result<CheckpointedFilePrefix, Error> {
    let failed = |source| Error::Text { path: path.clone(), length: *length, source };
    let mut range = SubtaskByteRange::begin(&file);
    let mut pieces = Vec::new();
    let mut left = *length;
    let mut text = File::open(path).map_err(failed)?;
    while left > 0 {
        if !is_awaited() {
            return Err(Error::GivenUp);
        }
        let offset = range.length();
        let begin = range.buffer().len();
        let read = text.by_ref().take(left.min(PIECE_BYTES)).read_to_end(range.buffer()).map_err(failed)?;
        if read == 0 {
            return Err(failed(io::ErrorKind::UnexpectedEof.into()));
        }
        let piece = &range.buffer()[begin..];
        let length = u64::try_from(piece.len()).unwrap_or(u64::MAX);
        pieces.push(HandleByteRange { handle: 0, offset, length, checksum: crc32fast::hash(piece) });
        left = left.saturating_sub(length);
        range.settle(&mut file).await?;
    }
    let handle = range.end(&mut file).await?;
    file.finish().await?;
    Ok(CheckpointedFilePrefix { handle, pieces })
}
