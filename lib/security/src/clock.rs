//! The wall clock that certificates and tokens expire by.

use std::time::{Duration, SystemTime};

/// Returns the time since the Unix epoch.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the crate's clock")]
pub fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}
