//! Emission schedule of a rate-limited source.

use std::time::Duration;

const MILLIS_PER_SECOND: u128 = 1000;

/// One subtask's share of a source's total rate.
///
/// Records become due at whole milliseconds. Waking for each record of a fast source would occupy a core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRateLimit {
    per_second: u64,
    parallelism: u32,
}

impl SourceRateLimit {
    /// Divides `per_second` records among `parallelism` subtasks. A rate of 0 counts as 1.
    #[must_use]
    pub fn new(per_second: u64, parallelism: u32) -> Self {
        Self { per_second: per_second.max(1), parallelism: parallelism.max(1) }
    }

    /// Returns the total records due after `elapsed`. The first is due immediately.
    #[must_use]
    pub fn due(self, elapsed: Duration) -> u64 {
        let due =
            elapsed.as_millis() * u128::from(self.per_second) / (MILLIS_PER_SECOND * u128::from(self.parallelism)) + 1;
        u64::try_from(due).unwrap_or(u64::MAX)
    }

    /// Returns when the zero-based record `number` is due, relative to the start.
    #[must_use]
    pub fn due_at(self, number: u64) -> Duration {
        let millis = (u128::from(number) * u128::from(self.parallelism) * MILLIS_PER_SECOND)
            .div_ceil(u128::from(self.per_second));
        Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_admits_a_record_exactly_at_its_due_time() {
        for (per_second, parallelism) in [(1, 1), (3, 2), (1_000_000, 7), (7, 1000)] {
            let pace = SourceRateLimit::new(per_second, parallelism);
            for number in [0u64, 1, 2, 10, 12_345] {
                let at = pace.due_at(number);
                assert!(pace.due(at) > number, "{per_second}/{parallelism}: {number}");
                if let Some(before) = at.checked_sub(Duration::from_nanos(1)) {
                    assert!(pace.due(before) <= number, "{per_second}/{parallelism}: {number}");
                }
            }
        }
    }

    #[test]
    fn a_fast_source_wakes_once_per_millisecond_and_keeps_its_rate() {
        let pace = SourceRateLimit::new(100_000, 2);
        let mut emitted = pace.due(Duration::ZERO);
        for _ in 0..1000 {
            emitted = pace.due(pace.due_at(emitted));
        }
        assert_eq!(emitted, 50_001);
        assert_eq!(pace.due_at(emitted - 1), Duration::from_secs(1));
    }
}
