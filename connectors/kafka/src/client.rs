//! What all clients share: librdkafka's background errors, and the look-up of a topic.

use std::fmt::Display;
use std::io::Write;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::client::Client;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientContext, Message, TopicPartitionList};
use tidemill::{UserError, permanent};

/// The time limit for one question to the cluster.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(10);

/// The time within which all brokers learn of a new topic.
const PROPAGATION_TIME: Duration = Duration::from_secs(3);

/// The shortest time between two warnings of a client. It also limits how long an error explains later failures.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Receives the errors of librdkafka's threads. They explain failures that calls report as mere time-outs.
pub(crate) struct Observer {
    servers: String,
    warning: Mutex<Option<(Instant, String)>>,
    /// The topic and the error of the first message that was not delivered.
    pub(crate) undelivered: OnceLock<(String, KafkaError)>,
}

impl Observer {
    pub(crate) fn new(servers: &str) -> Self {
        Self { servers: servers.to_owned(), warning: Mutex::default(), undelivered: OnceLock::new() }
    }

    fn recent_warning(&self) -> Option<String> {
        let warning = self.warning.lock().unwrap_or_else(PoisonError::into_inner);
        warning.as_ref().filter(|(at, _)| at.elapsed() < WARNING_INTERVAL).map(|(_, text)| text.clone())
    }

    /// Writes to standard error, which `tidemill logs` shows.
    pub(crate) fn warn(&self, text: &dyn Display) {
        if self.recent_warning().is_none() {
            // A closed log must not fail the job.
            let _ = writeln!(std::io::stderr(), "Kafka at {}: {text}", self.servers);
            *self.warning.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), text.to_string()));
        }
    }
}

impl ClientContext for Observer {
    fn error(&self, error: KafkaError, reason: &str) {
        if !matches!(error.rdkafka_error_code(), Some(Code::PartitionEOF | Code::AllBrokersDown)) {
            self.warn(&reason);
        }
    }
}

impl ConsumerContext for Observer {
    fn commit_callback(&self, result: KafkaResult<()>, _offsets: &TopicPartitionList) {
        if let Err(error) = result {
            self.warn(&format_args!("{error}; the job is unaffected, but the group's lag is out of date"));
        }
    }
}

impl ProducerContext for Observer {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, message)) = result {
            self.undelivered.get_or_init(|| (message.topic().to_owned(), error.clone()));
        }
    }
}

/// The size of a topic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Topic {
    pub(crate) partitions: i32,
    pub(crate) replicas: i32,
}

/// A consumer or a producer.
pub(crate) trait Observed {
    fn handle(&self) -> &Client<Observer>;

    /// Passes one queued event to the observer.
    fn serve(&self);

    /// Builds an error from the failed action, the call's error and any error in the background.
    #[cold]
    fn explain(&self, action: &str, error: &KafkaError) -> UserError {
        // Polling does not tell whether events are left.
        (0..64).for_each(|_| self.serve());
        let observer = self.handle().context();
        let fatal = self.handle().fatal_error();
        let advice = advice(fatal.as_ref().map(|(code, _)| *code).or(error.rdkafka_error_code()));
        let cause = fatal.map(|(_, reason)| reason).or_else(|| observer.recent_warning());
        let cause = cause.map(|cause| format!(", after: {cause}")).unwrap_or_default();
        format!("{action} at {}: {error}{cause}; {advice}", observer.servers).into()
    }

    /// Looks a topic up. Returns `None` if it does not exist.
    fn find_topic(&self, name: &str) -> Result<Option<Topic>, UserError> {
        let failed = |error| self.explain(&format!("look up topic {name:?}"), &error);
        let metadata = self.handle().fetch_metadata(Some(name), REQUEST_TIME).map_err(failed)?;
        let Some(topic) = metadata.topics().first() else { return Ok(None) };
        match topic.error().map(Code::from) {
            Some(Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::InvalidTopic) => Ok(None),
            Some(code) => Err(failed(KafkaError::MetadataFetch(code))),
            None => {
                let replicas = topic.partitions().first().map_or(1, |partition| partition.replicas().len());
                Ok(Some(Topic { partitions: topic.partitions().len().try_into()?, replicas: replicas.try_into()? }))
            }
        }
    }

    /// Looks up a topic that must exist.
    fn topic(&self, name: &str) -> Result<Topic, UserError> {
        let started = Instant::now();
        loop {
            let is_last_try = started.elapsed() > PROPAGATION_TIME;
            if let Some(topic) = self.find_topic(name)? {
                return Ok(topic);
            }
            if is_last_try {
                let servers = &self.handle().context().servers;
                return Err(permanent(format!(
                    "topic {name:?} does not exist at {servers}; create it, or correct the name"
                )));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

fn advice(code: Option<Code>) -> &'static str {
    match code {
        Some(Code::MessageSizeTooLarge) => "raise the topic's max.message.bytes",
        Some(Code::InvalidTimestamp) => "widen the topic's message.timestamp.before.max.ms and after.max.ms",
        Some(Code::InvalidRecord) => "a compacted topic needs a key in every record",
        Some(Code::Fenced | Code::ProducerFenced | Code::InvalidProducerEpoch) => {
            "a later attempt took over, or the transaction outlasted transaction.timeout.ms; a restart repairs this"
        }
        Some(
            Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed,
        ) => "grant the rights that docs/connectors/kafka.md lists",
        _ => "check the brokers' health, their addresses and the security options",
    }
}

impl Observed for BaseConsumer<Observer> {
    fn handle(&self) -> &Client<Observer> {
        self.client()
    }

    fn serve(&self) {
        self.poll(Duration::ZERO);
    }
}

impl Observed for BaseProducer<Observer> {
    fn handle(&self) -> &Client<Observer> {
        self.client()
    }

    fn serve(&self) {
        self.poll(Duration::ZERO);
    }
}
