//! Protobuf messages of types that `prost` has generated.

use std::marker::PhantomData;

use prost::{Message, decode_length_delimiter};
use tidemill::{Decode, DecodeError, Encode, UserError};

use crate::registry::{Registry, SubjectWriter, unframe};

/// Bare Protobuf messages.
#[derive(Debug, Clone, Default)]
pub struct Protobuf<T>(PhantomData<T>);

impl<T> Protobuf<T> {
    /// Creates the format for messages of type `T`.
    #[must_use]
    pub fn new() -> Self {
        Self(PhantomData)
    }
}

fn malformed(error: prost::DecodeError) -> DecodeError {
    DecodeError::Malformed(error.to_string())
}

impl<T: Message + Default + Clone + 'static> Decode<T> for Protobuf<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        T::decode(bytes).map(Some).map_err(malformed)
    }
}

impl<T: Message + Clone + 'static> Encode<T> for Protobuf<T> {
    fn encode(&mut self, record: &T, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        Ok(record.encode(bytes)?)
    }
}

/// Reads Protobuf messages that begin with a schema's id.
#[derive(Debug, Clone)]
pub struct ProtobufReader<T>(Protobuf<T>);

impl<T: Message + Default + Clone + 'static> Decode<T> for ProtobufReader<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        let (_, mut bytes) = unframe(bytes)?;
        // Skip the type's path in its schema: a count and the indexes, in zigzag encoding.
        for _ in 0..decode_length_delimiter(&mut bytes).map_err(malformed)? / 2 {
            decode_length_delimiter(&mut bytes).map_err(malformed)?;
        }
        self.0.decode(bytes)
    }
}

impl Registry {
    /// Creates a format that reads every message as a `T`. It needs no request, because fields have numbers.
    pub fn protobuf_reader<T>(&self) -> ProtobufReader<T> {
        ProtobufReader(Protobuf::new())
    }

    /// Creates a format that writes Protobuf messages. `T` must be the first message in the text `schema`.
    pub fn protobuf_writer<T>(&self, subject: &str, schema: &str) -> SubjectWriter<Protobuf<T>> {
        self.writer(subject, ("PROTOBUF", schema), &[0], Protobuf::new())
    }
}
