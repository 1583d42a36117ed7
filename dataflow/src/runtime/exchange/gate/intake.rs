//! What a gate leads its elements into: here the type of the records is known again.

use std::marker::PhantomData;

use crate::push::{Push, Stopped};
use crate::record::{Control, Data, Error, decode_batch};
use crate::runtime::any_batch::AnyBatch;

/// Takes the elements of a gate, whatever its records are.
pub(crate) trait Intake {
    /// Takes a batch of the gate's records and leaves it empty, for reuse.
    fn batch(&mut self, batch: &mut dyn AnyBatch) -> Result<(), Stopped>;

    /// A batch out of its wire form.
    fn decode(&self, bytes: &[u8]) -> Result<Box<dyn AnyBatch>, Error>;

    /// Takes control.
    fn control(&mut self, control: Control) -> Result<(), Stopped>;

    /// The task has run out of input for the moment.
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

impl<T: Data, N: Push<T>> Intake for ChainIntake<T, N> {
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
