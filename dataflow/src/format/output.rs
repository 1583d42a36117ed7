//! Formats records as text for output files.

use std::fmt::Display;
use std::io::Write;

/// Formats records as text.
pub trait Format<T>: Clone + Send + Sync + 'static {
    /// Returns whether each file starts with a header line.
    fn has_heading(&self) -> bool {
        false
    }

    /// Returns the header line. `first` is the first record written, or `None` if there are no records.
    ///
    /// # Errors
    /// The format cannot produce a header. The message gives the reason.
    fn heading(&mut self, _first: Option<&T>) -> Result<Vec<u8>, String> {
        Ok(Vec::new())
    }

    /// Appends the record and its terminator to `text`.
    ///
    /// # Errors
    /// The format cannot represent the record. The message gives the reason.
    fn write(&mut self, record: &T, text: &mut Vec<u8>) -> Result<(), String>;
}

/// Writes a record's `Display` form and a newline.
#[derive(Debug, Clone, Copy, Default)]
pub struct TextFormat;

impl<T: Display> Format<T> for TextFormat {
    fn write(&mut self, record: &T, text: &mut Vec<u8>) -> Result<(), String> {
        writeln!(text, "{record}").map_err(|error| error.to_string())
    }
}
