//! Tracks whether a task manager started this process as an executor.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_EXECUTOR: AtomicBool = AtomicBool::new(false);

pub(crate) fn is_executor() -> bool {
    IS_EXECUTOR.load(Ordering::SeqCst)
}

/// Takes the executor's role. Only the first call returns `true`.
pub(crate) fn become_executor() -> bool {
    !IS_EXECUTOR.swap(true, Ordering::SeqCst)
}
