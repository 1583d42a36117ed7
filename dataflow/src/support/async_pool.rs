//! The threads that run users' asynchronous calls, for all tasks of an executor.

use std::future::Future;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

/// Few threads suffice because calls mostly wait.
const WORKER_THREADS: usize = 2;

/// A Tokio runtime that starts on the first call.
#[derive(Debug, Default)]
pub(crate) struct AsyncPool {
    runtime: OnceLock<Result<Runtime, String>>,
}

impl AsyncPool {
    /// Spawns a future outside the task threads. Aborting it or dropping the pool cancels the future.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Result<AbortHandle, String> {
        let start = || {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(WORKER_THREADS).thread_name("async calls").enable_all();
            builder.build().map_err(|error| format!("cannot start threads for asynchronous calls: {error}"))
        };
        match self.runtime.get_or_init(start) {
            Ok(runtime) => Ok(runtime.spawn(future).abort_handle()),
            Err(message) => Err(message.clone()),
        }
    }
}

impl Drop for AsyncPool {
    /// Shuts down without waiting: an executor may be dropped on another runtime's thread, which must not block.
    fn drop(&mut self) {
        if let Some(Ok(runtime)) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
