//! The only place that reads this process's clock.

use std::sync::LazyLock;

use tidemill_model::time::Instant;

static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(monotonic);

#[expect(clippy::disallowed_methods, reason = "this is the clock module")]
fn monotonic() -> std::time::Instant {
    std::time::Instant::now()
}

/// Returns the time since the first call in this process.
pub(crate) fn now() -> Instant {
    let origin = *ORIGIN;
    Instant::from_origin(monotonic().saturating_duration_since(origin))
}

/// Returns the time `wait` from now on Tokio's clock.
pub(crate) fn deadline(wait: std::time::Duration) -> tokio::time::Instant {
    tokio::time::Instant::now() + wait
}
