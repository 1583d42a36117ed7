//! Functions over a main stream and a broadcast stream, from which each subtask builds its broadcast state.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tidemill_model::key::Key;

use super::{Collector, Either, KeyedContext, ProcessContext, ProcessFunction, Timer};
use crate::codec::AnyType;
use crate::engine::snapshot::ValueEncoding;
use crate::function::{StateRegistry, SubtaskStates};
use crate::id::Subtask;
use crate::key_selector::KeySelector;
use crate::record::Data;
use crate::state::EncodedOperatorState;
use crate::user_error::UserError;

/// Processes a stream using state that a broadcast stream updates. Each record may produce any number of records.
///
/// # To ensure correctness
///
/// Every subtask receives all broadcast records, but possibly in a different order. The state must depend only on
/// those records, and not on their order.
pub trait BroadcastProcessFunction<T, R>: Clone + Send + Sync + 'static {
    /// The broadcast state.
    type State: Data + Sync + Default;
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

    /// Processes a record of the main stream.
    ///
    /// # Errors
    /// An error fails the job.
    fn process(
        &mut self,
        record: T,
        state: &Self::State,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Processes a broadcast record.
    ///
    /// # Errors
    /// An error fails the job.
    fn process_broadcast(
        &mut self,
        record: R,
        state: &mut Self::State,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Encodes the function's own state for a checkpoint, excluding the broadcast state. `None` means there is no state
    /// to restore.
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
    fn finish(
        &mut self,
        _state: &Self::State,
        _context: &mut ProcessContext<'_>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        Ok(())
    }
}

/// Processes a keyed stream using keyed state, timers and broadcast state. Each record may produce any number of
/// records.
///
/// # To ensure correctness
///
/// The broadcast state must not depend on record order; see [`BroadcastProcessFunction`].
pub trait KeyedBroadcastProcessFunction<K: Key, T, R>: Clone + Send + Sync + 'static {
    /// The broadcast state.
    type State: Data + Sync + Default;
    /// The output record type.
    type Out: Data;

    /// Called once in each subtask, before the first record. Register keyed state here.
    ///
    /// # Errors
    /// An error fails the job.
    fn open(&mut self, _states: &mut StateRegistry<'_, K>) -> Result<(), UserError> {
        Ok(())
    }

    /// Processes a record for the current key.
    ///
    /// # Errors
    /// An error fails the job.
    fn process(
        &mut self,
        record: T,
        state: &Self::State,
        context: &mut KeyedContext<'_, K>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Processes a broadcast record.
    ///
    /// # Errors
    /// An error fails the job.
    fn process_broadcast(
        &mut self,
        record: R,
        state: &mut Self::State,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Handles a timer for the current key.
    ///
    /// # Errors
    /// An error fails the job.
    fn on_timer(
        &mut self,
        _timer: Timer,
        _state: &Self::State,
        _context: &mut KeyedContext<'_, K>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        Ok(())
    }
}

/// Adapts a function and its broadcast state to a single stream of `Either` records.
#[derive(Clone)]
pub struct BroadcastProcess<F, B> {
    function: F,
    state: B,
}

impl<F, B: Default> BroadcastProcess<F, B> {
    /// Wraps `function` with the default broadcast state.
    pub fn new(function: F) -> Self {
        Self { function, state: B::default() }
    }
}

impl<T, R, F: BroadcastProcessFunction<T, R>> ProcessFunction<Either<T, R>> for BroadcastProcess<F, F::State> {
    type Out = F::Out;

    /// All subtasks have the same broadcast state, so only the function's own snapshots matter.
    fn can_rescale(snapshots: &[Vec<u8>]) -> bool {
        let is_own =
            |snapshot: &Vec<u8>| ValueEncoding::Described.decode::<BroadcastAndFunctionState>(snapshot).is_ok();
        F::SHARES_SNAPSHOTS || !snapshots.iter().any(is_own)
    }

    fn open_state(&mut self, states: &mut SubtaskStates<'_>) -> Result<(), UserError> {
        states.warn_of_loss(AnyType::of::<F::State>());
        self.function.open_state(states)
    }

    fn open(&mut self, subtask: Subtask) -> Result<(), UserError> {
        self.function.open(subtask)
    }

    #[inline]
    fn process(
        &mut self,
        record: Either<T, R>,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<F::Out>,
    ) -> Result<(), UserError> {
        match record {
            Either::Left(record) => self.function.process(record, &self.state, context, out),
            Either::Right(record) => self.function.process_broadcast(record, &mut self.state, context, out),
        }
    }

    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        // Use the self-describing form, because this snapshot may be part of a savepoint.
        let (_, broadcast_state) = ValueEncoding::Described.encode(&self.state)?;
        Ok(Some(match self.function.snapshot()? {
            None => broadcast_state.to_vec(),
            Some(own) => {
                let kept = BroadcastAndFunctionState { broadcast_state, function_snapshot: own.into() };
                ValueEncoding::Described.encode(&kept)?.1.to_vec()
            }
        }))
    }

    fn restore(&mut self, snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        let mut own = Vec::new();
        for snapshot in snapshots {
            let state = match ValueEncoding::Described.decode::<BroadcastAndFunctionState>(&snapshot) {
                Ok(BroadcastAndFunctionState { broadcast_state, function_snapshot }) => {
                    own.push(function_snapshot.to_vec());
                    broadcast_state
                }
                Err(_) => snapshot.into(),
            };
            // All subtasks had the same broadcast state.
            self.state = EncodedOperatorState { form: ValueEncoding::Described, bytes: state }.decode_checked()?;
        }
        if own.is_empty() { Ok(()) } else { self.function.restore(own) }
    }

    fn finish(&mut self, context: &mut ProcessContext<'_>, out: &mut Collector<F::Out>) -> Result<(), UserError> {
        self.function.finish(&self.state, context, out)
    }
}

/// The snapshot of a function with its own state. Other functions store only the broadcast state; the field names
/// distinguish the two.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BroadcastAndFunctionState {
    broadcast_state: Bytes,
    function_snapshot: Bytes,
}

/// Selects the key of a main stream record. Used by the keyed exchange, which carries no broadcast records.
#[derive(Clone)]
pub struct NonBroadcastKeySelector<S>(pub S);

impl<T: 'static, R: 'static, S: KeySelector<T>> KeySelector<Either<T, R>> for NonBroadcastKeySelector<S> {
    type Key = S::Key;
    type Found<'a> = S::Found<'a>;

    #[inline(always)]
    fn select<'a>(&mut self, record: &'a Either<T, R>) -> S::Found<'a> {
        match record {
            Either::Left(record) => self.0.select(record),
            Either::Right(_) => unreachable!("broadcast records do not go by key"),
        }
    }

    #[inline(always)]
    fn into_key(found: S::Found<'_>) -> S::Key {
        S::into_key(found)
    }
}
