//! A chain end with two alternatives.

use crate::push::{Push, TaskStopped};
use crate::record::{Batch, ControlElement, Timestamp};

/// One of two chain ends, chosen when a subtask opens. With one type for both, the preceding chain is compiled only
/// once.
pub(crate) enum EitherChainEnd<A, B> {
    Usual(A),
    Other(B),
}

impl<T, A: Push<T>, B: Push<T>> Push<T> for EitherChainEnd<A, B> {
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        match self {
            Self::Usual(end) => end.push(record, time),
            Self::Other(end) => end.push(record, time),
        }
    }

    #[inline]
    fn push_batch(&mut self, batch: &mut Batch<T>) -> Result<(), TaskStopped>
    where
        T: Clone,
    {
        match self {
            Self::Usual(end) => end.push_batch(batch),
            Self::Other(end) => end.push_batch(batch),
        }
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        match self {
            Self::Usual(end) => end.control(control),
            Self::Other(end) => end.control(control),
        }
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        match self {
            Self::Usual(end) => end.flush(),
            Self::Other(end) => end.flush(),
        }
    }
}
