//! The suite in which sequence jobs are rescaled, drained and upgraded under faults.

use tidemill_model::status::ReshapePhase::{self, Checking, Preparing, Starting, Switching};

use super::{ExpectedJobOutcome, Fault, MinimumEventCounts, Phase, Schedule, ScheduledFault, Target, sequence};
use crate::seed::RandomStream;

/// The phases of a reshape that a fault can wait for.
pub(super) const MOMENTS: [ReshapePhase; 4] = [Checking, Preparing, Switching, Starting];

/// Time for a reshape to end before the next is due.
const GAP_MS: u64 = 2_000;

/// Builds the suite. The seed decides which phase of which reshape each fault interrupts.
pub fn reshape(seed: u64) -> Schedule {
    let chance = &mut RandomStream::new(seed, "schedule");
    let leader_kills = [(Fault::Kill, Target::Leader, 1_500); 4];
    let worker_kills = [
        (Fault::Kill, Target::Worker, 1_000),
        (Fault::KillExecutor, Target::Worker, 100),
        (Fault::KillExecutor, Target::Worker, 100),
        (Fault::Kill, Target::LeaderAndWorker, 1_500),
    ];
    let partitions = [
        (Fault::Isolate, Target::Leader, 5_500),
        (Fault::Isolate, Target::Worker, 5_000),
        (Fault::CutCoordinators, Target::Worker, 5_000),
        (Fault::Freeze, Target::Worker, 5_000),
    ];
    // The job doubles up on the third task manager. Its reshape is the spread after the others' return.
    let loss = vec![ScheduledFault::new(0, Fault::Kill, Target::TwoWorkers, 8_000)];
    let spread = MinimumEventCounts { leader_changes: 0, checkpoints: 4, restores: 2, reshapes: 1 };
    let phases = vec![
        interrupted("leader-kills", chance, leader_kills, 4),
        interrupted("worker-kills", chance, worker_kills, 1),
        interrupted("partitions", chance, partitions, 1),
        sequence::phase("double-up", 9_000, loss, spread, ExpectedJobOutcome::Finished),
    ];
    Schedule { task_managers: 3, ..Schedule::new("reshape", seed, phases) }
}

/// Builds a phase with two rescales, a drain and an upgrade. Each fault has its target and its milliseconds.
fn interrupted(name: &str, chance: &mut RandomStream, faults: [(Fault, Target, u64); 4], leader_changes: u32) -> Phase {
    let low = if chance.below(2) == 0 { 1 } else { 2 };
    let changes =
        chance.shuffled(&[(Fault::Rescale, 4), (Fault::Rescale, low), (Fault::Drain, 0), (Fault::Upgrade, 0)]);
    let plan = faults.into_iter().zip(changes).zip(chance.shuffled(&MOMENTS));
    let (mut entries, mut at_ms) = (Vec::new(), 0);
    for (((fault, target, for_ms), (change, parallelism)), moment) in plan {
        let entry = ScheduledFault::new(at_ms, fault, target, for_ms).interrupting(change, moment);
        entries.push(ScheduledFault { parallelism, ..entry });
        at_ms += for_ms + GAP_MS;
    }
    // A restart may take the job off the draining task manager, without a hand-over.
    let minimum = MinimumEventCounts { leader_changes, checkpoints: 8, restores: 4, reshapes: 3 };
    sequence::phase(name, at_ms, entries, minimum, ExpectedJobOutcome::Finished)
}
