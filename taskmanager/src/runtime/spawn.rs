//! The only place that starts asynchronous tasks, each with a kind and a name.

use std::fmt::Display;
use std::future::Future;

use tokio::task::JoinHandle;
use tracing::{Instrument, info_span};

/// Purpose and lifetime of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskKind {
    /// Runs until the task manager shuts down.
    Service,
    /// Serves one executor and ends with it.
    Executor,
    /// Serves one data connection until it is passed to an executor or refused.
    Connection,
    /// Transfers blobs or removes files. Safe to abort: partial results are never used.
    Transfer,
}

/// Spawns `future` in a tracing span with its kind and name.
#[expect(clippy::disallowed_methods, reason = "this is the function that the others must use")]
pub(crate) fn spawn<F>(kind: TaskKind, name: impl Display, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(future.instrument(info_span!("task", ?kind, %name)))
}
