//! Files that are none: pipes, terminals, what another program writes meanwhile. A thread waits for them, so that the task
//! need not.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use encoding_rs::Encoding;

use crate::runtime::spawn::{TaskKind, spawn};

/// How much is read at a time, and how often before anybody takes it.
const PIECE_BYTES: usize = 64 * 1024;
const PIECES_MAX: usize = 4;

/// Why a job that began to read a pipe cannot do so again.
pub(super) const GONE: &str =
    "it is a pipe, and what was read of it is gone: start the program again, or give it a file";

/// Device and inode of each pipe that was opened: a second reader, after a failure, would get the rest and take it for all.
static OPENED: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

/// The text that comes out of a pipe. `WouldBlock`: there is none at present.
pub(super) struct Pipe {
    /// The last one is empty.
    pieces: Receiver<io::Result<Vec<u8>>>,
    piece: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

pub(super) fn open(path: &Path, encoding: Option<&'static Encoding>) -> io::Result<Pipe> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() {
        return Err(io::Error::new(io::ErrorKind::IsADirectory, "it is a folder"));
    }
    // Devices such as a terminal give something new to each reader.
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
        // Nobody listens when the task has ended.
        read.err().map(|error| sender.send(Err(error)));
    })?;
    Ok(Pipe { pieces, piece: io::Cursor::default(), has_ended: false })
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

impl Read for Pipe {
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
                Err(TryRecvError::Disconnected) => return Err(io::Error::other("the thread that reads it has died")),
            }
        }
    }
}
