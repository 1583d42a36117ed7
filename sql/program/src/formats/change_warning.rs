//! Warns of values that a format cannot tell apart, as in Flink.

use std::io::Write;
use std::sync::Once;

/// A warning that a process gives once.
pub(crate) struct ChangeWarning(Once, &'static str);

impl ChangeWarning {
    pub(crate) const fn new(text: &'static str) -> Self {
        Self(Once::new(), text)
    }

    pub(crate) fn give(&self) {
        // A closed log must not fail the job.
        self.0.call_once(|| drop(writeln!(std::io::stderr(), "warning: {}", self.1)));
    }
}
