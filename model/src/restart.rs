//! Restart strategies, which decide whether and when failed tasks restart.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Capacity of the failure history. A failure-rate strategy cannot allow more failures.
pub const FAILURES_REMEMBERED: usize = 128;

const INITIAL_DELAY: Duration = Duration::from_millis(100);

/// The policy for restarts after recoverable failures (`restart-strategy.*`, as in Flink).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartStrategy {
    /// The first failure fails the job.
    None,
    /// Restart up to `attempts` times, each after `delay`.
    FixedDelay { attempts: u32, delay: Duration },
    /// Restart after `delay`, unless more than `failures_max` failures occur within `interval`.
    FailureRate { failures_max: u32, interval: Duration, delay: Duration },
    ExponentialDelay {
        initial: Duration,
        max: Duration,
        /// Growth factor of the delay, in thousandths.
        multiplier_permille: u32,
        /// Time without failures after which the delay resets to `initial`.
        reset_after: Duration,
        /// Maximum variation in either direction, in thousandths of the delay. It keeps jobs that failed together from
        /// restarting together.
        jitter_permille: u32,
        /// Maximum number of restarts between resets; `None` means unlimited.
        attempts: Option<u32>,
    },
}

impl Default for RestartStrategy {
    /// Returns Flink's default, but with an initial delay of 100 ms instead of 1 s. A spare slot can then take over
    /// within a second.
    fn default() -> Self {
        Self::ExponentialDelay {
            initial: INITIAL_DELAY,
            max: Duration::from_secs(60),
            multiplier_permille: 1500,
            reset_after: Duration::from_secs(3600),
            jitter_permille: 100,
            attempts: None,
        }
    }
}

/// The failures that a restart strategy counts. The history is replicated, so it survives leader changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FailureHistory {
    /// Failure times, oldest first; at most [`FAILURES_REMEMBERED`].
    times: Vec<Timestamp>,
    /// Number of failures since the last backoff reset.
    streak: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestartDecision {
    After(Duration),
    /// Fail the job, for the given reason.
    GiveUp(String),
}

impl FailureHistory {
    pub fn record(&mut self, strategy: &RestartStrategy, now: Timestamp) {
        self.streak = self.streak_at(strategy, now).saturating_add(1);
        if self.times.len() == FAILURES_REMEMBERED {
            self.times.remove(0);
        }
        self.times.push(now);
    }

    /// Returns the streak at `now`, which is 0 once the backoff has reset.
    fn streak_at(&self, strategy: &RestartStrategy, now: Timestamp) -> u32 {
        let RestartStrategy::ExponentialDelay { reset_after, .. } = strategy else { return self.streak };
        let well = self.times.last().is_some_and(|last| now.since(*last) >= *reset_after);
        if well { 0 } else { self.streak }
    }

    fn within(&self, interval: Duration, now: Timestamp) -> usize {
        self.times.iter().filter(|time| now.since(**time) < interval).count()
    }
}

impl RestartStrategy {
    /// Tells whether the user has left the first delay to Tidemill. A delay of the user's choice is never skipped.
    #[must_use]
    pub fn has_default_delay(&self) -> bool {
        matches!(self, Self::ExponentialDelay { initial, .. } if *initial == INITIAL_DELAY)
    }

    /// Decides on a failure at `now`, which `history` does not yet contain. `seed` varies the jitter between jobs.
    #[must_use]
    pub fn decide(&self, history: &FailureHistory, now: Timestamp, seed: u64) -> RestartDecision {
        match *self {
            Self::None => RestartDecision::GiveUp("restarts are disabled (restart-strategy.type)".to_owned()),
            Self::FixedDelay { attempts, .. } if history.streak >= attempts => {
                RestartDecision::GiveUp(format!("after {attempts} restarts (restart-strategy.fixed-delay.attempts)"))
            }
            Self::FixedDelay { delay, .. } => RestartDecision::After(delay),
            Self::FailureRate { failures_max, interval, delay } => {
                let allowed = usize::try_from(failures_max).unwrap_or(usize::MAX);
                if history.within(interval, now) >= allowed {
                    let text = "failures within one interval (restart-strategy.failure-rate.*)";
                    return RestartDecision::GiveUp(format!("more than {failures_max} {text}"));
                }
                RestartDecision::After(delay)
            }
            Self::ExponentialDelay { initial, max, multiplier_permille, jitter_permille, attempts, .. } => {
                let streak = history.streak_at(self, now);
                if let Some(attempts) = attempts.filter(|attempts| streak >= *attempts) {
                    let text = "restarts (restart-strategy.exponential-delay.attempts-before-reset-backoff)";
                    return RestartDecision::GiveUp(format!("after {attempts} {text}"));
                }
                let pause = grown(initial, max, multiplier_permille, streak);
                RestartDecision::After(spread(pause, jitter_permille, seed ^ u64::from(streak)).min(max))
            }
        }
    }
}

