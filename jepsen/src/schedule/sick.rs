//! The suite in which one machine or one link half works, while a third task manager stands free.

use super::{ExpectedJobOutcome, Fault, MinimumEventCounts, Phase, Schedule, ScheduledFault, Target, sequence};
use crate::seed::RandomStream;

/// Delay of each call at which a server's check of the storage cannot end in time.
pub const VERY_SLOW_MS: i64 = 2_000;
/// Delay of each call that a job can live with.
pub(super) const SLUGGISH_MS: i64 = 50;

const OF_MACHINE: [Fault; 8] = [
    Fault::StorageReadOnly,
    Fault::StorageEmpty,
    Fault::StorageHangs,
    Fault::StorageSlow,
    Fault::S3Refuses,
    Fault::FrozenDisk,
    Fault::ClosedPorts,
    Fault::SilentNameServer,
];
const MACHINES: [Target; 3] = [Target::Leader, Target::Follower, Target::Worker];
const LINKS: [(&str, Target); 6] = [
    ("link-leader-follower", Target::LeaderAndFollower),
    ("link-follower-follower", Target::TwoFollowers),
    ("link-leader-worker", Target::LeaderAndWorker),
    ("link-follower-worker", Target::FollowerAndWorker),
    ("link-worker-worker", Target::SenderAndReceiver),
    ("link-client-leader", Target::LeaderAndOperator),
];

/// Builds the suite. Each phase has a new job and few faults, because a job's restart delay grows.
pub fn suite(seed: u64) -> Schedule {
    let chance = &mut RandomStream::new(seed, "schedule");
    let mut phases = Vec::new();
    for fault in OF_MACHINE {
        phases.push(phase(fault.name(), &MACHINES.map(|target| watched(fault, target))));
    }
    let sluggish = |target| ScheduledFault { amount: SLUGGISH_MS, ..watched(Fault::StorageSlow, target) };
    phases.push(phase("storage-sluggish", &[Target::Leader, Target::Worker].map(sluggish)));
    for (name, target) in LINKS {
        phases.push(phase(name, &of_link(chance).map(|fault| watched(fault, target))));
    }
    let sides = [Target::LeaderAndAllTaskManagers, Target::LeaderAndAllFollowers];
    phases.push(phase("leader-cut-off", &sides.map(|target| watched(Fault::DropLink, target))));
    phases.push(phase("all-name-servers", &[watched(Fault::SilentNameServer, Target::AllServersAndOperator)]));
    phases.push(phase("all-storage", &[watched(Fault::StorageReadOnly, Target::AllServers)]));
    Schedule { task_managers: 3, ..Schedule::new("sick", seed, phases) }
}

/// Builds a schedule of one watched fault.
pub fn alone(seed: u64, fault: Fault, target: Target) -> Schedule {
    let phases = vec![phase(fault.name(), &[watched(fault, target)])];
    Schedule { task_managers: 3, ..Schedule::new("directed", seed, phases) }
}

/// Returns the faults of one machine or one link, each with its target.
pub(super) fn cards(chance: &mut RandomStream) -> Vec<(Fault, Target)> {
    let of_machines = OF_MACHINE.into_iter().flat_map(|fault| MACHINES.map(|target| (fault, target)));
    let of_links = LINKS.into_iter().flat_map(|(_, target)| of_link(chance).map(|fault| (fault, target)));
    of_machines.chain(of_links).collect()
}

/// Returns a link's faults. The seed decides which direction alone is dropped, and the other is reset.
fn of_link(chance: &mut RandomStream) -> [Fault; 4] {
    if chance.below(2) == 0 {
        [Fault::DropLink, Fault::ResetLink, Fault::DropOut, Fault::ResetIn]
    } else {
        [Fault::DropLink, Fault::ResetLink, Fault::DropIn, Fault::ResetOut]
    }
}

fn watched(fault: Fault, target: Target) -> ScheduledFault {
    let amount = if fault == Fault::StorageSlow { VERY_SLOW_MS } else { 0 };
    ScheduledFault { amount, watched: true, ..ScheduledFault::new(0, fault, target, 0) }
}

/// Builds a phase whose times only give the order: each fault begins when the cluster has recovered.
fn phase(name: &str, faults: &[ScheduledFault]) -> Phase {
    let entries = (0..).zip(faults).map(|(at_ms, entry)| ScheduledFault { at_ms, ..*entry }).collect();
    let minimum = MinimumEventCounts { leader_changes: 0, checkpoints: 4, restores: 1, reshapes: 0 };
    sequence::phase(name, faults.len() as u64, entries, minimum, ExpectedJobOutcome::Finished)
}
