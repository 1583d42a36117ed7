//! An operator's name in a running subtask, with a mark that tells whether its code runs.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Clones share the mark.
#[derive(Clone)]
pub(crate) struct OperatorName(Arc<NameWithRunningFlag>);

struct NameWithRunningFlag {
    is_running: AtomicBool,
    name: Box<str>,
}

impl OperatorName {
    pub(crate) fn new(name: &str) -> Self {
        Self(Arc::new(NameWithRunningFlag { is_running: AtomicBool::new(false), name: name.into() }))
    }

    /// Sets the mark during `code`. This costs two stores; another thread samples the mark.
    #[inline(always)]
    pub(crate) fn running<R>(&self, code: impl FnOnce() -> R) -> R {
        let mark = &self.0.is_running;
        mark.store(true, Ordering::Relaxed);
        let result = code();
        mark.store(false, Ordering::Relaxed);
        result
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.is_running.load(Ordering::Relaxed)
    }
}

impl Deref for OperatorName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0.name
    }
}

impl AsRef<str> for OperatorName {
    fn as_ref(&self) -> &str {
        self
    }
}

impl fmt::Display for OperatorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.name.fmt(f)
    }
}

impl fmt::Debug for OperatorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.name.fmt(f)
    }
}
