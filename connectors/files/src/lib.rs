//! Parquet, Avro and text files for Tidemill, on disk and in buckets: [`FolderSource`] and [`FolderSink`].
//!
//! The manual is `docs/files.md`.

#![deny(missing_docs, clippy::missing_errors_doc)]

mod format;
mod journal;
mod listing;
mod location;
mod partition;
mod sink;
mod source;

#[cfg(feature = "avro")]
pub use format::avro::AvroFiles;
pub use format::csv::CsvFiles;
pub use format::lines::Lines;
#[cfg(all(feature = "avro", feature = "parquet"))]
pub use format::mapped::{EncodedFiles, MappedFiles, RowMapping};
#[cfg(feature = "parquet")]
pub use format::parquet::Parquet;
pub use format::text::{PartitionedLines, TextFiles};
#[doc(hidden)]
pub use format::{ReadFormat, WriteFormat};
pub use location::Location;
pub use sink::FolderSink;
pub use source::FolderSource;
pub use tidemill_types::TimeUnit;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/files.md")]
struct ManualDocTests;
