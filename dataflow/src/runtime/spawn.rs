//! Starts the data flow's threads, each with a name and a kind.

use std::io;
use std::thread::JoinHandle;

/// A thread's purpose, which determines the effect of its failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskKind {
    /// A sub-task, which catches panics and reports its terminal state.
    Subtask,
    /// A data connection's reader or writer. Its exit fails the connection's channels.
    Connection,
    /// A control thread that this process needs in order to work.
    Control,
}

/// Starts a thread.
///
/// # Errors
/// The operating system cannot create a thread.
pub fn spawn<F>(kind: TaskKind, name: &str, body: F) -> io::Result<JoinHandle<()>>
where
    F: FnOnce() + Send + 'static,
{
    tracing::trace!(?kind, name, "start thread");
    // An operator name may contain NUL, which thread names must not.
    let name = name.replace('\0', " ");
    std::thread::Builder::new().name(name).spawn(body)
}
