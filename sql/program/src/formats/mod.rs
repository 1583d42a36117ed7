//! The formats of files and messages, whose columns a table names.

mod change_warning;
mod csv;
mod format;
mod json_reader;
mod json_writer;
mod scalar;

pub(crate) use self::change_warning::ChangeWarning;
pub(crate) use self::format::{FormatColumn, Reader, Writer, option_keys};
pub(crate) use self::json_writer::JsonWriter;
pub(crate) use self::scalar::write_plain;
