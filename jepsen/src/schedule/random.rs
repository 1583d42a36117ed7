//! The random suite: faults of coordinators under the streaming job, then all faults under sequence jobs.

use std::time::Duration;

use super::reshape::MOMENTS;
use super::{
    ExpectedJobOutcome, Fault, JITTER_MS, MinimumEventCounts, Schedule, ScheduledFault, Target, phase, sequence, sick,
};
use crate::seed::RandomStream;

/// Time without faults at the end of the streaming job's phase.
const RECOVERY_MS: u64 = 4_000;
/// Limit on a sequence phase, so that its job outlasts its faults.
const SEQUENCE_MS: u64 = 45_000;
/// Usual length of a watched fault.
const WATCHED_MS: u64 = 18_000;
/// Least length of another sickness, so that servers react to it.
const SICKNESS_MS: u64 = 5_000;
/// Limit on a run's rotations. The clients' token survives five, and an interrupted rotation may be repeated.
const ROTATIONS_MAX: usize = 2;

/// Faults of coordinators that must not disturb a running job.
const HARMLESS: [Fault; 10] = [
    Fault::Kill,
    Fault::PowerLoss,
    Fault::SlowSync,
    Fault::FailSync,
    Fault::DiskFull,
    Fault::Pause,
    Fault::Isolate,
    Fault::IsolateOut,
    Fault::IsolateIn,
    Fault::ClockJump,
];
/// Faults of any server's link.
const PACKETS: [Fault; 3] = [Fault::Delay, Fault::Loss, Fault::SlowLink];
/// Faults of one task manager.
const OF_WORKER: [Fault; 12] = [
    Fault::Kill,
    Fault::KillExecutor,
    Fault::PowerLoss,
    Fault::Pause,
    Fault::PauseExecutor,
    Fault::Freeze,
    Fault::Isolate,
    Fault::IsolateOut,
    Fault::IsolateIn,
    Fault::CutCoordinators,
    Fault::CutWorkers,
    Fault::ClockJump,
];

/// Builds a schedule with about `time` of faults. A third of it runs under the streaming job.
pub fn random(seed: u64, time: Duration, secured: bool) -> Schedule {
    let total_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let rotations = if secured { ROTATIONS_MAX } else { 0 };
    let mut dealer = FaultShuffler { chance: RandomStream::new(seed, "schedule"), deck: Vec::new(), rotations };
    let of_coordinators = |fault| [Target::Leader, Target::Leader, Target::Follower].map(|target| (fault, target));
    let mut cards: Vec<(Fault, Target)> = HARMLESS.into_iter().flat_map(of_coordinators).collect();
    cards.extend([Fault::Kill, Fault::PowerLoss].map(|fault| (fault, Target::AllCoordinators)));
    let stream_ms = total_ms / 3;
    let faults = dealer.deal(&cards, stream_ms);
    let deposes = |entry: &ScheduledFault| {
        entry.target == Target::Leader && matches!(entry.fault, Fault::Kill | Fault::PowerLoss)
    };
    let changes = u32::from(faults.iter().any(deposes));
    let mut phases =
        vec![phase("baseline", 8_000, 0, Vec::new()), phase("random", stream_ms + RECOVERY_MS, changes, faults)];

    dealer.deck.clear();
    let cards = all_cards();
    let mut sick_dealer = FaultShuffler { chance: RandomStream::new(seed, "sickness"), deck: Vec::new(), rotations: 0 };
    let sick_cards = sick::cards(&mut sick_dealer.chance);
    let count = (total_ms - stream_ms).div_ceil(SEQUENCE_MS);
    for number in 1..=count {
        let time_ms = (total_ms - stream_ms) / count;
        let minimum = MinimumEventCounts { leader_changes: 0, checkpoints: 4, restores: 1, reshapes: 1 };
        // Without a restore, the checkers of restores would prove nothing.
        let mut faults = vec![ScheduledFault::new(0, Fault::KillExecutor, Target::Worker, 0)];
        faults.extend(if number % 3 == 2 {
            sick_dealer.deal(&sick_cards, time_ms)
        } else {
            dealer.deal(&cards, time_ms)
        });
        dealer.add_reshapes(&mut faults);
        phases.push(sequence::phase(
            &format!("sequence-{number}"),
            time_ms,
            faults,
            minimum,
            ExpectedJobOutcome::Finished,
        ));
    }
    Schedule { task_managers: 3, secured, ..Schedule::new("random", seed, phases) }
}

/// Returns the faults of sequence phases, each with its target.
fn all_cards() -> Vec<(Fault, Target)> {
    let of_leader = HARMLESS.into_iter().chain(PACKETS).map(|fault| (fault, Target::Leader));
    let of_worker = OF_WORKER.into_iter().chain(PACKETS).map(|fault| (fault, Target::Worker));
    let of_several = [
        (Fault::CutPair, Target::TwoWorkers),
        (Fault::CutOneWay, Target::TwoWorkers),
        (Fault::Kill, Target::LeaderAndWorker),
        (Fault::StorePowerLoss, Target::AllTaskManagers),
    ];
    of_leader.chain(of_worker).chain(of_several).collect()
}

/// Returns whether one fault needs a job with checkpoints in S3, and the other in a folder.
fn need_different_storage(one: Fault, other: Fault) -> bool {
    one.is_of_storage() && other.is_of_storage() && (one == Fault::S3Refuses) != (other == Fault::S3Refuses)
}

