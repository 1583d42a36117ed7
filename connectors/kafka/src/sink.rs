//! The sink: exactly once by transactions with marks, or at least once without delay.

mod marks;
mod producer;
mod staged;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rdkafka::producer::{BaseRecord, Producer};
use tidemill::{Data, Encode, MarkedSink, SinkFunction, Subtask, UserError, permanent};

use self::producer::Sender;
use crate::client::Observed;
use crate::{Brokers, Header};

/// The time limit for fencing a writer, and for a commit.
const TRANSACTION_TIME: Duration = Duration::from_secs(60);

/// How far a timestamp may lie ahead. By default, brokers refuse more than an hour.
const AHEAD_MAX: Duration = Duration::from_secs(55 * 60);

/// librdkafka's default of `message.max.bytes`.
const MESSAGE_BYTES_DEFAULT: usize = 1_000_000;

/// An upper bound on what Kafka's framing adds to a staged message.
const FRAMING_BYTES: usize = 100;

/// Appends a record's key as a field. Each sub-task needs its own clone, because formats have state.
trait StageKey<T>: FnMut(&T, &mut Vec<u8>) -> Result<(), UserError> + Send + Sync {
    fn boxed(&self) -> Box<dyn StageKey<T>>;
}

impl<T, F: FnMut(&T, &mut Vec<u8>) -> Result<(), UserError> + Clone + Send + Sync + 'static> StageKey<T> for F {
    fn boxed(&self) -> Box<dyn StageKey<T>> {
        Box::new(self.clone())
    }
}

impl<T: 'static> Clone for Box<dyn StageKey<T>> {
    fn clone(&self) -> Self {
        (**self).boxed()
    }
}

/// An optional function of the record.
type Choice<T, R> = Option<Arc<dyn Fn(&T) -> R + Send + Sync>>;

/// A producer, once it is connected. A clone starts without it.
#[derive(Default)]
struct Connection(Option<Sender>);

impl Clone for Connection {
    fn clone(&self) -> Self {
        Self(None)
    }
}

impl Connection {
    fn sender(&self) -> Result<&Sender, UserError> {
        self.0.as_ref().ok_or_else(|| permanent("the Kafka sink is not connected; call take_over or open first"))
    }
}

/// Writes records to a topic. Pass it to `sink_with_marks`, which writes each record exactly once.
#[derive(Clone)]
#[must_use]
pub struct KafkaSink<T: 'static, E> {
    brokers: Brokers,
    topic: String,
    format: E,
    /// `None`: messages have no key.
    key: Option<Box<dyn StageKey<T>>>,
    headers: Choice<T, Vec<Header>>,
    is_tombstone: Choice<T, bool>,
    marks_topic: String,
    id_prefix: String,
    /// The latest time and the largest size that are known to be allowed. Only a record beyond them is checked.
    allowed: (i64, usize),
    writer: String,
    connection: Connection,
}

impl<T: Data, E: Encode<T>> KafkaSink<T, E> {
    /// Writes each record as the value of a message in an existing topic. The event time becomes the timestamp.
    pub fn new(brokers: impl Into<Brokers>, topic: impl Into<String>, format: E) -> Self {
        Self {
            brokers: brokers.into(),
            topic: topic.into(),
            format,
            key: None,
            headers: None,
            is_tombstone: None,
            marks_topic: "tidemill-marks".to_owned(),
            id_prefix: "tidemill-".to_owned(),
            allowed: (0, 0),
            writer: String::new(),
            connection: Connection::default(),
        }
    }

    /// Gives each message a key in this format. The key chooses the partition.
    pub fn key<K>(self, mut format: impl Encode<K>, key: impl Fn(&T) -> K + Clone + Send + Sync + 'static) -> Self {
        let stage = move |record: &T, out: &mut Vec<u8>| staged::field(out, |out| format.encode(&key(record), out));
        Self { key: Some(Box::new(stage)), ..self }
    }

    /// Uses bytes of the record as the key. `None` means no key.
    pub fn key_bytes(self, key: impl Fn(&T) -> Option<&[u8]> + Clone + Send + Sync + 'static) -> Self {
        let stage = move |record: &T, out: &mut Vec<u8>| {
            staged::bytes(out, key(record));
            Ok(())
        };
        Self { key: Some(Box::new(stage)), ..self }
    }

    /// Gives each message headers.
    pub fn headers(self, headers: impl Fn(&T) -> Vec<Header> + Send + Sync + 'static) -> Self {
        Self { headers: Some(Arc::new(headers)), ..self }
    }

    /// Writes the chosen records without a value, which deletes their key from a compacted topic.
    pub fn tombstone_if(self, is_tombstone: impl Fn(&T) -> bool + Send + Sync + 'static) -> Self {
        Self { is_tombstone: Some(Arc::new(is_tombstone)), ..self }
    }

    /// Names the topic of marks. The default is `tidemill-marks`. A job from a savepoint must name the same topic.
    pub fn marks_topic(self, topic: impl Into<String>) -> Self {
        Self { marks_topic: topic.into(), ..self }
    }

    /// Sets the start of transactional ids, for access rules. The default is `tidemill-`. Jobs may share a prefix.
    ///
    /// A job from a savepoint must use the same prefix.
    pub fn transactional_id_prefix(self, prefix: impl Into<String>) -> Self {
        Self { id_prefix: prefix.into(), ..self }
    }

