//! The adapter from a type-erased gate to its typed operator chain.

use std::marker::PhantomData;

use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, Data, Error, decode_batch};
use crate::support::any_batch::AnyBatch;

/// A consumer of a gate's elements, independent of the record type.
pub(crate) trait ElementConsumer {
    /// Processes a batch.
    fn batch(&mut self, batch: &mut dyn AnyBatch) -> Result<(), TaskStopped>;

    /// Decodes a batch from its wire form.
    fn decode(&self, bytes: &[u8]) -> Result<Box<dyn AnyBatch>, Error>;

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped>;

    /// Flushes the chain when no input is available.
    fn flush(&mut self) -> Result<(), TaskStopped>;
}

pub(crate) struct ChainElementConsumer<T, N> {
    next: N,
    records: PhantomData<fn(T)>,
}

impl<T, N> ChainElementConsumer<T, N> {
    pub(crate) fn new(next: N) -> Self {
        Self { next, records: PhantomData }
    }
}

impl<T: Data, N: Push<T>> ElementConsumer for ChainElementConsumer<T, N> {
    fn batch(&mut self, batch: &mut dyn AnyBatch) -> Result<(), TaskStopped> {
        self.next.push_batch(batch.typed())
    }

    fn decode(&self, bytes: &[u8]) -> Result<Box<dyn AnyBatch>, Error> {
        Ok(Box::new(decode_batch::<T>(bytes)?))
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}
