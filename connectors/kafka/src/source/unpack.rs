//! Turns a fetched message into a record: the value alone, or the whole message.

use std::marker::PhantomData;

use rdkafka::Message as _;
use rdkafka::message::{BorrowedMessage, Headers};
use tidemill::{Data, Decode, DecodeError, SmolStr};

use crate::{Header, Message};

/// Builds the records of a source.
pub trait Unpack: Clone + Send + Sync + 'static {
    type Out: Data;

    /// Returns `None` to leave the message out.
    fn unpack(&mut self, topic: &SmolStr, message: &BorrowedMessage<'_>) -> Result<Option<Self::Out>, DecodeError>;
}

/// The records of [`KafkaSource::values`](crate::KafkaSource::values).
#[derive(Clone)]
pub struct Values<T, D>(D, PhantomData<T>);

/// The records of [`KafkaSource::messages`](crate::KafkaSource::messages).
#[derive(Clone)]
pub struct Messages<T, D>(D, PhantomData<T>);

impl<T, D> Values<T, D> {
    pub(super) fn new(format: D) -> Self {
        Self(format, PhantomData)
    }
}

impl<T, D> Messages<T, D> {
    pub(super) fn new(format: D) -> Self {
        Self(format, PhantomData)
    }
}

impl<T: Data, D: Decode<T>> Unpack for Values<T, D> {
    type Out = T;

    #[inline]
    fn unpack(&mut self, _topic: &SmolStr, message: &BorrowedMessage<'_>) -> Result<Option<T>, DecodeError> {
        message.payload().map_or(Ok(None), |bytes| self.0.decode(bytes))
    }
}

impl<T: Data, D: Decode<T>> Unpack for Messages<T, D> {
    type Out = Message<T>;

    #[inline]
    fn unpack(&mut self, topic: &SmolStr, message: &BorrowedMessage<'_>) -> Result<Option<Message<T>>, DecodeError> {
        Ok(match message.payload() {
            Some(bytes) => self.0.decode(bytes)?.map(|value| with_value(topic, message, Some(value))),
            None => Some(with_value(topic, message, None)),
        })
    }
}

pub(super) fn with_value<T>(topic: &SmolStr, message: &BorrowedMessage<'_>, value: Option<T>) -> Message<T> {
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    Message {
        topic: topic.clone(),
        partition: message.partition(),
        offset: message.offset(),
        timestamp: message.timestamp().to_millis(),
        key: message.key().map(<[u8]>::to_vec),
        value,
        headers: headers
            .map(|header| Header { key: header.key.to_owned(), value: header.value.map(Vec::from) })
            .collect(),
    }
}
