//! Avro, Protobuf and Debezium messages for Tidemill's connectors, plain or with a schema registry.
//!
//! The manual is `docs/connectors/formats.md`.

#![deny(missing_docs, clippy::missing_errors_doc)]

mod avro;
mod debezium;
mod json;
mod protobuf;
mod registry;

pub use avro::{Avro, AvroReader};
pub use debezium::{Debezium, DebeziumEvent, DebeziumOmissions, DebeziumReader, DebeziumType};
pub use json::JsonReader;
pub use protobuf::{Protobuf, ProtobufReader};
pub use registry::{Registry, SubjectWriter};
pub use tidemill_types::{Change, TimeUnit};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/formats.md")]
struct ManualDocTests;
