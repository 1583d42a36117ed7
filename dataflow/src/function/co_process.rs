//! Functions over two connected streams, which are transported as one stream of `Either` records.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill_model::key::Key;

use super::{Collector, KeyedContext, KeyedProcessFunction, ProcessContext, ProcessFunction, Timer};
use crate::function::{StateRegistry, SubtaskStates};
use crate::id::Subtask;
use crate::key_selector::KeySelector;
use crate::record::Data;
use crate::user_error::UserError;

/// A record of one of two streams.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Either<L, R> {
    /// A record of the first stream.
    Left(L),
    /// A record of the second stream.
    Right(R),
}

/// Processes two streams. Each record may produce any number of records.
pub trait CoProcessFunction<L, R>: Clone + Send + Sync + 'static {
    /// The output record type.
    type Out: Data;

    /// Whether the function's snapshots fit any parallelism, like [`ProcessFunction::SHARES_SNAPSHOTS`].
    const SHARES_SNAPSHOTS: bool = false;

    /// Registers the function's lists, which checkpoints hold. Called before [`open`](Self::open). When a job starts
    /// from a savepoint, the client also calls this method to check the lists' types.
    ///
    /// # Errors
    /// An error fails the job.
    fn open_state(&mut self, _states: &mut SubtaskStates<'_>) -> Result<(), UserError> {
        Ok(())
    }

    /// Called once in each subtask, before the first record.
    ///
    /// # Errors
    /// An error fails the job.
    fn open(&mut self, _subtask: Subtask) -> Result<(), UserError> {
        Ok(())
    }

    /// Processes a record of the first stream.
    ///
    /// # Errors
    /// An error fails the job.
    fn process_left(
        &mut self,
        record: L,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Processes a record of the second stream.
    ///
    /// # Errors
    /// An error fails the job.
    fn process_right(
        &mut self,
        record: R,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Encodes the function's state in this subtask for a checkpoint. `None` means there is no state to restore.
    ///
    /// # Errors
    /// The state cannot be encoded; the job fails.
    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        Ok(None)
    }

    /// Restores state from [`snapshot`](Self::snapshot), like [`ProcessFunction::restore`].
    ///
    /// # Errors
    /// A snapshot cannot be decoded; the job fails.
    fn restore(&mut self, _snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        Ok(())
    }

    /// Called once in each subtask, after both streams have ended.
    ///
    /// # Errors
    /// An error fails the job.
    fn finish(&mut self, _context: &mut ProcessContext<'_>, _out: &mut Collector<Self::Out>) -> Result<(), UserError> {
        Ok(())
    }
}

/// Processes two keyed streams with shared state and timers. Each record may produce any number of records.
pub trait KeyedCoProcessFunction<K: Key, L, R>: Clone + Send + Sync + 'static {
    /// The output record type.
    type Out: Data;

    /// Called once in each subtask, before the first record. Register keyed state here.
    ///
    /// # Errors
    /// An error fails the job.
    fn open(&mut self, _states: &mut StateRegistry<'_, K>) -> Result<(), UserError> {
        Ok(())
    }

    /// Returns by how much the watermark behind the operator lags. A timer can then emit a record of that age in time.
    fn watermark_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Processes a record of the first stream for the current key.
    ///
    /// # Errors
    /// An error fails the job.
    fn process_left(
        &mut self,
        record: L,
        context: &mut KeyedContext<'_, K>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Processes a record of the second stream for the current key.
    ///
    /// # Errors
    /// An error fails the job.
    fn process_right(
        &mut self,
        record: R,
        context: &mut KeyedContext<'_, K>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Handles a timer for the current key.
    ///
    /// # Errors
    /// An error fails the job.
    fn on_timer(
        &mut self,
        _timer: Timer,
        _context: &mut KeyedContext<'_, K>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        Ok(())
    }

    /// Called once in each subtask, after the last record and timer. To visit each key at the end of input, set an
    /// event timer at `i64::MAX`.
    ///
    /// # Errors
    /// An error fails the job.
    fn finish(&mut self, _context: &mut ProcessContext<'_>, _out: &mut Collector<Self::Out>) -> Result<(), UserError> {
        Ok(())
    }
}

/// Adapts a two-stream function to a single stream of `Either` records.
#[derive(Clone)]
pub struct CoProcess<F>(pub F);

impl<L, R, F: CoProcessFunction<L, R>> ProcessFunction<Either<L, R>> for CoProcess<F> {
    type Out = F::Out;
    const SHARES_SNAPSHOTS: bool = F::SHARES_SNAPSHOTS;

    fn open_state(&mut self, states: &mut SubtaskStates<'_>) -> Result<(), UserError> {
        self.0.open_state(states)
    }

    fn open(&mut self, subtask: Subtask) -> Result<(), UserError> {
        self.0.open(subtask)
    }

    #[inline]
    fn process(
        &mut self,
        record: Either<L, R>,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<F::Out>,
    ) -> Result<(), UserError> {
        match record {
            Either::Left(record) => self.0.process_left(record, context, out),
            Either::Right(record) => self.0.process_right(record, context, out),
        }
    }

    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        self.0.restore(snapshots)
    }

    fn finish(&mut self, context: &mut ProcessContext<'_>, out: &mut Collector<F::Out>) -> Result<(), UserError> {
        self.0.finish(context, out)
    }
}

impl<K: Key, L, R, F: KeyedCoProcessFunction<K, L, R>> KeyedProcessFunction<K, Either<L, R>> for CoProcess<F> {
    type Out = F::Out;

    fn open(&mut self, states: &mut StateRegistry<'_, K>) -> Result<(), UserError> {
        self.0.open(states)
    }

    fn watermark_delay(&self) -> Duration {
        self.0.watermark_delay()
    }

    #[inline]
    fn process(
        &mut self,
        record: Either<L, R>,
        context: &mut KeyedContext<'_, K>,
        out: &mut Collector<F::Out>,
    ) -> Result<(), UserError> {
        match record {
            Either::Left(record) => self.0.process_left(record, context, out),
            Either::Right(record) => self.0.process_right(record, context, out),
        }
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, K>,
        out: &mut Collector<F::Out>,
    ) -> Result<(), UserError> {
        self.0.on_timer(timer, context, out)
    }

    fn finish(&mut self, context: &mut ProcessContext<'_>, out: &mut Collector<F::Out>) -> Result<(), UserError> {
        self.0.finish(context, out)
    }
}

/// Selects the key of a record from either stream.
#[derive(Clone)]
pub struct EitherKey<S, U> {
    left: S,
    right: U,
}

impl<S, U> EitherKey<S, U> {
    /// Combines the key selectors of both streams.
    pub fn new(left: S, right: U) -> Self {
        Self { left, right }
    }
}

impl<L, R, S, U> KeySelector<Either<L, R>> for EitherKey<S, U>
where
    L: 'static,
    R: 'static,
    S: KeySelector<L>,
    U: KeySelector<R, Key = S::Key>,
{
    type Key = S::Key;
    type Found<'a> = S::Key;

    #[inline(always)]
    fn select(&mut self, record: &Either<L, R>) -> S::Key {
        match record {
            Either::Left(record) => S::into_key(self.left.select(record)),
            Either::Right(record) => U::into_key(self.right.select(record)),
        }
    }

    #[inline(always)]
    fn into_key(found: S::Key) -> S::Key {
        found
    }

    fn show(&self, key: &S::Key) -> String {
        self.left.show(key)
    }
}
