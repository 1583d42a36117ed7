//! The client that all partitions of a sub-task share. Each partition has its own queue.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{Offset, TopicPartitionList};
use tidemill::UserError;

use super::{KafkaSource, PartitionSplit};
use crate::client::{Observed, Observer};

/// How long the client's positions are cached. All partitions ask at a barrier, and one answer covers them all.
const POSITIONS_AGE: Duration = Duration::from_millis(100);

const DEFAULTS: [(&str, &str); 6] = [
    // This limit applies to each partition, so librdkafka's 64 MiB would add up.
    ("queued.max.messages.kbytes", "2048"),
    ("fetch.max.bytes", "52428800"),
    // A partition whose queue was full waits for this time, and for the other partitions' running request.
    ("fetch.queue.backoff.ms", "5"),
    ("fetch.wait.max.ms", "100"),
    // The client never joins its group. This time only limits how long a commit delays the client's closing.
    ("session.timeout.ms", "6000"),
    ("isolation.level", "read_committed"),
];

pub(super) fn connect(options: &KafkaSource) -> Result<BaseConsumer<Observer>, UserError> {
    let fixed = [
        // librdkafka assigns partitions only to a client with a group.
        ("group.id", options.group.as_deref().unwrap_or("tidemill")),
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("auto.offset.reset", "error"),
        ("enable.partition.eof", if options.is_bounded { "true" } else { "false" }),
    ];
    options.brokers.connect(&DEFAULTS, &fixed)
}

#[derive(Default)]
struct Offsets {
    /// Positions in a completed checkpoint, gathered for one request.
    to_commit: Vec<PartitionSplit>,
    positions: HashMap<(String, i32), Offset>,
    /// `None` before the first look at the positions.
    asked_at: Option<Instant>,
}

pub(super) struct SharedConsumer {
    pub(super) client: Arc<BaseConsumer<Observer>>,
    commits: bool,
    offsets: Mutex<Offsets>,
}

impl SharedConsumer {
    pub(super) fn new(options: &KafkaSource) -> Result<Self, UserError> {
        Ok(Self { client: Arc::new(connect(options)?), commits: options.group.is_some(), offsets: Mutex::default() })
    }

    fn offsets(&self) -> MutexGuard<'_, Offsets> {
        self.offsets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to fetch a partition.
    pub(super) fn assign(&self, split: &PartitionSplit) -> Result<PartitionQueue<Observer>, UserError> {
        // Split the queue off first. Otherwise the first messages could go to the client's common queue.
        let queue = self.client.split_partition_queue(&split.topic, split.partition);
        let assigned = list([split]).and_then(|list| self.client.incremental_assign(&list));
        assigned.map_err(|error| self.client.explain("assign the partition", &error))?;
        Ok(queue.ok_or("librdkafka has no queue for the partition; check the topic's name")?)
    }

    pub(super) fn unassign(&self, split: &PartitionSplit) -> Result<(), UserError> {
        let released = list([split]).and_then(|list| self.client.incremental_unassign(&list));
        released.map_err(|error| self.client.explain("release the partition", &error))
    }

    /// Returns a recent position of the client. Unlike the last message's offset, it passes transactions' markers.
    pub(super) fn position(&self, split: &PartitionSplit) -> Option<i64> {
        let mut offsets = self.offsets();
        if offsets.asked_at.is_none_or(|at| at.elapsed() > POSITIONS_AGE) {
            offsets.positions = self.client.position().ok()?.to_topic_map();
            offsets.asked_at = Some(Instant::now());
        }
        offsets.positions.get(&(split.topic.clone(), split.partition))?.to_raw()
    }

    pub(super) fn commit_soon(&self, split: PartitionSplit) {
        if self.commits {
            let to_commit = &mut self.offsets().to_commit;
            to_commit.retain(|older| (older.partition, &older.topic) != (split.partition, &split.topic));
            to_commit.push(split);
        }
    }

    fn commit(&self) {
        let splits = std::mem::take(&mut self.offsets().to_commit);
        if !splits.is_empty()
            && let Err(error) = list(&splits).and_then(|list| self.client.commit(&list, CommitMode::Async))
        {
            self.client.context().warn(&error);
        }
    }

    /// Sends commits and handles the client's events. librdkafka itself recovers from errors that are not fatal.
    pub(super) fn attend(&self) -> Result<(), UserError> {
        self.commit();
        match self.client.poll(Duration::ZERO) {
            Some(Ok(_)) => Err("librdkafka passed a message by its partition's queue; a restart reads it again".into()),
            Some(Err(error @ KafkaError::MessageConsumptionFatal(_))) => Err(self.client.explain("fetch", &error)),
            Some(Err(_)) | None => Ok(()),
        }
    }
}

impl Drop for SharedConsumer {
    fn drop(&mut self) {
        self.commit();
    }
}

fn list<'a>(splits: impl IntoIterator<Item = &'a PartitionSplit>) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for split in splits {
        list.add_partition_offset(&split.topic, split.partition, Offset::Offset(split.next))?;
    }
    Ok(list)
}
