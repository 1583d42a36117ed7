//! The source's options. A split is a partition with its next offset.

mod consumer;
mod enumerator;
mod reader;
mod unpack;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{Boundedness, Counter, Data, Decode, OutputTag, Source, UserError};

use self::consumer::SharedConsumer;
use self::enumerator::Partitions;
use self::reader::PartitionReader;
use self::unpack::Unpack;
pub use self::unpack::{Messages, Values};
use crate::{BadMessage, Brokers};

/// Where a job begins to read a topic for which it has no state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum StartingOffsets {
    /// The oldest retained record.
    #[default]
    Earliest,
    /// The first record that arrives after the job has started.
    Latest,
    /// The first record at or after this time, in milliseconds since the epoch.
    Timestamp(i64),
    /// The offsets of the [group](KafkaSource::group_id). A partition without an offset begins at its oldest record.
    Committed,
    /// Offsets by topic and partition. Other partitions begin at their oldest record.
    Offsets(BTreeMap<(String, i32), i64>),
}

#[derive(Debug, Clone)]
enum BadRecords {
    Fail,
    Skip(Counter),
    Divert(OutputTag<BadMessage>),
}

/// The topics to read. [`values`](Self::values) or [`messages`](Self::messages) completes the source.
#[derive(Debug, Clone)]
#[must_use]
pub struct KafkaSource {
    brokers: Brokers,
    topics: BTreeSet<String>,
    start: StartingOffsets,
    is_bounded: bool,
    /// `None`: no offsets are committed.
    group: Option<String>,
    discovery_interval: Duration,
    bad: BadRecords,
    /// `None`: deleted records fail the job.
    deleted: Option<Counter>,
}

impl KafkaSource {
    /// Reads the committed records of these topics, from the oldest on, without end.
    pub fn new(brokers: impl Into<Brokers>, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            brokers: brokers.into(),
            topics: topics.into_iter().map(Into::into).collect(),
            start: StartingOffsets::Earliest,
            is_bounded: false,
            group: None,
            discovery_interval: Duration::from_secs(30),
            bad: BadRecords::Fail,
            deleted: None,
        }
    }

    /// Sets where to begin. A checkpoint or savepoint takes precedence.
    pub fn starting_offsets(self, start: StartingOffsets) -> Self {
        Self { start, ..self }
    }

    /// Ends each partition at the offset that is its latest when the job starts.
    pub fn bounded(self) -> Self {
        Self { is_bounded: true, ..self }
    }

    /// Commits each completed checkpoint's offsets to this consumer group, for tools that show lag.
    pub fn group_id(self, group: impl Into<String>) -> Self {
        Self { group: Some(group.into()), ..self }
    }

    /// Sets how often to look for new partitions, which are read from their first record. The default is 30 s.
    pub fn partition_discovery_interval(self, interval: Duration) -> Self {
        Self { discovery_interval: interval.max(Duration::from_millis(10)), ..self }
    }

    /// Skips and counts messages that cannot be decoded. By default, they fail the job.
    pub fn skip_bad_records(self, counter: Counter) -> Self {
        Self { bad: BadRecords::Skip(counter), ..self }
    }

    /// Sends messages that cannot be decoded to a side output of the source.
    pub fn divert_bad_records(self, tag: &OutputTag<BadMessage>) -> Self {
        Self { bad: BadRecords::Divert(tag.clone()), ..self }
    }

    /// Skips and counts offsets that Kafka deleted before they were read. By default, they fail the job.
    pub fn skip_deleted_records(self, counter: Counter) -> Self {
        Self { deleted: Some(counter), ..self }
    }

    /// Emits each message's decoded value. Tombstones are left out.
    pub fn values<T: Data, D: Decode<T>>(self, format: D) -> KafkaRecords<Values<T, D>> {
        KafkaRecords { options: self, unpack: Values::new(format), consumer: OnceLock::new() }
    }

    /// Emits each [`Message`](crate::Message) with its key, headers, time and place.
    pub fn messages<T: Data, D: Decode<T>>(self, format: D) -> KafkaRecords<Messages<T, D>> {
        KafkaRecords { options: self, unpack: Messages::new(format), consumer: OnceLock::new() }
    }
}

/// A partition and its read position. Snapshots store this type.
#[derive(Clone, Serialize, Deserialize)]
pub struct PartitionSplit {
    topic: String,
    partition: i32,
    next: i64,
    /// The first offset that is not read. `None` if the source is unbounded.
    end: Option<i64>,
}

impl fmt::Debug for PartitionSplit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{} at offset {}", self.topic, self.partition, self.next)
    }
}

/// A [`KafkaSource`] with its format, for `Environment::from_source`.
pub struct KafkaRecords<U> {
    options: KafkaSource,
    unpack: U,
    /// The sub-task's client. Each sub-task clones the source, and a clone starts without a client.
    consumer: OnceLock<Arc<SharedConsumer>>,
}

impl<U: Clone> Clone for KafkaRecords<U> {
    fn clone(&self) -> Self {
        Self { options: self.options.clone(), unpack: self.unpack.clone(), consumer: OnceLock::new() }
    }
}

impl<U: Unpack> Source for KafkaRecords<U> {
    type Out = U::Out;
    type Split = PartitionSplit;
    type Enumerator = Partitions;
    type Reader = PartitionReader<U>;

    fn boundedness(&self) -> Boundedness {
        if self.options.is_bounded { Boundedness::Bounded } else { Boundedness::Unbounded }
    }

    fn open_splits_max(&self) -> usize {
        usize::MAX
    }

    fn deals_splits_evenly(&self) -> bool {
        true
    }

    fn enumerator(&self, _readers: u32, restored: Option<BTreeMap<String, i32>>) -> Result<Partitions, UserError> {
        Partitions::new(self.options.clone(), restored.unwrap_or_default())
    }

    fn reader(&self, split: PartitionSplit) -> Result<Self::Reader, UserError> {
        let consumer = match self.consumer.get() {
            Some(consumer) => consumer,
            None => {
                let consumer = Arc::new(SharedConsumer::new(&self.options)?);
                self.consumer.get_or_init(|| consumer)
            }
        };
        PartitionReader::open(Arc::clone(consumer), &self.options, self.unpack.clone(), split)
    }
}
