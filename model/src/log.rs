//! Types for the executor logs that task managers store.

use std::fmt;

use crate::id::AttemptNumber;

/// A process's output stream.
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

/// A position in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPlace {
    pub attempt: AttemptNumber,
    pub stream: LogStream,
    /// Bytes from the start of the stream.
    pub offset: u64,
}
