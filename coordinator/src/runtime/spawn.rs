//! The only place that spawns tasks. It boxes their work, because tokio compiles a task's code for each type.

use std::future::Future;
use std::sync::LazyLock;

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tracing::Instrument;

/// Spawns a task in a named tracing span. Aborting the handle cancels the task.
pub fn spawn<F>(name: &'static str, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_boxed(name, Box::pin(future))
}

#[expect(clippy::disallowed_methods, reason = "this is the one place")]
fn spawn_boxed<T: Send + 'static>(name: &'static str, future: BoxFuture<'static, T>) -> JoinHandle<T> {
    tokio::spawn(future.instrument(tracing::info_span!("task", name)))
}

/// Runs long work on a thread of its own, so that it delays neither Raft nor the leader's actors. Passes a panic on.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    joined(tokio::task::spawn_blocking(work)).await
}

/// Calls `start` so that the tasks which it spawns run on `runtime`.
pub fn within<T>(runtime: &Handle, start: impl FnOnce() -> T) -> T {
    let _entered = runtime.enter();
    start()
}

/// Runs a future on `runtime`, which also gets the tasks and sockets that the future creates. Passes a panic on.
pub async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    name: &'static str,
    future: impl Future<Output = T> + Send + 'static,
) -> T {
    joined(within(runtime, || spawn(name, future))).await
}

async fn joined<T>(task: JoinHandle<T>) -> T {
    match task.await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime shuts down, and will drop this future.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Like [`compute`], for long work that also waits for the leader's actors. All such work shares one thread, so any
/// number of readers take at most one core. The work must not block, and ends when the caller drops it.
pub async fn compute_async<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    static RUNTIME: LazyLock<Option<Handle>> = LazyLock::new(|| {
        let runtime = Builder::new_current_thread().enable_all().build().ok()?;
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new().name("pages".to_owned());
        thread.spawn(move || runtime.block_on(std::future::pending::<()>())).ok()?;
        Some(handle)
    });
    // If the system has refused the thread, a late answer is better than none.
    let Some(runtime) = &*RUNTIME else { return work.await };
    let mut tasks = JoinSet::new();
    tasks.spawn_on(work.in_current_span(), runtime);
    match tasks.join_next().await.expect("the set has a task") {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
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
