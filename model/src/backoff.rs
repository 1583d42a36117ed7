//! The delays between retries.

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    delay: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, delay: initial }
    }

    #[must_use]
    pub fn delay(self) -> Duration {
        self.delay
    }

    pub fn double(&mut self) {
        self.delay = self.delay.saturating_mul(2).min(self.max);
    }

    pub fn reset(&mut self) {
        self.delay = self.initial;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_its_limit_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(10));
        for seconds in [3, 6, 10, 10] {
            assert_eq!(backoff.delay().as_secs(), seconds);
            backoff.double();
        }
        backoff.reset();
        assert_eq!(backoff.delay().as_secs(), 3);
    }
}
