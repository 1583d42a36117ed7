//! The sources of local files, and the rules that they share with file connectors.

pub mod folder;
mod input;
mod lines;
mod listing;
mod named_files;
mod records;
mod splits;
mod stream;
mod text;
pub mod watching;

pub use input::encoding;
pub use lines::LINE_BYTES_MAX;
pub use records::{BadRecords, RecordSource};
pub use splits::{FileSplit, FileSplits};
pub use stream::{RecordStream, TextInput};
pub use text::{LINES_NOT_UTF_8, TextSource};
