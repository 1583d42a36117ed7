//! The adapter from a type-erased gate to its typed operator chain.

use std::marker::PhantomData;

use crate::push::{Push, Stopped};
use crate::record::{Control, Data, Error, decode_batch};
use crate::support::any_batch::AnyBatch;

/// A consumer of a gate's elements, independent of the record type.
pub(crate) trait ElementConsumer {
    /// Processes a batch.
    fn batch(&mut self, batch: &mut dyn AnyBatch) -> Result<(), Stopped>;

    /// Decodes a batch from its wire form.
    fn decode(&self, bytes: &[u8]) -> Result<Box<dyn AnyBatch>, Error>;

    fn control(&mut self, control: Control) -> Result<(), Stopped>;

    /// Flushes the chain when no input is available.
    fn flush(&mut self) -> Result<(), Stopped>;
}

/// A chain that takes records of type `T`.
pub(crate) struct ChainIntake<T, N> {
    next: N,
    records: PhantomData<fn(T)>,
}

impl<T, N> ChainIntake<T, N> {
    pub(crate) fn new(next: N) -> Self {
        Self { next, records: PhantomData }
    }
}

impl<T: Data, N: Push<T>> ElementConsumer for ChainIntake<T, N> {
    fn batch(&mut self, batch: &mut dyn AnyBatch) -> Result<(), Stopped> {
        self.next.push_batch(batch.typed())
    }

    fn decode(&self, bytes: &[u8]) -> Result<Box<dyn AnyBatch>, Error> {
        Ok(Box::new(decode_batch::<T>(bytes)?))
    }

    fn control(&mut self, control: Control) -> Result<(), Stopped> {
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), Stopped> {
        self.next.flush()
    }
}
