//! Waits for conditions, with one time limit.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The time limit of any wait. It allows for an overloaded machine.
pub const WAIT_LIMIT: Duration = Duration::from_secs(240);

const PAUSE: Duration = Duration::from_millis(20);

/// Blocks until the condition holds. A slow check is repeated less often, so that it starves no server.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    let mut checked = started;
    while !holds() {
        assert!(started.elapsed() < WAIT_LIMIT, "waited in vain until {what}");
        std::thread::sleep((2 * checked.elapsed()).clamp(5 * PAUSE, Duration::from_secs(1)));
        checked = Instant::now();
    }
}

/// Repeats `check` until it returns a value.
pub async fn poll<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    let polling = async {
        loop {
            match check().await {
                Some(value) => return value,
                None => tokio::time::sleep(PAUSE).await,
            }
        }
    };
    tokio::time::timeout(WAIT_LIMIT, polling).await.with_context(|| format!("waited in vain until {what}"))
}

/// Like [`poll`], but panics at the time limit.
pub async fn eventually<T>(what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
    poll(what, check).await.unwrap()
}

/// Waits a fixed time: the length of a fault, or the gap between faults or requests. Never use it to await a result.
pub async fn pace(duration: Duration) {
    tokio::time::sleep(duration).await;
}
