//! Avro and Protobuf messages for Tidemill's connectors, plain or with a schema registry.
//!
//! The manual is `docs/connectors/formats.md`.

#![deny(missing_docs)]

mod avro;
mod protobuf;
mod registry;

pub use avro::{Avro, AvroReader};
pub use protobuf::{Protobuf, ProtobufReader};
pub use registry::{Registry, SubjectWriter};

/// Doc tests for the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/formats.md")]
struct Manual;
