//! Phases in which sequence jobs lose executors, task managers and leaders.

use tidemill_model::status::ReshapePhase;

use super::{
    ExpectedJobOutcome, Fault, MinimumEventCounts, Phase, PhaseJobKind, Schedule, ScheduledFault, Target, fault,
};
use crate::seed::RandomStream;

/// Builds the exactly-once phases of the smoke suite. They cover process kills, a rescale, suspension,
/// cancellation, store power loss, two misconfigurations and a damaged checkpoint.
pub fn phases(chance: &mut RandomStream) -> Vec<Phase> {
    let finished = vec![
        fault(chance, 500, Fault::Kill, Target::TaskManager, 1_000),
        fault(chance, 5_500, Fault::KillExecutor, Target::Worker, 100),
        fault(chance, 9_000, Fault::Kill, Target::Leader, 1_500).interrupting_rescale(4, ReshapePhase::Switching),
        fault(chance, 13_500, Fault::Kill, Target::LeaderAndTaskManager, 1_500),
    ];
    let minimum = MinimumEventCounts { leader_changes: 2, checkpoints: 6, restores: 3, reshapes: 1 };
    let suspended = vec![fault(chance, 200, Fault::KillExecutor, Target::Worker, 100)];
    let canceled = vec![fault(chance, 200, Fault::KillExecutor, Target::TaskManager, 100)];
    let powerless = vec![fault(chance, 200, Fault::StorePowerLoss, Target::AllTaskManagers, 500)];
    let unmounted = vec![fault(chance, 200, Fault::WithoutMount, Target::TaskManager, 3_000)];
    let same_name = vec![fault(chance, 200, Fault::SameName, Target::TaskManager, 3_000)];
    let damaged = vec![fault(chance, 200, Fault::DamageCheckpoint, Target::AllTaskManagers, 1_000)];
    let few = MinimumEventCounts { leader_changes: 0, checkpoints: 2, restores: 1, reshapes: 0 };
    vec![
        phase("exactly-once", 16_500, finished, minimum, ExpectedJobOutcome::Finished),
        phase("stop-and-rescale", 2_000, suspended, few, ExpectedJobOutcome::Suspended),
        phase("cancel", 2_000, canceled, few, ExpectedJobOutcome::Canceled),
        phase("store-power-loss", 2_500, powerless, few, ExpectedJobOutcome::Finished),
        phase("without-mount", 4_500, unmounted, few, ExpectedJobOutcome::Finished),
        phase("same-name", 4_500, same_name, few, ExpectedJobOutcome::Finished),
        phase("damaged-checkpoint", 3_000, damaged, few, ExpectedJobOutcome::Damaged),
    ]
}

/// Builds the suite of task managers that are cut off or paused while a third stands free.
pub fn workers(seed: u64) -> Schedule {
    let chance = &mut RandomStream::new(seed, "schedule");
    let cut = vec![fault(chance, 0, Fault::CutPair, Target::SenderAndReceiver, 12_000)];
    let zombies = vec![
        fault(chance, 0, Fault::Pause, Target::Worker, 5_000),
        fault(chance, 6_000, Fault::Freeze, Target::Worker, 5_000),
        fault(chance, 12_000, Fault::CutCoordinators, Target::Worker, 5_000),
    ];
    let minimum = |restores| MinimumEventCounts { leader_changes: 0, checkpoints: 4, restores, reshapes: 0 };
    let phases = vec![
        phase("cut-pair", 13_000, cut, minimum(1), ExpectedJobOutcome::Finished),
        phase("zombies", 18_000, zombies, minimum(3), ExpectedJobOutcome::Finished),
    ];
    Schedule { task_managers: 3, ..Schedule::new("workers", seed, phases) }
}

/// Repeatedly kills executors of a sequence job.
pub fn kill_executors(seed: u64) -> Schedule {
    let mut chance = RandomStream::new(seed, "schedule");
    let kill = |number: u64| fault(&mut chance, 500 + number * 2_000, Fault::KillExecutor, Target::TaskManager, 100);
    alone(seed, 12_500, (0..6).map(kill).collect(), 0)
}

/// Kills the leader and then an executor during a sequence job.
pub fn kill_leader_and_executors(seed: u64) -> Schedule {
    let mut chance = RandomStream::new(seed, "schedule");
    let faults = vec![
        fault(&mut chance, 500, Fault::Kill, Target::Leader, 1_500),
        fault(&mut chance, 5_000, Fault::KillExecutor, Target::TaskManager, 100),
    ];
    alone(seed, 9_500, faults, 1)
}

/// Repeatedly cuts the power of the shared store and all task managers during a sequence job.
pub fn lose_power_of_store(seed: u64) -> Schedule {
    let mut chance = RandomStream::new(seed, "schedule");
    let loss =
        |number: u64| fault(&mut chance, 500 + number * 6_000, Fault::StorePowerLoss, Target::AllTaskManagers, 500);
    alone(seed, 18_500, (0..3).map(loss).collect(), 0)
}

fn alone(seed: u64, time_ms: u64, faults: Vec<ScheduledFault>, leader_changes: u32) -> Schedule {
    let minimum = MinimumEventCounts { leader_changes, checkpoints: 2, restores: 1, reshapes: 0 };
    let phases = vec![phase("exactly-once", time_ms, faults, minimum, ExpectedJobOutcome::Finished)];
    Schedule::new("directed", seed, phases)
}

pub(super) fn phase(
    name: &str,
    time_ms: u64,
    faults: Vec<ScheduledFault>,
    minimum: MinimumEventCounts,
    form: ExpectedJobOutcome,
) -> Phase {
    Phase { name: name.to_owned(), time_ms, faults, minimum, work: PhaseJobKind::Sequence(form), slow: None }
}
