//! Sends staged messages, and waits for their delivery.

use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tidemill::{UserError, permanent};

use super::staged;
use crate::Brokers;
use crate::client::{Observed, Observer};

/// The time between two looks at a queue that must shrink. rdkafka's own `flush` waits in steps of 100 ms.
const PAUSE: Duration = Duration::from_millis(2);

const DEFAULTS: [(&str, &str); 2] = [
    // Keys go to the same partitions as with Java's clients.
    ("partitioner", "murmur2_random"),
    ("queue.buffering.max.kbytes", "65536"),
];

pub(super) struct Sender {
    pub(super) client: BaseProducer<Observer>,
}

impl Sender {
    /// Connects an idempotent producer. With `None`, it uses no transactions.
    pub(super) fn connect(brokers: &Brokers, transactional_id: Option<&str>) -> Result<Self, UserError> {
        let mut fixed = vec![("enable.idempotence", "true"), ("delivery.report.only.error", "true")];
        fixed.extend(transactional_id.map(|id| ("transactional.id", id)));
        Ok(Self { client: brokers.connect(&DEFAULTS, &fixed)? })
    }

    pub(super) fn send_staged<'a>(&self, mut staged: &'a [u8], topic: &'a str) -> Result<(), UserError> {
        while !staged.is_empty() {
            let unknown =
                || permanent("read staged records: another sink or a later release wrote them; restore with that");
            self.send(staged::take(&mut staged, topic).ok_or_else(unknown)?)?;
        }
        Ok(())
    }

    /// Queues a message, and waits while the queue is full.
    pub(super) fn send(&self, mut record: BaseRecord<'_, [u8], [u8]>) -> Result<(), UserError> {
        while let Err((error, returned)) = self.client.send(record) {
            self.check()?;
            if error.rdkafka_error_code() != Some(Code::QueueFull) {
                return Err(self.client.explain(&format!("write to topic {:?}", returned.topic), &error));
            }
            std::thread::sleep(PAUSE);
            record = returned;
        }
        Ok(())
    }

    /// Fails if a message could not be delivered.
    pub(super) fn check(&self) -> Result<(), UserError> {
        self.client.serve();
        if let Some((topic, error)) = self.client.context().undelivered.get() {
            return Err(self.client.explain(&format!("write to topic {topic:?}"), error));
        }
        let fatal = self.client.client().fatal_error();
        fatal.map_or(Ok(()), |(code, _)| Err(self.client.explain("write", &KafkaError::Global(code))))
    }

    /// Waits until the brokers have every message. `message.timeout.ms` limits the wait.
    pub(super) fn flush(&self) -> Result<(), UserError> {
        // A failed message counts until `check` has seen its report.
        while self.client.in_flight_count() > 0 {
            std::thread::sleep(PAUSE);
            self.check()?;
        }
        self.check()
    }
}
