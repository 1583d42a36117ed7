//! Tests of spilled panes in checkpoints, hand-overs and savepoints.

use super::*;

const WINDOWS: [Program; 2] = [
    Program::Sliding { size: 2_000, slide: 2_000, lateness: 0 },
    Program::Sliding { size: 900, slide: 300, lateness: 0 },
];

fn spilling(program: Program, backend: StateBackend, seed: u64, (records, bytes): (u64, u64)) -> Leader {
    let mut leader = Leader::new(program, backend, seed, records);
    leader.state_bytes = Some(bytes);
    leader
}

fn spilled_files(leader: &Leader) -> Vec<std::path::PathBuf> {
    leader.files().into_iter().filter(|file| file.to_string_lossy().contains("spilled")).collect()
}

#[test]
fn spilled_panes_survive_rounds_restores_and_other_budgets() {
    check_random_changes(true);
}

#[test]
fn panes_with_originals_survive_the_same_changes() {
    check_random_changes(false);
}

#[test]
fn savepoint_adds_spilled_records_to_the_originals() {
    for program in WINDOWS {
        let output = |bytes: u64, resets_skipped_fields: bool| {
            let mut leader = spilling(program, StateBackend::Heap, 5, (400, bytes));
            leader.resets_skipped_fields = resets_skipped_fields;
            leader.surroundings.uses_skipped_field = true;
            let mut running = leader.start(2);
            for _ in 0..5 {
                leader.step(&mut running, TRIGGER);
            }
            leader.step(&mut running, CheckpointAction::Trigger(CheckpointKind::Savepoint));
            let restored = leader.standby(3);
            leader.switch(&mut running, restored);
            for _ in 0..20 {
                leader.step(&mut running, TRIGGER);
            }
            leader.finish(running)
        };
        let resident = output(1 << 30, false);
        assert!(output(8_000, false) == resident, "{program:?}");
        assert!(output(8_000, true) != resident, "{program:?}");
    }
}

fn check_random_changes(resets_skipped_fields: bool) {
    let seeds = std::env::var("TIDEMILL_WARM_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    let cases = (0..seeds).flat_map(|_| WINDOWS).flat_map(|program| BACKENDS.iter().map(move |it| (program, *it)));
    for (seed, (program, backend)) in (0..).zip(cases) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut leader = spilling(program, backend, seed, (400, 8_000));
        leader.resets_skipped_fields = resets_skipped_fields;
        let mut running = leader.start(random.u32(1..4));
        for is_warm in [true, true, false, true] {
            // Some key groups, all of them, or none spill.
            leader.state_bytes = Some([8_000, 1, 1 << 30][random.usize(..3)]);
            let mut standby = leader.standby(random.u32(1..4));
            disturbed_rounds(&mut leader, &mut running, &mut standby, &mut random);
            if is_warm {
                assert_eq!(leader.load(&mut standby), None);
            } else {
                standby = leader.standby(random.u32(1..4));
            }
            leader.step(&mut running, HOLD);
            leader.switch(&mut running, standby);
        }
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn standby_copies_each_spilled_piece_once() {
    // Panes this long spill all their key groups before the hand-over, so that its rounds need no new base.
    let program = Program::Sliding { size: 1 << 20, slide: 1 << 20, lateness: 0 };
    let mut leader = spilling(program, StateBackend::Heap, 1, (30_000, 1_000_000));
    let (mut running, mut standby) = (leader.start(1), leader.standby(2));
    (0..5).for_each(|_| leader.step(&mut running, TRIGGER));
    (0..2).for_each(|_| leader.step(&mut running, ROUND));
    assert_eq!(leader.load(&mut standby), None);
    let first = spilled_files(&leader).remove(0);
    std::fs::remove_file(first).unwrap();
    leader.step(&mut running, HOLD);
    leader.switch(&mut running, standby);
    assert_undisturbed(&mut leader, running);
}

#[test]
fn checkpoints_after_a_restore_refer_to_the_spilled_pieces() {
    // With less memory, the records would be aggregated into a new log meanwhile.
    let mut leader = spilling(WINDOWS[0], StateBackend::Heap, 2, (20_000, 1 << 21));
    let mut running = leader.start(1);
    (0..4).for_each(|_| leader.step(&mut running, TRIGGER));
    let before = spilled_files(&leader);
    let restored = leader.standby(1);
    leader.switch(&mut running, restored);
    leader.step(&mut running, TRIGGER);
    assert!(!before.is_empty() && before.iter().all(|file| leader.files().contains(file)), "{before:?}");
    assert_undisturbed(&mut leader, running);
}

#[test]
fn savepoint_has_the_spilled_panes_in_the_general_form() {
    for (program, &backend) in WINDOWS.into_iter().zip(BACKENDS.iter().cycle()) {
        let mut leader = spilling(program, backend, 3, (400, 8_000));
        let mut running = leader.start(2);
        (0..5).for_each(|_| leader.step(&mut running, TRIGGER));
        assert!(!spilled_files(&leader).is_empty());
        leader.step(&mut running, CheckpointAction::Trigger(CheckpointKind::Savepoint));
        assert!(spilled_files(&leader).is_empty() && leader.layers() == 1);
        let restored = leader.standby(3);
        leader.switch(&mut running, restored);
        leader.step(&mut running, TRIGGER);
        assert!(!spilled_files(&leader).is_empty(), "the restore spills again");
        assert_undisturbed(&mut leader, running);
    }
}

#[test]
fn windows_that_cannot_spill_take_over_spilled_panes() {
    for &backend in BACKENDS {
        let outputs = [1, 1 << 30].map(|bytes| {
            let mut leader = spilling(WINDOWS[1], backend, 4, (400, bytes));
            let mut running = leader.start(2);
            (0..5).for_each(|_| leader.step(&mut running, TRIGGER));
            leader.program = Program::Sliding { size: 600, slide: 300, lateness: 100 };
            let changed = leader.standby(3);
            leader.switch(&mut running, changed);
            (0..5).for_each(|_| leader.step(&mut running, TRIGGER));
            leader.finish(running)
        });
        let [spilled, resident] = outputs;
        let difference = spilled.iter().zip(&resident).find(|(spilled, resident)| spilled != resident);
        assert_eq!((difference, spilled.len()), (None, resident.len()), "{backend:?}");
        assert!(spilled.len() > 500, "{spilled:?}");
    }
}
