//! Finds partitions, and resolves each start position to an offset once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use tidemill::{Discovery, SplitEnumerator, UserError, permanent};

use super::{KafkaSource, PartitionSplit, StartingOffsets, consumer};
use crate::client::{Observed, Observer, REQUEST_TIME};

/// The enumerator of a source's partitions.
pub struct Partitions {
    options: KafkaSource,
    client: BaseConsumer<Observer>,
    /// The number of partitions that were handed out, by topic.
    known: BTreeMap<String, i32>,
}

impl Partitions {
    pub(super) fn new(options: KafkaSource, mut known: BTreeMap<String, i32>) -> Result<Self, UserError> {
        if options.topics.is_empty() {
            return Err(permanent("the source has no topic; name one in KafkaSource::new"));
        }
        if options.start == StartingOffsets::Committed && options.group.is_none() {
            return Err(permanent("StartingOffsets::Committed needs a group; name it with KafkaSource::group_id"));
        }
        known.retain(|topic, _| options.topics.contains(topic));
        Ok(Self { client: consumer::connect(&options)?, options, known })
    }

    /// Asks for one offset of each partition. An answer is `None` if the partition has no such offset.
    fn offsets(&self, topic: &str, partitions: Range<i32>, wanted: Offset) -> Result<Vec<Option<i64>>, UserError> {
        let ask = || -> KafkaResult<_> {
            let mut list = TopicPartitionList::new();
            partitions.clone().try_for_each(|partition| list.add_partition_offset(topic, partition, wanted))?;
            let list = if wanted == Offset::Stored {
                self.client.committed_offsets(list, REQUEST_TIME)?
            } else {
                self.client.offsets_for_times(list, REQUEST_TIME)?
            };
            list.elements().iter().try_for_each(|element| element.error())?;
            let offset = |partition| list.find_partition(topic, partition)?.offset().to_raw().filter(|raw| *raw >= 0);
            Ok(partitions.clone().map(offset).collect())
        };
        // A new partition has no leader for a moment.
        let started = Instant::now();
        loop {
            match ask() {
                Ok(offsets) => return Ok(offsets),
                Err(_) if started.elapsed() < REQUEST_TIME => std::thread::sleep(Duration::from_millis(100)),
                Err(error) => return Err(self.client.explain(&format!("find offsets of topic {topic:?}"), &error)),
            }
        }
    }

    /// Returns the splits of a topic for which the job has no state.
    fn first_splits(&self, topic: &str) -> Result<Vec<PartitionSplit>, UserError> {
        let all = 0..self.client.topic(topic)?.partitions;
        let ask = |wanted| self.offsets(topic, all.clone(), wanted);
        // Ask for the ends first, so a record that arrives during the search by time is not skipped.
        let (earliest, latest) = (ask(Offset::Beginning)?, ask(Offset::End)?);
        let (chosen, otherwise) = match &self.options.start {
            StartingOffsets::Earliest => (earliest.clone(), &earliest),
            StartingOffsets::Latest => (latest.clone(), &latest),
            StartingOffsets::Timestamp(time) => (ask(Offset::Offset(0.max(*time)))?, &latest),
            StartingOffsets::Committed => (ask(Offset::Stored)?, &earliest),
            StartingOffsets::Offsets(given) => {
                for ((name, partition), offset) in given {
                    if *offset < 0 || !self.options.topics.contains(name) || name == topic && !all.contains(partition) {
                        return Err(permanent(format!(
                            "start {name}-{partition} at offset {offset}: the source has no such partition or offset; \
                             correct StartingOffsets::Offsets"
                        )));
                    }
                }
                (all.clone().map(|partition| given.get(&(topic.to_owned(), partition)).copied()).collect(), &earliest)
            }
        };
        let split = |(index, partition): (usize, i32)| {
            let end = if self.options.is_bounded { Some(latest[index]?) } else { None };
            Some(PartitionSplit { topic: topic.to_owned(), partition, next: chosen[index].or(otherwise[index])?, end })
        };
        let splits: Option<_> = all.enumerate().map(split).collect();
        splits.ok_or_else(|| format!("find offsets of topic {topic:?}: a partition gave none; check its leader").into())
    }

    /// Returns the partitions that were added to known topics. The readers go on while the cluster gives no answer.
    fn added_splits(&self) -> Vec<PartitionSplit> {
        let mut splits = Vec::new();
        for (topic, known) in &self.known {
            match self.client.find_topic(topic) {
                Ok(found) => {
                    let split = |partition| PartitionSplit { topic: topic.clone(), partition, next: 0, end: None };
                    splits.extend((*known..found.map_or(0, |found| found.partitions)).map(split));
                }
                Err(error) => {
                    self.client.context().warn(&error);
                    break;
                }
            }
        }
        splits
    }
}

impl SplitEnumerator for Partitions {
    type Split = PartitionSplit;
    type State = BTreeMap<String, i32>;

    fn state(&self) -> Self::State {
        self.known.clone()
    }

    fn discover(&mut self) -> Result<Discovery<PartitionSplit>, UserError> {
        while self.client.poll(Duration::ZERO).is_some() {}
        let mut splits = if self.options.is_bounded { Vec::new() } else { self.added_splits() };
        for topic in self.options.topics.iter().filter(|topic| !self.known.contains_key(*topic)) {
            splits.extend(self.first_splits(topic)?);
        }
        self.known.extend(splits.iter().map(|split| (split.topic.clone(), split.partition + 1)));
        Ok(match (splits.is_empty(), self.options.is_bounded) {
            (false, _) => Discovery::Splits(splits),
            (true, true) => Discovery::Done,
            (true, false) => Discovery::Wait(self.options.discovery_interval),
        })
    }
}
