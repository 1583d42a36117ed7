//! Tests that a base and its changes give a successor the state of an undisturbed run.

mod distinct;
mod leader;
#[cfg(feature = "rocksdb")]
mod moved;
mod paused;
mod programs;
mod results;
mod spilled;
#[cfg(feature = "rocksdb")]
mod stored_timers;

use std::time::Duration;

use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::id::CheckpointId;
use tidemill_test_servers::until;

use self::leader::{Generation, Leader};
use self::programs::Program;
use super::checkpoints::command;
use super::*;
use crate::state::TimeToLive;

const ROUND: CheckpointAction = CheckpointAction::Round { slowdown: 0 };
const TRIGGER: CheckpointAction = CheckpointAction::Trigger(CheckpointKind::Periodic);
const HOLD: CheckpointAction = CheckpointAction::Hold(CheckpointKind::Periodic);
/// The snapshot format of a paused firing.
const PAUSED: u8 = 7;
const RECORDS: u64 = 80;
/// Enough for a pane to outgrow its single table after the first step.
const MANY_RECORDS: u64 = 26_000;
const BACKENDS: &[StateBackend] = &[
    StateBackend::Heap,
    // Caches this small evict between rounds.
    #[cfg(feature = "rocksdb")]
    StateBackend::RocksDb { slot_memory_bytes: Some(1) },
];

/// Finishes a job, and compares its output with a run that has only ordinary checkpoints.
fn assert_undisturbed(leader: &mut Leader, running: Generation) {
    assert_same_results(leader, running, |output| output);
}

/// Works like [`assert_undisturbed`], for the part of each output that `results` returns.
fn assert_same_results(leader: &mut Leader, mut running: Generation, results: fn(Vec<String>) -> Vec<String>) {
    (0..2).for_each(|_| leader.step(&mut running, TRIGGER));
    let output = results(leader.finish(running));
    let seed = leader.surroundings.seed;
    let mut plain = Leader::new(leader.program, StateBackend::Heap, seed, leader.surroundings.records);
    plain.surroundings.single_key_steps = leader.surroundings.single_key_steps;
    plain.surroundings.is_punctual = leader.surroundings.is_punctual;
    let mut running = plain.start(1);
    (0..leader.checkpoint).for_each(|_| plain.step(&mut running, TRIGGER));
    let expected = results(plain.finish(running));
    assert!(expected.len() > 50);
    let difference = output.iter().zip(&expected).find(|(found, expected)| found != expected);
    assert_eq!(
        (difference, output.len()),
        (None, expected.len()),
        "{:?} on {:?}, seed {seed}",
        leader.program,
        leader.backend
    );
}

/// Runs rounds, some of them aborted, skipped or interrupted, and ends with a completed round.
fn disturbed_rounds(
    leader: &mut Leader,
    running: &mut Generation,
    standby: &mut Generation,
    random: &mut fastrand::Rng,
) {
    for _ in 0..random.u8(1..5) {
        match random.u8(..8) {
            0 => {
                leader.release();
                running.tell(ROUND, leader.checkpoint);
                leader.snapshots(running);
                running.tell(CheckpointAction::Abort, leader.checkpoint);
            }
            1 => leader.step(running, TRIGGER),
            2 => {
                leader.step(running, HOLD);
                running.tell(CheckpointAction::Resume, 0);
            }
            3 => leader.step(running, CheckpointAction::Round { slowdown: 2 }),
            _ => {
                leader.step(running, ROUND);
                assert_eq!(leader.load(standby), None);
            }
        }
    }
    leader.step(running, ROUND);
}

/// Hands over with each loaded file hidden, so that only the parked state can lead to the right output.
fn hand_over_warm(leader: &mut Leader, running: &mut Generation, mut standby: Generation, skipped: u8) {
    assert_eq!(leader.load(&mut standby), None);
    let mut hidden = Vec::new();
    for action in [ROUND, HOLD] {
        let loaded: Vec<_> = leader.files().into_iter().filter(|file| file.exists()).collect();
        assert!(action == ROUND || !loaded.is_empty(), "only a base may be inline");
        loaded.iter().for_each(|file| std::fs::rename(file, file.with_added_extension("away")).unwrap());
        hidden.extend(loaded);
        (0..skipped).for_each(|_| leader.step(running, ROUND));
        leader.step(running, action);
        if action == ROUND {
            assert_eq!(leader.load(&mut standby), None);
        }
    }
    leader.switch(running, standby);
    // The successor's checkpoints may refer to these files.
    leader.hidden = hidden;
}

