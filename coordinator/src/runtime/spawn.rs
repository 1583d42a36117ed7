//! The only place that spawns tasks.

use std::future::Future;
use std::sync::LazyLock;

use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};
use tracing::Instrument;

/// Spawns a task in a named tracing span. Aborting the handle cancels the task.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub fn spawn<F>(name: &'static str, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(future.instrument(tracing::info_span!("task", name)))
}

/// Runs long work on a thread of its own, so that it delays neither Raft nor the leader's actors. Passes a panic on.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime shuts down, and will drop this future.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// The first vital task that has panicked; `None` if none has.
static PANICKED: LazyLock<watch::Sender<Option<&'static str>>> = LazyLock::new(watch::Sender::default);

/// Reports a panic of its holder to [`vital_task_panicked`].
pub struct PanicReporter(pub &'static str);

impl Drop for PanicReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            PANICKED.send_modify(|first| *first = first.or(Some(self.0)));
        }
    }
}

/// Spawns a task without which the coordinator would only seem to work.
pub fn spawn_vital(name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
    spawn(name, async move {
        let _vital = PanicReporter(name);
        future.await;
    });
}

/// Waits for a panic of a vital task in this process, and returns the task's name.
pub async fn vital_task_panicked() -> &'static str {
    let mut panicked = PANICKED.subscribe();
    let name = panicked.wait_for(Option::is_some).await.ok().and_then(|name| *name);
    name.expect("a static sender is never dropped")
}

/// A task that is aborted on drop.
#[derive(Debug)]
pub struct AbortOnDropTask(JoinHandle<()>);

impl AbortOnDropTask {
    pub fn spawn(name: &'static str, future: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(spawn(name, future))
    }
}

impl Drop for AbortOnDropTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}
