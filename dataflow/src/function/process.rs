//! Process functions, for logic that needs more than a closure.

use tidemill_model::key::Key;

use super::{Collector, KeyedContext, ProcessContext, Timer};
use crate::function::StateRegistry;
use crate::id::Subtask;
use crate::record::Data;
use crate::user_error::UserError;

/// Processes records with access to time and side outputs. Each record may produce any number of records.
pub trait ProcessFunction<T>: Clone + Send + Sync + 'static {
    /// The output record type.
    type Out: Data;

    /// Called once in each sub-task, before the first record.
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

    /// Encodes the function's state in this sub-task for a checkpoint. `None` means there is no state to restore.
    ///
    /// # Errors
    /// The state cannot be encoded; the job fails.
    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        Ok(None)
    }

    /// Restores state from [`snapshot`](Self::snapshot), after [`open`](Self::open). Normally receives this sub-task's
    /// snapshot. When a savepoint is restored with a different parallelism, receives the snapshots of all sub-tasks.
    ///
    /// # Errors
    /// A snapshot cannot be decoded; the job fails.
    fn restore(&mut self, _snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        Ok(())
    }

    /// Called once in each sub-task, after the last record.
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

    /// Called once in each sub-task, before the first record. Register keyed state here. When a job starts from a
    /// savepoint, the client also calls this method to check the state types.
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
}
