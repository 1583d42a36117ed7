//! The only place that starts asynchronous tasks, each with a kind and a name, and notices their failure.

use std::fmt::Display;
use std::future::Future;
use std::pin::Pin;
use std::sync::LazyLock;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{Instrument, info_span};

/// The first reason why this process cannot go on; `None` while it can.
static FAILURE: LazyLock<watch::Sender<Option<String>>> = LazyLock::new(watch::Sender::default);

/// Purpose and lifetime of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskKind {
    /// Runs until the task manager shuts down. Any earlier end is a failure.
    Service,
    /// Serves one executor and ends with it.
    Executor,
    /// Serves one data connection. After a panic, the peer dials again.
    Connection,
    /// Transfers blobs or removes files. Safe to abort: partial results are never used.
    Transfer,
}

/// Ends the task manager if its holder panics. The agent would otherwise wait for that holder forever.
pub(crate) struct PanicGuard(pub(crate) String);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fail(format!("the task manager's task {:?} panicked; see the log, and restart the task manager", self.0));
        }
    }
}

/// Makes the task manager stop its executors, and exit with `reason`.
pub(crate) fn fail(reason: String) {
    FAILURE.send_modify(|failure| *failure = failure.take().or(Some(reason)));
}

/// Waits for the first call of [`fail`].
pub(crate) async fn failure() -> String {
    let mut failure = FAILURE.subscribe();
    let reason = failure.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    reason.expect("a static sender is never dropped")
}

/// Spawns `future` in a tracing span with its kind and name.
pub(crate) fn spawn<F>(kind: TaskKind, name: impl Display, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_boxed(kind, name.to_string(), Box::pin(future))
}

/// Takes a boxed future, because tokio compiles a task's code for each type.
#[expect(clippy::disallowed_methods, reason = "this is the function that the others must use")]
fn spawn_boxed<T: Send + 'static>(
    kind: TaskKind,
    name: String,
    future: Pin<Box<dyn Future<Output = T> + Send>>,
) -> JoinHandle<T> {
    let span = info_span!("task", ?kind, %name);
    let watched = async move {
        let _vital = (kind != TaskKind::Connection).then(|| PanicGuard(name.clone()));
        let output = future.await;
        if kind == TaskKind::Service {
            fail(format!("the task manager's service {name:?} stopped; see the log, and restart the task manager"));
        }
        output
    };
    tokio::spawn(watched.instrument(span))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panics_are_fatal_except_in_connection_tasks() {
        assert!(spawn(TaskKind::Connection, "peer", async { panic!("a defect") }).await.is_err());
        let aborted = spawn(TaskKind::Service, "session", std::future::pending::<()>());
        aborted.abort();
        assert!(aborted.await.is_err());
        assert!(spawn(TaskKind::Transfer, "fetch", async { panic!("a defect") }).await.is_err());
        assert!(failure().await.starts_with("the task manager's task \"fetch\" panicked"));
    }
}
