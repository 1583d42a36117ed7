//! Tells a slow machine from storage that is slow for all, by comparing the machines' recent checks.

use std::time::Duration;

use super::{CheckFailure, CheckSubject, MachineHealth};

/// A machine is slower than the others once it has waited this many times as long.
const SLOWER_FACTOR: u32 = 3;

/// Late checks that chance hardly gives to one machine while most have none.
const LATE_COUNT_MIN: u32 = 6;

/// How slow a server's recent checks of its disk, or of one folder, have been.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct CheckDelays {
    /// The longest wait for an answer, which may still go on.
    pub longest: Duration,
    /// The checks that were late, apart from those of a single outage.
    pub late_count: u32,
}

impl CheckDelays {
    #[must_use]
    pub fn new(longest: Duration, late_count: u32) -> Self {
        Self { longest, late_count }
    }

    #[must_use]
    pub fn is_often_late(self) -> bool {
        self.late_count >= LATE_COUNT_MIN
    }
}

/// What is usual for one subject among a group of machines.
#[derive(Debug, Clone)]
pub struct StorageComparison {
    subject: CheckSubject,
    /// The median of the longest waits on the machines that pass the check; `None` if no machine does.
    usual_wait: Option<Duration>,
    /// The machines that fail the check by its timeout.
    slow_count: usize,
    are_most_late: bool,
}

impl StorageComparison {
    pub fn new<'a>(subject: CheckSubject, machines: impl IntoIterator<Item = &'a MachineHealth>) -> Self {
        let mut waits = Vec::new();
        let mut slow_count = 0;
        let mut late_count = 0;
        for health in machines {
            let delays = health.delays(&subject);
            if health.passes(&subject) {
                waits.push(delays.longest);
                late_count += usize::from(delays.late_count > 0);
            }
            slow_count += usize::from(health.failure(&subject).is_some_and(|failure| failure.is_slow));
        }
        waits.sort_unstable();
        let half = waits.len() / 2;
        Self { subject, usual_wait: waits.get(half).copied(), slow_count, are_most_late: late_count > half.max(1) }
    }

    #[must_use]
    pub fn subject(&self) -> &CheckSubject {
        &self.subject
    }

    /// Returns the failure for which a machine of the group is itself to blame, if any.
    #[must_use]
    pub fn fault(&self, health: &MachineHealth) -> Option<CheckFailure> {
        let delays = health.delays(&self.subject);
        match health.0.get(&self.subject)? {
            Err(failure) => (!failure.is_slow || self.stands_out(delays)).then(|| failure.clone()),
            Ok(()) => (delays.is_often_late() && self.stands_out(delays)).then(|| CheckFailure {
                reason: "checks are often late there, and not on the other machines".to_owned(),
                is_slow: true,
            }),
        }
    }

    /// Tells whether a machine of the group is slow together with the others.
    #[must_use]
    pub fn shares_slowness(&self, health: &MachineHealth) -> bool {
        (self.are_most_late || health.failure(&self.subject).is_some()) && self.fault(health).is_none()
    }

    fn stands_out(&self, delays: CheckDelays) -> bool {
        let Some(usual) = self.usual_wait else { return self.slow_count < 2 };
        delays.longest >= usual.saturating_mul(SLOWER_FACTOR)
    }
}
