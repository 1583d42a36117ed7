//! How a record becomes text in an output file.

use std::fmt::Display;
use std::io::Write;

/// How a record becomes text.
pub trait Format<T>: Clone + Send + Sync + 'static {
    /// Whether each file begins with a line that is no record.
    fn has_heading(&self) -> bool {
        false
    }

    /// That line; `first` is the first record that is written, none: there is none.
    ///
    /// # Errors
    /// There are no such files; the message says why.
    fn heading(&mut self, _first: Option<&T>) -> Result<Vec<u8>, String> {
        Ok(Vec::new())
    }

    /// Appends the record and what ends it.
    ///
    /// # Errors
    /// The record has no such form; the message says why.
    fn write(&mut self, record: &T, text: &mut Vec<u8>) -> Result<(), String>;
}

/// A record's `Display` form and a line end.
#[derive(Debug, Clone, Copy, Default)]
pub struct TextFormat;

impl<T: Display> Format<T> for TextFormat {
    fn write(&mut self, record: &T, text: &mut Vec<u8>) -> Result<(), String> {
        writeln!(text, "{record}").map_err(|error| error.to_string())
    }
}
