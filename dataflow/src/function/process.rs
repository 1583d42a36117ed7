//! Process functions, for logic that needs more than a closure.

use std::time::Duration;

use tidemill_model::key::Key;

use super::{Collector, KeyedContext, ProcessContext, Timer};
use crate::function::{StateRegistry, SubtaskStates};
use crate::id::Subtask;
use crate::record::Data;
use crate::user_error::UserError;

/// Processes records with access to time and side outputs. Each record may produce any number of records.
pub trait ProcessFunction<T>: Clone + Send + Sync + 'static {
    /// The output record type.
    type Out: Data;

    /// Whether [`restore`](Self::restore) is right when it gets the snapshots of all earlier subtasks: they are equal,
    /// or each subtask takes only its share. Otherwise a function with a snapshot cannot change its parallelism.
    const SHARES_SNAPSHOTS: bool = false;

    /// Tells whether these snapshots can be restored at another parallelism.
    #[doc(hidden)]
    fn can_rescale(_snapshots: &[Vec<u8>]) -> bool {
        Self::SHARES_SNAPSHOTS
    }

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

    /// Processes a record.
    ///
    /// # Errors
    /// An error fails the job.
    fn process(
        &mut self,
        record: T,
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

    /// Restores state from [`snapshot`](Self::snapshot), after [`open`](Self::open). Normally receives this subtask's
    /// snapshot. Another parallelism is refused unless [`SHARES_SNAPSHOTS`](Self::SHARES_SNAPSHOTS) is set, and then it
    /// receives the snapshots of all subtasks. Put buffers and sums into the lists of [`open_state`](Self::open_state).
    ///
    /// # Errors
    /// A snapshot cannot be decoded; the job fails.
    fn restore(&mut self, _snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        Ok(())
    }

    /// Called once in each subtask, after the last record.
    ///
    /// # Errors
    /// An error fails the job.
    fn finish(&mut self, _context: &mut ProcessContext<'_>, _out: &mut Collector<Self::Out>) -> Result<(), UserError> {
        Ok(())
    }
}

/// Processes records with per-key state and timers. Each record may produce any number of records.
pub trait KeyedProcessFunction<K: Key, T>: Clone + Send + Sync + 'static {
    /// The output record type.
    type Out: Data;

    /// Called once in each subtask, before the first record. Register keyed state here. When a job starts from a
    /// savepoint, the client also calls this method to check the state types.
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

    /// Processes a record for the current key.
    ///
    /// # Errors
    /// An error fails the job.
    fn process(
        &mut self,
        record: T,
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
