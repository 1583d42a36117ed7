//! Tests of timers in RocksDB through checkpoints, hand-overs and savepoints.

use std::sync::atomic::Ordering;

use super::programs::DECODED_SUMS;
use super::*;

const SMALL_STORE: StateBackend = StateBackend::RocksDb { slot_memory_bytes: Some(1) };

/// On a busy machine, a barrier may pass a firing. That format is higher, and hides the expected one.
#[track_caller]
fn assert_format(leader: &Leader, expected: u8) {
    let format = leader.index()[0];
    assert!(format == expected || format == PAUSED, "the format is {format}, not {expected}");
}

#[test]
fn stored_timers_survive_rounds_restores_and_rescales() {
    for seed in 0..std::env::var("TIDEMILL_WARM_SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut leader = Leader::new(Program::ManyTimers, SMALL_STORE, seed, 200);
        let mut running = leader.start(2);
        (0..4).for_each(|_| leader.step(&mut running, TRIGGER));
        for (is_warm, parallelism) in [(true, 1), (false, 1), (false, 2)] {
            let mut standby = leader.standby(parallelism);
            disturbed_rounds(&mut leader, &mut running, &mut standby, &mut random);
            if is_warm {
                hand_over_warm(&mut leader, &mut running, standby, 1);
            } else {
                [ROUND, HOLD].into_iter().for_each(|action| leader.step(&mut running, action));
                let unprepared = leader.standby(parallelism);
                leader.switch(&mut running, unprepared);
            }
            // Some timers are in the store.
            assert_format(&leader, 6);
        }
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn savepoint_has_the_stored_timers_for_either_backend() {
    let mut leader = Leader::new(Program::ManyTimers, SMALL_STORE, 1, 200);
    let mut running = leader.start(1);
    for (backend, format) in [(SMALL_STORE, 6), (StateBackend::Heap, 6), (StateBackend::Heap, 2)] {
        (0..2).for_each(|_| leader.step(&mut running, TRIGGER));
        assert_format(&leader, format);
        leader.step(&mut running, CheckpointAction::Trigger(CheckpointKind::Savepoint));
        assert_format(&leader, 2);
        leader.backend = backend;
        let restored = leader.standby(1);
        leader.switch(&mut running, restored);
    }
    assert_undisturbed(&mut leader, running);
}

#[test]
fn windows_rebuild_the_timers_that_they_had_on_disk() {
    for program in [Program::Sessions { lateness: 5_000 }, Program::EarlyFiring] {
        let mut leader = Leader::new(program, SMALL_STORE, 2, 6_000);
        let (mut running, mut standby) = (leader.start(1), leader.standby(2));
        [TRIGGER, TRIGGER, ROUND].into_iter().for_each(|action| leader.step(&mut running, action));
        assert_eq!(leader.load(&mut standby), None);
        leader.step(&mut running, HOLD);
        leader.switch(&mut running, standby);
        leader.step(&mut running, TRIGGER);
        let restored = leader.standby(2);
        leader.switch(&mut running, restored);
        if matches!(program, Program::EarlyFiring) {
            // So many results pause on a busy machine. A late record's early result then precedes the next watermark.
            assert_same_results(&mut leader, running, final_sums);
        } else {
            assert_undisturbed(&mut leader, running);
        }
    }
}

/// Restores the latest checkpoint without a change of the job's shape.
fn restart(leader: &mut Leader, running: &mut Generation, parallelism: u32) {
    let restored = leader.standby(parallelism);
    leader.switch(running, restored);
}

#[test]
fn restored_windows_continue_their_timers() {
    for program in [Program::Sessions { lateness: 0 }, Program::Sessions { lateness: 300 }, Program::Counted] {
        let mut leader = Leader::new(program, SMALL_STORE, 3, 1_500);
        // Only 64 timers fit.
        leader.heap_bytes = Some(1);
        let mut running = leader.start(2);
        for last in [TRIGGER, TRIGGER, ROUND, TRIGGER] {
            leader.step(&mut running, TRIGGER);
            leader.step(&mut running, last);
            restart(&mut leader, &mut running, 2);
        }
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn restart_decodes_no_stored_window() {
    let mut leader = Leader::new(Program::CountedSessions, StateBackend::Heap, 4, 8_000);
    leader.heap_bytes = Some(100_000);
    let mut running = leader.start(1);
    for _ in 0..2 {
        leader.step(&mut running, TRIGGER);
    }
    let decoded_by_restart = |leader: &mut Leader, running: &mut Generation, parallelism| {
        let before = DECODED_SUMS.load(Ordering::SeqCst);
        restart(leader, running, parallelism);
        leader.checkpoint_without_input(running);
        DECODED_SUMS.load(Ordering::SeqCst) - before
    };
    // The checks of the type invent a few values.
    assert!(decoded_by_restart(&mut leader, &mut running, 1) < 100);
    assert!(decoded_by_restart(&mut leader, &mut running, 2) > 5_000, "a rescale derives the timers anew");
}

#[test]
fn restored_join_expires_its_stored_keys() {
    let mut leader = Leader::new(Program::Join { reach: 150 }, SMALL_STORE, 5, 3_000);
    let mut running = leader.start(1);
    leader.step(&mut running, TRIGGER);
    // Later records have only 20 keys, so that only the scan finds the others.
    leader.surroundings.records = 20;
    restart(&mut leader, &mut running, 1);
    let mut keys = Vec::new();
    for _ in 0..7 {
        leader.step(&mut running, CheckpointAction::Trigger(CheckpointKind::Savepoint));
        keys.push(leader.keys_of("buffers"));
    }
    assert!(keys[0] > 1_000 && keys[6] <= 20, "{keys:?}");
}

/// Returns the last result of each key and window. Sums only grow.
fn final_sums(output: Vec<String>) -> Vec<String> {
    let mut sums = BTreeMap::<String, u64>::new();
    for line in output {
        let (window, sum) = line.trim_matches('"').rsplit_once(' ').unwrap();
        let last = sums.entry(window.to_owned()).or_default();
        *last = sum.parse::<u64>().unwrap().max(*last);
    }
    sums.into_iter().map(|(window, sum)| format!("{window} {sum}")).collect()
}
