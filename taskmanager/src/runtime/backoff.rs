//! Exponential backoff with jitter.

use std::time::Duration;

/// A delay that doubles from `initial` to `max`. Each pause lasts a random 50 to 100% of the delay, so that task
/// managers do not retry in lockstep.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub(crate) fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, next: initial }
    }

    pub(crate) fn reset(&mut self) {
        self.next = self.initial;
    }

    /// Sleeps and increases the next delay.
    pub(crate) async fn pause(&mut self) {
        let pause = self.next.mul_f64(0.5 + fastrand::f64() / 2.0);
        self.next = (self.next * 2).min(self.max);
        tokio::time::sleep(pause).await;
    }
}
