//! Types for the executor logs that task managers store.

use std::fmt;

use crate::id::AttemptNumber;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogStream {
    Stdout,
    Stderr,
}

impl LogStream {
    pub const ALL: [Self; 2] = [Self::Stdout, Self::Stderr];
}

impl fmt::Display for LogStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        })
    }
}

/// One stream of the processes that ran one attempt number of a job on one task manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobLog {
    pub attempt: AttemptNumber,
    pub stream: LogStream,
    /// Offset of the first retained byte, from the start of the stream.
    pub start: u64,
    /// Offset after the last written byte.
    pub end: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPlace {
    pub attempt: AttemptNumber,
    pub stream: LogStream,
    /// Bytes from the start of the stream.
    pub offset: u64,
}

/// Returns a piece of a log without an unfinished UTF-8 character at its end, which the next piece will hold.
#[must_use]
pub fn whole_characters(piece: &[u8]) -> &[u8] {
    let last = piece.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
    let is_unfinished = std::str::from_utf8(last).is_err_and(|error| error.error_len().is_none());
    &piece[..piece.len() - if is_unfinished { last.len() } else { 0 }]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_chunk_drops_only_a_partial_utf8_character() {
        let pieces: [&[u8]; 4] = [b"a\xe2\x82", b"a\xe2\x82\xac", b"a\xff", b""];
        assert_eq!(pieces.map(|piece| whole_characters(piece).len()), [1, 4, 2, 0]);
    }
}