/// Returns the delay after `streak` earlier failures.
fn grown(initial: Duration, max: Duration, multiplier_permille: u32, streak: u32) -> Duration {
    let mut micros = initial.as_micros();
    for _ in 0..streak {
        if micros >= max.as_micros() || multiplier_permille <= 1000 {
            break;
        }
        micros = (micros * u128::from(multiplier_permille) / 1000).max(micros + 1);
    }
    Duration::from_micros(u64::try_from(micros.min(max.as_micros())).unwrap_or(u64::MAX))
}

/// Applies jitter to a delay, using splitmix64's mixing function.
fn spread(pause: Duration, jitter_permille: u32, seed: u64) -> Duration {
    let mut mixed = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^= mixed >> 31;
    let micros = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
    let width = micros.saturating_mul(u64::from(jitter_permille)) / 1000;
    Duration::from_micros((micros - width.min(micros)).saturating_add(mixed % (2 * width + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn after(strategy: &RestartStrategy, failures: &[u64], now: u64) -> RestartDecision {
        let mut history = FailureHistory::default();
        failures.iter().for_each(|&at| history.record(strategy, Timestamp(at)));
        strategy.decide(&history, Timestamp(now), 7)
    }

    fn gives_up(decision: &RestartDecision) -> bool {
        matches!(decision, RestartDecision::GiveUp(_))
    }

    #[test]
    fn without_restarts_the_first_failure_is_final() {
        assert!(gives_up(&after(&RestartStrategy::None, &[], 0)));
    }

    #[test]
    fn fixed_delay_limits_the_total_restarts() {
        let strategy = RestartStrategy::FixedDelay { attempts: 2, delay: SECOND };
        assert_eq!(after(&strategy, &[1], 1_000_000), RestartDecision::After(SECOND));
        assert!(gives_up(&after(&strategy, &[1, 2], 1_000_000_000)));
    }

    #[test]
    fn a_failure_rate_counts_the_failures_of_the_last_interval_only() {
        let strategy = RestartStrategy::FailureRate { failures_max: 2, interval: SECOND * 10, delay: SECOND };
        assert_eq!(after(&strategy, &[0, 9_000], 10_500), RestartDecision::After(SECOND));
        assert!(gives_up(&after(&strategy, &[1_000, 9_000], 10_500)));
    }

    #[test]
    fn restart_delay_grows_to_its_limit_and_resets_after_a_quiet_period() {
        let strategy = RestartStrategy::ExponentialDelay {
            initial: SECOND,
            max: SECOND * 4,
            multiplier_permille: 2000,
            reset_after: SECOND * 100,
            jitter_permille: 0,
            attempts: Some(5),
        };
        let pauses = [&[][..], &[1], &[1, 2], &[1, 2, 3]].map(|failures| after(&strategy, failures, 10));
        assert_eq!(pauses, [1, 2, 4, 4].map(|seconds| RestartDecision::After(SECOND * seconds)));
        assert_eq!(after(&strategy, &[1, 2, 3], 100_003), RestartDecision::After(SECOND));
        assert!(gives_up(&after(&strategy, &[1, 2, 3, 4, 5], 10)));
        assert_eq!(after(&strategy, &[1, 2, 3, 4, 200_000], 200_010), RestartDecision::After(SECOND * 2));
    }

    #[test]
    fn restart_jitter_is_bounded_and_differs_between_jobs() {
        let pauses: Vec<Duration> = (0..100).map(|seed| spread(SECOND, 100, seed)).collect();
        assert!(pauses.iter().all(|pause| (Duration::from_millis(900)..=Duration::from_millis(1100)).contains(pause)));
        assert!(pauses.windows(2).any(|pair| pair[0] != pair[1]));
    }

    #[test]
    fn exponential_restart_delay_does_not_overflow() {
        let failures = vec![1; 1000];
        let RestartDecision::After(pause) = after(&RestartStrategy::default(), &failures, 1) else {
            panic!("the default never gives up");
        };
        assert!(pause <= SECOND * 60);
    }
}