fn check(programs: &[Program]) {
    let seeds = std::env::var("TIDEMILL_WARM_SEEDS").map_or(1, |seeds| seeds.parse().unwrap());
    let cases =
        (0..seeds).flat_map(|_| programs).flat_map(|program| BACKENDS.iter().map(move |backend| (*program, *backend)));
    for (number, (program, backend)) in (0..).zip(cases) {
        let seed = number + u64::from(crc32fast::hash(format!("{program:?}").as_bytes()) >> 8);
        let mut random = fastrand::Rng::with_seed(seed);
        let mut leader = Leader::new(program, backend, seed, RECORDS);
        let mut running = leader.start(random.u32(1..4));
        for is_warm in [true, true, false] {
            let mut standby = leader.standby(random.u32(1..4));
            disturbed_rounds(&mut leader, &mut running, &mut standby, &mut random);
            if is_warm {
                hand_over_warm(&mut leader, &mut running, standby, random.u8(..2));
            } else {
                [ROUND, ROUND, HOLD].into_iter().for_each(|action| leader.step(&mut running, action));
                assert!(leader.layers() > 3);
                let unprepared = leader.standby(random.u32(1..4));
                leader.switch(&mut running, unprepared);
            }
        }
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn rolling_aggregates_are_handed_over_warm() {
    check(&[Program::Rolling]);
}

#[test]
fn states_and_timers_are_handed_over_warm() {
    check(&[Program::Process(None), Program::Sorted]);
}

#[test]
fn expiring_states_are_handed_over_warm() {
    let time_to_live = TimeToLive::new(Duration::from_millis(450));
    check(&[Program::Process(Some(time_to_live)), Program::Process(Some(time_to_live.refreshed_by_reads()))]);
}

#[test]
fn panes_are_handed_over_warm() {
    check(&[(300, 300, 0), (600, 200, 0), (300, 150, 250)].map(|(size, slide, lateness)| Program::Sliding {
        size,
        slide,
        lateness,
    }));
}

#[test]
fn sessions_are_handed_over_warm() {
    check(&[Program::Sessions { lateness: 0 }, Program::Sessions { lateness: 200 }]);
}

#[test]
fn windows_with_triggers_are_handed_over_warm() {
    check(&[Program::EarlyFiring, Program::Counted]);
}

#[test]
fn interval_joins_are_handed_over_warm() {
    check(&[Program::Join { reach: 60 }, Program::Join { reach: 500 }]);
}

#[test]
fn parked_state_of_another_base_is_discarded() {
    for &backend in BACKENDS {
        let mut leader = Leader::new(Program::Process(None), backend, 1, RECORDS);
        let (mut running, mut standby) = (leader.start(2), leader.standby(3));
        (0..2).for_each(|_| leader.step(&mut running, ROUND));
        assert_eq!(leader.load(&mut standby), None);
        for (action, layers) in [(TRIGGER, 1), (ROUND, 1), (ROUND, 2), (HOLD, 3)] {
            leader.step(&mut running, action);
            assert_eq!(leader.layers(), layers);
        }
        leader.switch(&mut running, standby);
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn unreadable_state_is_an_obstacle_and_the_start_is_cold() {
    for &backend in BACKENDS {
        let mut leader = Leader::new(Program::Rolling, backend, 2, RECORDS);
        let (mut running, mut standby) = (leader.start(2), leader.standby(3));
        (0..2).for_each(|_| leader.step(&mut running, ROUND));
        leader.files().iter().for_each(|file| std::fs::rename(file, file.with_added_extension("away")).unwrap());
        assert!(leader.load(&mut standby).is_some());
        leader.files().iter().for_each(|file| std::fs::rename(file.with_added_extension("away"), file).unwrap());
        leader.step(&mut running, HOLD);
        leader.switch(&mut running, standby);
        assert_undisturbed(&mut leader, running);
    }
}

#[cfg(feature = "rocksdb")]
#[test]
fn first_checkpoint_of_a_restored_store_uploads_only_new_files() {
    for is_warm in [false, true] {
        let mut leader = Leader::new(Program::Rolling, BACKENDS[1], 7, 2_000);
        let (mut running, mut standby) = (leader.start(2), leader.standby(2));
        leader.step(&mut running, ROUND);
        let mut tables = leader.files();
        tables.retain(|file| file.extension().is_some_and(|extension| extension == "sst"));
        if is_warm {
            assert_eq!(leader.load(&mut standby), None);
        }
        leader.step(&mut running, HOLD);
        leader.switch(&mut running, standby);
        leader.step(&mut running, TRIGGER);
        assert!(tables.len() == 2 && tables.is_subset(&leader.files()), "{tables:?}");
        let rescaled = leader.standby(3);
        leader.switch(&mut running, rescaled);
        leader.step(&mut running, TRIGGER);
        assert!(tables.is_disjoint(&leader.files()), "stores with other key groups have other files");
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn changed_windows_are_an_obstacle() {
    let mut leader = Leader::new(Program::Sessions { lateness: 0 }, StateBackend::Heap, 3, RECORDS);
    let mut running = leader.start(1);
    leader.step(&mut running, ROUND);
    leader.program = Program::Sessions { lateness: 1 };
    let mut standby = leader.standby(1);
    let obstacle = leader.load(&mut standby).unwrap();
    assert!(obstacle.ends_with("the windows have changed"), "{obstacle}");
}

#[test]
fn copy_of_a_layered_checkpoint_starts_a_rescaled_job() {
    for &before in BACKENDS {
        let mut leader = Leader::new(Program::Sliding { size: 600, slide: 200, lateness: 0 }, before, 4, RECORDS);
        let mut running = leader.start(2);
        (0..9).for_each(|_| leader.step(&mut running, ROUND));
        let savepoint = savepoints::copy(leader.folder.path(), running.executor.flow.graph(), &leader.states, "copy");
        crate::state_check::check_savepoint(&running.executor.flow, &savepoint).unwrap();
        running.executor.cancel(&running.deployment.start);
        ends(&running.events, 3);
        leader.backend = *BACKENDS.last().unwrap();
        let mut next = leader.standby(3);
        next.executor = next.executor.with_savepoint(Some(&savepoint));
        next.executor.deploy(&next.deployment);
        assert_undisturbed(&mut leader, next);
    }
}

#[test]
fn barrier_before_its_command_loses_no_change() {
    for &backend in BACKENDS {
        let mut leader = Leader::new(Program::Process(None), backend, 5, RECORDS);
        let mut running = leader.start(2);
        for action in [ROUND, ROUND, ROUND, CheckpointAction::Trigger(CheckpointKind::Savepoint), ROUND, ROUND, ROUND] {
            leader.release();
            let source = &running.executor.tasks[&running.deployment.start[0]];
            source.notices.trigger(CheckpointId(leader.checkpoint), CheckpointKind::Periodic, false);
            source.waker.wake();
            leader.surroundings.idle_turns.store(0, Ordering::SeqCst);
            until("the barrier is far ahead", || leader.surroundings.idle_turns.load(Ordering::SeqCst) > 20);
            running.executor.checkpoint(&command(action, leader.checkpoint, &running.deployment));
            leader.complete(&mut running);
        }
        assert!(leader.layers() > 1);
        let standby = leader.standby(3);
        hand_over_warm(&mut leader, &mut running, standby, 0);
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn pane_that_is_split_between_rounds_loses_no_key() {
    let mut leader =
        Leader::new(Program::Sliding { size: 2_000, slide: 2_000, lateness: 0 }, StateBackend::Heap, 6, MANY_RECORDS);
    let (mut running, standby) = (leader.start(1), leader.standby(1));
    leader.step(&mut running, ROUND);
    hand_over_warm(&mut leader, &mut running, standby, 0);
    assert_undisturbed(&mut leader, running);
}

#[test]
fn slowed_source_rests_until_the_rounds_end() {
    let folder = tempfile::tempdir().unwrap();
    let flow = endless(1, None);
    let deployment = deployment(&flow, AttemptNumber(0));
    let (executor, events) = executor(flow);
    let mut executor = executor.with_checkpoints(Some(&savepoints::settings(folder.path())));
    executor.deploy(&deployment);
    executor.checkpoint(&command(CheckpointAction::Round { slowdown: u8::MAX }, 1, &deployment));
    checkpoints::acknowledged(&events, &deployment, 1, &mut BTreeMap::new());
    // This source is never idle by itself.
    let (_, source) = executor.watch().tasks().remove(0);
    until("the source rests", || source.meter.read().total.idle_ms > 150);
    let read = source.counts().0;
    until("the source reads again", || source.counts().0 > read);
    executor.checkpoint(&command(CheckpointAction::Resume, 0, &deployment));
    assert_eq!(executor.tasks[&deployment.start[0]].notices.rounds.slowdown(), None);
}
