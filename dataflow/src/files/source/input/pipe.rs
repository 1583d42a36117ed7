//! Reads pipes, terminals and other special files on a separate thread, so that the task never blocks on them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use encoding_rs::Encoding;

use crate::support::spawn::{TaskKind, spawn};

/// Bytes per read. At most `PIECES_MAX` pieces are queued for the task.
const PIECE_BYTES: usize = 64 * 1024;
const PIECES_MAX: usize = 4;

/// The error message for reopening a partly consumed pipe.
pub(super) const GONE: &str = "the input is a pipe, which cannot be read again; restart the program, or give it a file";

/// Device and inode of each opened pipe. After a failure, a second reader would mistake the remainder for the whole
/// input.
static OPENED: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

/// A non-blocking reader of a pipe's text. Returns `WouldBlock` when no text is available.
pub(super) struct PipeReader {
    /// An empty piece marks the end.
    pieces: Receiver<io::Result<Vec<u8>>>,
    piece: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

pub(super) fn open(path: &Path, encoding: Option<&'static Encoding>) -> io::Result<PipeReader> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() {
        return Err(io::Error::new(io::ErrorKind::IsADirectory, "the path is a folder"));
    }
    // Devices such as terminals give each reader new input, so they may be reopened.
    let is_once = metadata.file_type().is_fifo() || metadata.file_type().is_socket();
    let mut opened = OPENED.lock().unwrap_or_else(PoisonError::into_inner);
    if is_once && !opened.insert((metadata.dev(), metadata.ino())) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, GONE));
    }
    let (sender, pieces) = bounded(PIECES_MAX);
    let name = format!("reads {}", path.display());
    let path = path.to_owned();
    spawn(TaskKind::Connection, &name, move || {
        let read = File::open(path).and_then(|file| super::decode(file, encoding)).and_then(|text| pass(text, &sender));
        // Sending fails only if the task has ended.
        read.err().map(|error| sender.send(Err(error)));
    })?;
    Ok(PipeReader { pieces, piece: io::Cursor::default(), has_ended: false })
}

fn pass(mut text: impl Read, pieces: &Sender<io::Result<Vec<u8>>>) -> io::Result<()> {
    loop {
        let mut piece = vec![0; PIECE_BYTES];
        match text.read(&mut piece) {
            Ok(length) => {
                piece.truncate(length);
                if pieces.send(Ok(piece)).is_err() || length == 0 {
                    return Ok(());
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

impl Read for PipeReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.piece.read(into)?;
            if count > 0 || into.is_empty() || self.has_ended {
                return Ok(count);
            }
            match self.pieces.try_recv() {
                Ok(piece) => {
                    let piece = piece?;
                    self.has_ended = piece.is_empty();
                    self.piece = io::Cursor::new(piece);
                }
                Err(TryRecvError::Empty) => return Err(io::ErrorKind::WouldBlock.into()),
                Err(TryRecvError::Disconnected) => return Err(io::Error::other("the reading thread has died")),
            }
        }
    }
}
