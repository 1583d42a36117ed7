//! The clock that stamps a leader's commands and computes the age of earlier stamps.

use std::collections::VecDeque;
use std::time::Duration;

use tidemill_model::time::{Instant, Timestamp};

/// A wall clock that gains more than this on the monotonic clock has jumped.
const JUMP: Duration = Duration::from_secs(2);

/// Time for which a forward jump must persist before it is accepted. The replicated clock never goes back, so a brief
/// error would leave it ahead for a long time.
const TRIAL: Duration = Duration::from_secs(60);

/// Maximum deviation of stamps from their [`LinearClockMapping`] before a new one begins, and the precision of ages.
const STRAY: Duration = Duration::from_millis(100);

/// Number of retained courses. A new course begins when the wall clock is set or has drifted.
const COURSES_KEPT: usize = 64;

/// Follows the wall clock, but keeps advancing when the wall clock is set back.
///
/// The replicated clock never goes back, so earlier stamps would stop it until the wall clock catches up. That could
/// freeze restart strategies and blob ages for a year. Instead, this clock runs at half speed until the two clocks
/// meet.
#[derive(Debug, Clone)]
pub struct LeaderClock {
    /// Last instant at which the wall clock was ahead of this clock, and its reading then.
    since: (Instant, Timestamp),
    /// Start of a forward jump that is not yet accepted; `None`: no such jump.
    trial: Option<Instant>,
    /// Invariant: never empty, and in chronological order.
    courses: VecDeque<LinearClockMapping>,
}

/// A linear mapping from instants to stamps, starting at `from`.
#[derive(Debug, Clone, Copy)]
struct LinearClockMapping {
    from: Instant,
    stamp: Timestamp,
    /// Elapsed seconds per second of stamp time.
    slowness: u32,
}

impl LeaderClock {
    /// Creates the clock for an epoch that begins `now`, with the replicated clock at `replicated`.
    pub fn new(now: Instant, replicated: Timestamp) -> Self {
        let course = LinearClockMapping { from: now, stamp: replicated, slowness: 1 };
        Self { since: (now, replicated), trial: None, courses: VecDeque::from([course]) }
    }

    /// Returns the stamp for a command proposed `now`, given the wall clock reading `wall`.
    pub fn stamp(&mut self, now: Instant, wall: Timestamp) -> Timestamp {
        let (since, then) = self.since;
        let passed = then + now.since(since);
        if wall.since(passed) > JUMP {
            if now.since(*self.trial.get_or_insert(now)) < TRIAL {
                self.keep(LinearClockMapping { from: now, stamp: passed, slowness: 1 });
                return passed;
            }
            self.trial = None;
        } else if self.trial.take().is_some() {
            self.since = (now, passed);
        }
        let (since, then) = self.since;
        let time = then + now.since(since) / 2;
        if wall > time {
            self.since = (now, wall);
        }
        let stamp = wall.max(time);
        self.keep(LinearClockMapping { from: now, stamp, slowness: if wall < stamp { 2 } else { 1 } });
        stamp
    }

    /// Returns the time elapsed since the replicated clock showed `then`. Time before this epoch is measured by the
    /// difference of stamps.
    pub fn age(&self, now: Instant, then: Timestamp) -> Duration {
        let mut end = now;
        let mut earlier = Duration::ZERO;
        for course in self.courses.iter().rev() {
            if course.stamp <= then {
                return now.since(end.min(course.from + then.since(course.stamp) * course.slowness));
            }
            end = course.from;
            earlier = course.stamp.since(then);
        }
        now.since(end) + earlier
    }

    /// Starts a course, unless the last course predicts the stamp within `STRAY`.
    fn keep(&mut self, course: LinearClockMapping) {
        let expected = self.courses.back().map(|last| last.stamp + course.from.since(last.from) / last.slowness);
        let strays = |expected: Timestamp| expected.since(course.stamp).max(course.stamp.since(expected)) > STRAY;
        if expected.is_none_or(strays) {
            self.courses.push_back(course);
            if self.courses.len() > COURSES_KEPT {
                self.courses.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: u64 = 365 * 24 * 3_600_000;

    fn at(ms: u64) -> Instant {
        Instant::from_origin(Duration::from_millis(ms))
    }

    #[test]
    fn time_advances_when_the_wall_clock_is_set_back() {
        let mut clock = LeaderClock::new(at(50), Timestamp(9000));
        // An earlier leader's clock was ahead.
        assert_eq!(clock.stamp(at(60), Timestamp(1000)), Timestamp(9005));
        // The wall clock catches up.
        assert_eq!(clock.stamp(at(200), Timestamp(9080)), Timestamp(9080));
        assert_eq!(clock.stamp(at(220), Timestamp(1020)), Timestamp(9090));
    }

    #[test]
    fn forward_clock_jump_is_accepted_only_if_it_persists() {
        let mut clock = LeaderClock::new(at(0), Timestamp(9000));
        assert_eq!(clock.stamp(at(1000), Timestamp(YEAR)), Timestamp(10_000));
        assert_eq!(clock.stamp(at(4000), Timestamp(YEAR + 3000)), Timestamp(13_000));
        // The wall clock is corrected.
        assert_eq!(clock.stamp(at(5000), Timestamp(14_000)), Timestamp(14_000));
        assert_eq!(clock.stamp(at(6000), Timestamp(YEAR)), Timestamp(15_000));
        assert_eq!(clock.stamp(at(65_999), Timestamp(YEAR + 59_999)), Timestamp(74_999));
        assert_eq!(clock.stamp(at(66_000), Timestamp(YEAR + 60_000)), Timestamp(YEAR + 60_000));
        // The wall clock is set back after an accepted jump, so stamps advance at half speed.
        assert_eq!(clock.stamp(at(68_000), Timestamp(77_000)), Timestamp(YEAR + 61_000));
    }

    #[test]
    fn clock_accumulates_submillisecond_steps() {
        let mut clock = LeaderClock::new(Instant::default(), Timestamp(9000));
        let micros = |micros| Instant::from_origin(Duration::from_micros(micros));
        let stamps: Vec<Timestamp> = (0..5).map(|n| clock.stamp(micros(n * 800), Timestamp(0))).collect();
        assert_eq!(stamps, [9000, 9000, 9000, 9001, 9001].map(Timestamp));
    }

    #[test]
    fn elapsed_time_ignores_clock_jumps() {
        let mut clock = LeaderClock::new(at(0), Timestamp(1_000_000));
        let mut stamps = Vec::new();
        // The clock is right, a year ahead for longer than a minute, and right again.
        let mut look = |clock: &mut LeaderClock, from: u64, to: u64, ahead: u64| {
            for now in (from..to).step_by(100) {
                stamps.push((at(now), clock.stamp(at(now), Timestamp(1_000_000 + now + ahead))));
            }
        };
        look(&mut clock, 0, 10_000, 0);
        look(&mut clock, 10_000, 100_000, YEAR);
        look(&mut clock, 100_000, 200_000, 0);
        assert!(stamps.last().is_some_and(|(_, stamp)| stamp.0 > YEAR), "the cluster's time has followed it");
        let now = at(200_000);
        for (given, stamp) in stamps {
            let age = clock.age(now, stamp);
            let passed = now.since(given);
            assert!(age.abs_diff(passed) <= 3 * STRAY, "{age:?} instead of {passed:?}");
        }
        assert_eq!(clock.age(now, Timestamp(993_000)), Duration::from_secs(207), "of an earlier leadership");
        assert!(clock.courses.len() < 8, "{:?}", clock.courses);
    }
}