    /// Returns a sink for `sink_to` that sends each record immediately. A restart repeats records.
    pub fn at_least_once(self) -> AtLeastOnce<T, E> {
        AtLeastOnce { sink: self, message: Vec::new() }
    }

    /// Returns the event time, or 0 if Kafka cannot take it.
    fn timestamp(&mut self, time: i64) -> i64 {
        if time > self.allowed.0 {
            let limit = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default() + AHEAD_MAX;
            self.allowed.0 = limit.as_millis().try_into().unwrap_or(i64::MAX);
        }
        if time > self.allowed.0 { 0 } else { time.max(0) }
    }

    #[cold]
    fn check_size(&mut self, bytes: usize) -> Result<(), UserError> {
        let limit = self.brokers.get("message.max.bytes")?.and_then(|text| text.parse().ok());
        self.allowed.1 = limit.unwrap_or(MESSAGE_BYTES_DEFAULT);
        if bytes <= self.allowed.1 {
            return Ok(());
        }
        Err(permanent(format!(
            "write to topic {:?}: a message of {bytes} bytes exceeds the limit of {}; raise the option \
             message.max.bytes and the topic's max.message.bytes",
            self.topic, self.allowed.1
        )))
    }
}

impl<T: Data, E: Encode<T>> MarkedSink<T> for KafkaSink<T, E> {
    #[inline]
    fn stage(&mut self, record: T, time: i64, out: &mut Vec<u8>) -> Result<(), UserError> {
        let start = out.len();
        staged::begin(out, self.timestamp(time));
        match &mut self.key {
            Some(key) => key(&record, out)?,
            None => staged::bytes(out, None),
        }
        if self.is_tombstone.as_ref().is_some_and(|is_tombstone| is_tombstone(&record)) {
            staged::bytes(out, None);
        } else {
            staged::field(out, |out| self.format.encode(&record, out))?;
        }
        staged::field(out, |out| {
            for header in self.headers.iter().flat_map(|headers| headers(&record)) {
                staged::bytes(out, Some(header.key.as_bytes()));
                staged::bytes(out, header.value.as_deref());
            }
            Ok(())
        })?;
        let bytes = out.len() - start + FRAMING_BYTES;
        if bytes > self.allowed.1 { self.check_size(bytes) } else { Ok(()) }
    }

    fn mark(&mut self, writer: &str) -> Result<Option<u64>, UserError> {
        marks::read(&self.brokers, &self.marks_topic, writer)
    }

    fn take_over(&mut self, writer: &str) -> Result<(), UserError> {
        let id = format!("{}{writer}", self.id_prefix);
        let sender = Sender::connect(&self.brokers, Some(&id))?;
        let client = &sender.client;
        // Marks must be as durable as the records.
        marks::create(&self.brokers, client, &self.marks_topic, client.topic(&self.topic)?.replicas)?;
        let taken = client.init_transactions(TRANSACTION_TIME);
        taken.map_err(|error| client.explain(&format!("take over transactional id {id}"), &error))?;
        (self.writer, self.connection) = (writer.to_owned(), Connection(Some(sender)));
        Ok(())
    }

    fn write(&mut self, staged: &[u8], mark: u64) -> Result<(), UserError> {
        let sender = self.connection.sender()?;
        let failed = |error| sender.client.explain(&format!("commit to topic {:?}", self.topic), &error);
        sender.client.begin_transaction().map_err(failed)?;
        sender.send_staged(staged, &self.topic)?;
        // Send the mark last. While it is uncommitted, restarting sinks must wait to read their marks.
        sender.flush()?;
        let record = BaseRecord::to(&self.marks_topic).partition(marks::PARTITION).key(self.writer.as_bytes());
        sender.send(record.payload(mark.to_string().as_bytes()))?;
        sender.flush()?;
        sender.client.commit_transaction(TRANSACTION_TIME).map_err(failed)
    }
}

/// The sink of [`KafkaSink::at_least_once`]. A checkpoint waits until the brokers have all earlier records.
#[derive(Clone)]
#[must_use]
pub struct AtLeastOnce<T: 'static, E> {
    sink: KafkaSink<T, E>,
    message: Vec<u8>,
}

impl<T: Data, E: Encode<T>> SinkFunction<T> for AtLeastOnce<T, E> {
    fn open(&mut self, _subtask: Subtask) -> Result<(), UserError> {
        let sender = self.sink.connection.0.insert(Sender::connect(&self.sink.brokers, None)?);
        sender.client.topic(&self.sink.topic).map(drop)
    }

    #[inline]
    fn write(&mut self, record: T, time: i64) -> Result<(), UserError> {
        self.message.clear();
        self.sink.stage(record, time, &mut self.message)?;
        self.sink.connection.sender()?.send_staged(&self.message, &self.sink.topic)
    }

    fn idle(&mut self) -> Result<(), UserError> {
        self.sink.connection.sender()?.check()
    }

    fn flush(&mut self) -> Result<(), UserError> {
        self.sink.connection.sender()?.flush()
    }

    fn needs_time(&self) -> bool {
        true
    }

    fn finish(&mut self) -> Result<(), UserError> {
        self.flush()
    }
}
