//! A partition's read position, with the identity of its log. Snapshots store these types.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub struct PartitionPosition {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) next: i64,
    /// The first offset that is not read. `None` if the source is unbounded.
    pub(super) end: Option<i64>,
    /// `None` until it is known.
    pub(super) topic_id: Option<String>,
    /// The offset behind the last message, and that message's leader epoch.
    pub(super) last: Option<(i64, i32)>,
    /// The labels of the resets that have acted.
    pub(super) resets: Vec<String>,
}

impl fmt::Debug for PartitionPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{} at offset {}", self.topic, self.partition, self.next)
    }
}

/// The [`PartitionPosition`] of snapshots from 4fdad5b.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PartitionSplit {
    topic: String,
    partition: i32,
    next: i64,
    end: Option<i64>,
}

impl PartitionSplit {
    pub(super) fn upgrade(self) -> PartitionPosition {
        let Self { topic, partition, next, end } = self;
        PartitionPosition { topic, partition, next, end, topic_id: None, last: None, resets: Vec::new() }
    }
}
