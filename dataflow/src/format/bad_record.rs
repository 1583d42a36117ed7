//! Parse errors and their positions in the input.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum retained length of a bad line.
const TEXT_BYTES_MAX: usize = 4096;

/// A parse error in a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadLine {
    /// The offending field, if any.
    pub field: Option<String>,
    /// Description of the error.
    pub reason: String,
}

impl BadLine {
    pub(crate) fn new(field: Option<String>, reason: impl Into<String>) -> Self {
        Self { field, reason: reason.into() }
    }
}

/// An input line that could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct BadRecord {
    /// The file.
    pub file: String,
    /// Byte offset of the line in the file.
    pub byte: u64,
    /// One-based line number. `None` in later splits of a file read in parallel.
    pub line: Option<u64>,
    /// Name or one-based number of the offending field, if any.
    pub field: Option<String>,
    /// Description of the error.
    pub reason: String,
    /// First 4096 bytes of the line, with U+FFFD for invalid UTF-8.
    pub text: String,
}

impl BadRecord {
    pub(crate) fn new(file: String, (byte, line): (u64, Option<u64>), bad: BadLine, text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(&text[..text.len().min(TEXT_BYTES_MAX)]).into_owned();
        Self { file, byte, line, field: bad.field, reason: bad.reason, text }
    }
}

impl fmt::Display for BadRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot parse {}", self.file)?;
        if let Some(line) = self.line {
            write!(f, ", line {line}")?;
        }
        write!(f, ", byte {}", self.byte)?;
        if let Some(field) = &self.field {
            write!(f, ", field {field}")?;
        }
        write!(f, ": {}", self.reason)
    }
}
