//! Kafka for Tidemill: [`KafkaSource`] reads topics, and [`KafkaSink`] writes exactly once or at least once.
//!
//! The manual is `docs/connectors/kafka.md`.

#![deny(missing_docs, clippy::missing_errors_doc)]

mod brokers;
mod client;
mod message;
mod native;
mod sink;
mod source;

pub use brokers::{Brokers, OAuthToken};
pub use message::{BadMessage, Header, Message};
pub use sink::{AtLeastOnce, KafkaSink};
pub use source::{KafkaRecords, KafkaSource, KeyedMessages, Messages, StartingOffsets, StoppingOffsets, Values};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/kafka.md")]
struct ManualDocTests;