/// Draws faults without replacement, so that none repeats before all have come.
struct FaultShuffler {
    chance: RandomStream,
    deck: Vec<(Fault, Target)>,
    /// Number of rotations that the run may still have.
    rotations: usize,
}

impl FaultShuffler {
    /// Returns faults that end within `time_ms`.
    fn deal(&mut self, cards: &[(Fault, Target)], time_ms: u64) -> Vec<ScheduledFault> {
        let mut entries: Vec<ScheduledFault> = Vec::new();
        let mut at_ms = 1 + self.chance.below(JITTER_MS);
        loop {
            if self.deck.is_empty() {
                self.deck = self.chance.shuffled(cards);
            }
            let Some(&(fault, target)) = self.deck.last() else { return entries };
            // Calls to an isolated leader count only if they begin after its lease and time out before the end.
            let for_ms = if fault.isolates() { 5_500 } else { 1_000 } + self.chance.below(4_000);
            let for_ms = if fault.is_between_workers() { for_ms + 2_000 } else { for_ms };
            let for_ms = if fault.is_sickness() { for_ms + SICKNESS_MS } else { for_ms };
            // Only a watched fault has commands that use the operator's link.
            let watched = fault.is_sickness() && (target == Target::LeaderAndOperator || self.chance.below(3) == 0);
            let for_ms = if watched { WATCHED_MS } else { for_ms };
            if at_ms + for_ms >= time_ms || entries.iter().any(|entry| need_different_storage(entry.fault, fault)) {
                return entries;
            }
            self.deck.pop();
            let amount = self.amount(fault);
            let during = if watched { None } else { self.change() };
            entries.push(ScheduledFault {
                amount,
                during,
                watched,
                ..ScheduledFault::new(at_ms, fault, target, for_ms)
            });
            at_ms += for_ms + self.chance.pause_ms();
        }
    }

    /// Lets a sequence job's first fault interrupt a rescale, and half of the faults without a change any reshape.
    fn add_reshapes(&mut self, entries: &mut [ScheduledFault]) {
        // With fewer than three subtasks, the job could lack a second task manager to be cut off from.
        let mut parallelism = 3;
        for (index, entry) in
            entries.iter_mut().enumerate().filter(|(_, entry)| entry.during.is_none() && !entry.watched)
        {
            // These faults leave evidence only if the job stays on their targets.
            let must_stay = entry.fault.is_between_workers()
                || entry.fault == Fault::PauseExecutor
                || (entry.fault.is_of_storage() && entry.target == Target::Worker);
            entry.during = match if index == 0 { 0 } else { self.chance.below(6) } {
                0 if !must_stay => Some(Fault::Rescale),
                1 if !must_stay => Some(Fault::Drain),
                0..=2 => Some(Fault::Upgrade),
                _ => continue,
            };
            entry.moment = self.chance.pick(&MOMENTS).copied();
            if entry.during == Some(Fault::Rescale) {
                parallelism = if parallelism == 3 { 4 } else { 3 };
                entry.parallelism = parallelism;
            }
        }
    }

    fn amount(&mut self, fault: Fault) -> i64 {
        let amounts: [(Fault, &[i64]); 5] = [
            (Fault::StorageSlow, &[sick::SLUGGISH_MS, sick::VERY_SLOW_MS]),
            (Fault::Delay, &[5, 30, 100, 300]),
            (Fault::Loss, &[5, 10, 20, 40]),
            (Fault::SlowLink, &[8, 32, 128]),
            (Fault::ClockJump, &[-3_600_000, -10_000, -100, 100, 10_000, 3_600_000]),
        ];
        let of_fault = amounts.into_iter().find(|(known, _)| *known == fault);
        of_fault.and_then(|(_, amounts)| self.chance.pick(amounts)).copied().unwrap_or(0)
    }

    /// Chooses a change of the cluster for about a third of the faults.
    fn change(&mut self) -> Option<Fault> {
        match self.chance.below(8) {
            0 => Some(Fault::ReplaceMember),
            1 => Some(Fault::AddAndRemove),
            2 if self.rotations > 0 => {
                self.rotations -= 1;
                Some(Fault::RotateCa)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(secured: bool) -> Vec<ScheduledFault> {
        random(1, Duration::from_secs(900), secured).phases.into_iter().flat_map(|phase| phase.faults).collect()
    }

    #[test]
    fn fifteen_minute_schedule_includes_every_fault_but_sicknesses() {
        let entries = entries(true);
        for card in all_cards() {
            assert!(entries.iter().any(|entry| (entry.fault, entry.target) == card), "{card:?}");
        }
        for change in [Fault::ReplaceMember, Fault::AddAndRemove, Fault::RotateCa] {
            assert!(entries.iter().any(|entry| entry.during == Some(change)), "{change:?}");
        }
    }

    #[test]
    fn sicknesses_are_watched_or_may_interrupt_a_change() {
        let mut entries = entries(false);
        entries.retain(|entry| entry.fault.is_sickness());
        assert!(entries.iter().any(|entry| entry.watched));
        assert!(entries.iter().any(|entry| entry.during.is_some()));
        assert!(!entries.iter().any(|entry| entry.watched && entry.during.is_some()));
    }

    #[test]
    fn ca_rotation_is_scheduled_only_for_secured_clusters() {
        assert!(entries(false).iter().all(|entry| entry.during != Some(Fault::RotateCa)));
    }
}
