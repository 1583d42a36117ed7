//! Avro and Protobuf messages for Tidemill's connectors, plain or with a schema registry.
//!
//! The manual is `docs/connectors/formats.md`.

#![deny(missing_docs, clippy::missing_errors_doc)]

mod avro;
mod json;
mod protobuf;
mod registry;

pub use avro::{Avro, AvroReader};
pub use json::JsonReader;
pub use protobuf::{Protobuf, ProtobufReader};
pub use registry::{Registry, SubjectWriter};
pub use tidemill_types::TimeUnit;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/formats.md")]
struct ManualDocTests;
