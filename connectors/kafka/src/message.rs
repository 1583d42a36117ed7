//! Kafka's messages as records of a stream.

use serde::{Deserialize, Serialize};

/// A decoded value with everything else that Kafka stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message<T> {
    /// The topic's name.
    pub topic: tidemill::SmolStr,
    /// The partition's number, from 0.
    pub partition: i32,
    /// The position in the partition.
    pub offset: i64,
    /// Milliseconds since the epoch. `None` if the message has no timestamp.
    pub timestamp: Option<i64>,
    /// `None` if the message has no key, which differs from an empty key.
    pub key: Option<Vec<u8>>,
    /// `None` for a tombstone.
    pub value: Option<T>,
    /// The headers in order. Keys may repeat.
    pub headers: Vec<Header>,
}

/// A header of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The header's name.
    pub key: String,
    /// `None` for a null value.
    pub value: Option<Vec<u8>>,
}

/// A message whose value could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("cannot decode topic {:?}, partition {}, offset {}: {reason}", message.topic, message.partition, message.offset)]
pub struct BadMessage {
    /// The whole message, with the value's bytes.
    pub message: Message<Vec<u8>>,
    /// The format's complaint.
    pub reason: String,
}
