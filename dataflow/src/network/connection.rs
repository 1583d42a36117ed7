//! A data connection's read and write loops.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::net::TcpStream;

use bytes::Bytes;

use super::link::{self, PeerLink};
use crate::engine::frame::{self, Frame, FrameDecoder, HEADER_BYTES};

/// Read buffer size. A batch is about 32 KiB.
const READ_BYTES: usize = 128 * 1024;

/// Frames per system call. Each frame takes two I/O slices, and the kernel allows 1,024.
const FRAMES_PER_WRITE: usize = 64;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the peer closed the connection")]
    Closed,
    #[error("cannot read from the data connection: {0}")]
    Read(#[source] io::Error),
    #[error("cannot write to the data connection: {0}")]
    Write(#[source] io::Error),
    #[error(transparent)]
    Frame(#[from] frame::Error),
    /// The peer sent a frame that violates the protocol.
    #[error(transparent)]
    Link(#[from] link::Error),
}

impl Error {
    /// Closes the link with this cause.
    pub(super) fn end(&self, link: &PeerLink) {
        use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
        match self {
            Self::Read(error) | Self::Write(error)
                if matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable) =>
            {
                link.give_up(self.to_string());
            }
            Self::Closed | Self::Read(_) | Self::Write(_) | Self::Frame(_) | Self::Link(_) => {
                link.lose(self.to_string())
            }
        }
    }
}

/// Reads frames until the connection ends or `take` fails, and returns the cause.
pub(super) fn read_frames(mut stream: &TcpStream, mut take: impl FnMut(Frame) -> Result<(), Error>) -> Error {
    let mut decoder = FrameDecoder::default();
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let mut input = match stream.read(&mut buffer) {
            Ok(0) => return decoder.finish().map_or_else(Error::from, |()| Error::Closed),
            Ok(length) => &buffer[..length],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Error::Read(error),
        };
        loop {
            match decoder.decode(&mut input) {
                Ok(Some(frame)) => match take(frame) {
                    Ok(()) => {}
                    Err(error) => return error,
                },
                Ok(None) => break,
                Err(error) => return error.into(),
            }
        }
    }
}

/// Writes the link's queued frames until the link is lost.
pub(super) fn write_frames(stream: &TcpStream, link: &PeerLink) -> Result<(), Error> {
    while let Some(mut frames) = link.next_frames() {
        while !frames.is_empty() {
            write_some(stream, &mut frames)?;
        }
    }
    Ok(())
}

fn write_some(stream: &TcpStream, frames: &mut VecDeque<Frame>) -> Result<(), Error> {
    let count = frames.len().min(FRAMES_PER_WRITE);
    let encoded = frames.drain(..count).map(|frame| frame.encode()).collect::<Result<Vec<_>, _>>()?;
    write_all(stream, &encoded).map_err(Error::Write)
}

fn write_all(mut stream: &TcpStream, encoded: &[([u8; HEADER_BYTES], Bytes)]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> =
        encoded.iter().flat_map(|(header, payload)| [IoSlice::new(header), IoSlice::new(payload)]).collect();
    let mut rest = &mut slices[..];
    // Drops leading empty slices, so that a write of nothing never looks like a closed connection.
    IoSlice::advance_slices(&mut rest, 0);
    while !rest.is_empty() {
        match stream.write_vectored(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut rest, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
