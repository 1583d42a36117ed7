//! Reads one partition from its queue.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::Message as _;
use rdkafka::consumer::Consumer;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::BorrowedMessage;
use tidemill::{Counter, DecodeError, Reading, SmolStr, SourceOutput, SplitReader, UserError, permanent};

use super::consumer::SharedConsumer;
use super::unpack::{Unpack, with_value};
use super::{BadRecords, KafkaSource, PartitionSplit};
use crate::BadMessage;
use crate::client::{Observed, Observer, REQUEST_TIME};

/// Most messages in one turn of a partition.
const MESSAGES_PER_READ: usize = 1024;

/// The time after which an empty queue is polled again.
const PAUSE: Duration = Duration::from_millis(5);

/// The reader of one partition.
pub struct PartitionReader<U> {
    /// `None` if nothing is left to read. Declared before the client, which must outlive its queues.
    queue: Option<PartitionQueue<Observer>>,
    consumer: Arc<SharedConsumer>,
    split: PartitionSplit,
    /// Whether every polled message was emitted, and the queue was empty.
    is_drained: bool,
    topic: SmolStr,
    unpack: U,
    bad: BadRecords,
    deleted: Option<Counter>,
}

impl<U: Unpack> PartitionReader<U> {
    pub(super) fn open(
        consumer: Arc<SharedConsumer>,
        options: &KafkaSource,
        unpack: U,
        split: PartitionSplit,
    ) -> Result<Self, UserError> {
        if split.end.is_some() != options.is_bounded {
            return Err(permanent(
                "KafkaSource::bounded differs from the savepoint; undo that, or change the source's uid",
            ));
        }
        // A savepoint may have partitions of a topic that the program no longer names.
        let is_wanted = options.topics.contains(&split.topic) && split.end.is_none_or(|end| split.next < end);
        Ok(Self {
            queue: is_wanted.then(|| consumer.assign(&split)).transpose()?,
            consumer,
            topic: SmolStr::new(&split.topic),
            split,
            is_drained: false,
            unpack,
            bad: options.bad.clone(),
            deleted: options.deleted.clone(),
        })
    }

    #[cold]
    fn on_bad(
        &self,
        message: &BorrowedMessage<'_>,
        reason: String,
        out: &mut impl SourceOutput<U::Out>,
    ) -> Result<(), UserError> {
        let bad = || BadMessage { message: with_value(&self.topic, message, message.payload().map(Vec::from)), reason };
        match &self.bad {
            BadRecords::Fail => {
                let advice = "KafkaSource::skip_bad_records or divert_bad_records lets the job go on";
                return Err(permanent(format!("{}; {advice}", bad())));
            }
            BadRecords::Skip(counter) => counter.add(1),
            BadRecords::Divert(tag) => out.output(tag, bad()),
        }
        Ok(())
    }

    /// Handles an error in the partition's queue.
    #[cold]
    fn on_error(&mut self, error: &KafkaError) -> Result<Reading, UserError> {
        let client = &self.consumer.client;
        if matches!(error, KafkaError::PartitionEOF(_)) {
            return self.end();
        }
        match error.rdkafka_error_code() {
            Some(Code::AutoOffsetReset) => self.on_missing_offset(error),
            // The client's metadata may be older than the partition. This look-up renews it.
            Some(Code::UnknownPartition) if client.topic(&self.topic)?.partitions > self.split.partition => {
                Ok(Reading::Wait(PAUSE))
            }
            _ => Err(client.explain("fetch", error)),
        }
    }

    fn on_missing_offset(&mut self, error: &KafkaError) -> Result<Reading, UserError> {
        let client = &self.consumer.client;
        let range = client.fetch_watermarks(&self.topic, self.split.partition, REQUEST_TIME);
        let (oldest, end) = range.map_err(|error| client.explain("find the partition's offsets", &error))?;
        let next = self.split.next;
        if next > end {
            return Err(permanent(format!(
                "offset {next} is beyond the partition's end, {end}: the topic was created anew or has lost records; \
                 give the source another uid and new starting offsets"
            )));
        }
        if next >= oldest {
            return Err(client.explain("fetch", error));
        }
        let Some(deleted) = &self.deleted else {
            return Err(permanent(format!(
                "Kafka deleted unread records: offset {next} is next, but the oldest is {oldest}; \
                 KafkaSource::skip_deleted_records accepts the loss, and a longer retention prevents it"
            )));
        };
        deleted.add(oldest - next);
        self.split.next = oldest;
        self.consumer.unassign(&self.split)?;
        self.queue = Some(self.consumer.assign(&self.split)?);
        Ok(Reading::More)
    }

    fn end(&self) -> Result<Reading, UserError> {
        self.consumer.unassign(&self.split).map(|()| Reading::Ended)
    }
}

impl<U: Unpack> SplitReader for PartitionReader<U> {
    type Out = U::Out;
    type Split = PartitionSplit;

    fn read<O: SourceOutput<U::Out>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        self.consumer.attend()?;
        let Some(queue) = &self.queue else { return Ok(Reading::Ended) };
        self.is_drained = false;
        let mut left = MESSAGES_PER_READ;
        let error = loop {
            let message = match queue.poll(Duration::ZERO) {
                Some(Ok(message)) => message,
                Some(Err(error)) => break error,
                None => {
                    self.is_drained = true;
                    return Ok(Reading::Wait(PAUSE));
                }
            };
            if self.split.end.is_some_and(|end| message.offset() >= end) {
                return self.end();
            }
            match self.unpack.unpack(&self.topic, &message) {
                Ok(Some(record)) => out.emit_at(record, message.timestamp().to_millis().unwrap_or(i64::MIN)),
                Ok(None) => {}
                Err(DecodeError::Malformed(reason)) => self.on_bad(&message, reason, out)?,
                Err(DecodeError::Failed(error)) => return Err(error),
            }
            self.split.next = message.offset() + 1;
            left -= 1;
            if left == 0 || out.is_interrupted() {
                return Ok(Reading::More);
            }
        };
        self.on_error(&error)
    }

    fn split(&self) -> PartitionSplit {
        // Pass the markers behind the last record. They would count as lag, and as a loss once they are deleted.
        let position = self.is_drained.then(|| self.consumer.position(&self.split)).flatten();
        PartitionSplit { next: self.split.next.max(position.unwrap_or(0)), ..self.split.clone() }
    }

    fn completed(&mut self, split: PartitionSplit) -> Result<(), UserError> {
        self.consumer.commit_soon(split);
        Ok(())
    }
}
