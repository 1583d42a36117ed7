//! Type-erased batches. Only a channel's two ends know the record type, so the code between them is compiled once.

use std::any::Any;

use bytes::Bytes;

use crate::codec::{EncodingPurpose, carrier, stored_carrier};
use crate::record::{Batch, ControlElement, Data, Error, encode_batch_for, encoded_length};

/// A batch with an erased record type.
pub trait AnyBatch: Any + Send {
    /// Returns the number of records.
    fn count(&self) -> usize;

    /// Returns the number of records before they were combined.
    fn original_count(&self) -> usize;

    /// Returns the size of one record: its type's, or the last record's encoding if the type owns memory.
    fn record_bytes(&self) -> usize;

    /// Lets the consumer work on clones of the records.
    fn lend(&mut self);

    /// Keeps the first `kept` records and returns the rest.
    fn part(&mut self, kept: usize) -> Box<dyn AnyBatch>;

    /// Encodes the batch in wire form for a snapshot.
    fn encode(&self) -> Result<Vec<Bytes>, Error>;
}

impl<T: Data> AnyBatch for Batch<T> {
    fn count(&self) -> usize {
        self.records.len()
    }

    fn original_count(&self) -> usize {
        Self::original_count(self)
    }

    fn record_bytes(&self) -> usize {
        let last = self.records.last().filter(|_| std::mem::needs_drop::<T>());
        let encoded = |record| encoded_length(record, carrier(&self.records).ok()?, EncodingPurpose::Sent).ok();
        last.and_then(encoded).unwrap_or(size_of::<T>()).max(1)
    }

    fn lend(&mut self) {
        Self::lend(self);
    }

    fn part(&mut self, kept: usize) -> Box<dyn AnyBatch> {
        Box::new(self.split_off(kept))
    }

    fn encode(&self) -> Result<Vec<Bytes>, Error> {
        encode_batch_for(self, stored_carrier(&self.records)?, EncodingPurpose::Kept)
    }
}

/// Estimates the size of batches that are never encoded, from one record in many batches.
#[derive(Debug, Default)]
pub(crate) struct SizeEstimate {
    record_bytes: usize,
    batches: usize,
}

impl SizeEstimate {
    const BATCHES_PER_SAMPLE: usize = 64;

    pub(crate) fn bytes(&mut self, batch: &dyn AnyBatch) -> usize {
        if self.batches.is_multiple_of(Self::BATCHES_PER_SAMPLE) {
            self.record_bytes = batch.record_bytes();
        }
        self.batches += 1;
        self.record_bytes * batch.count()
    }
}

impl dyn AnyBatch {
    /// Downcasts to the concrete batch.
    ///
    /// # Panics
    /// The record type is not `T`. The builder gives both ends of an edge the same type.
    pub(crate) fn typed<T: 'static>(&mut self) -> &mut Batch<T> {
        let any: &mut dyn Any = self;
        any.downcast_mut().expect("both ends of a channel are of one type")
    }

    /// Downcasts to the concrete batch, keeping its allocation.
    ///
    /// # Panics
    /// See [`typed`](Self::typed).
    pub(crate) fn into_typed<T: 'static>(self: Box<Self>) -> Box<Batch<T>> {
        let any: Box<dyn Any> = self;
        any.downcast().unwrap_or_else(|_| unreachable!("both ends of a channel are of one type"))
    }
}

/// An element of an in-process channel.
pub enum StreamElement {
    /// Records, in order.
    Batch(Box<dyn AnyBatch>),
    /// A control signal between batches.
    Control(ControlElement),
}
