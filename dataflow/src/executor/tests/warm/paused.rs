//! Tests of barriers that pass while timers or windows fire.

use super::*;

const TUMBLING: Program = Program::Sliding { size: 200, slide: 200, lateness: 0 };
const SLIDING: Program = Program::Sliding { size: 600, slide: 100, lateness: 0 };

/// Takes a checkpoint behind two steps whose results are slow. The second step's records overtake due timers.
fn slow_steps(leader: &mut Leader, running: &mut Generation, action: CheckpointAction) {
    leader
        .surroundings
        .result_ms
        .store(if matches!(leader.program, Program::ManyTimers) { 2 } else { 30 }, Ordering::SeqCst);
    leader.release();
    leader.step(running, action);
    leader.surroundings.result_ms.store(0, Ordering::SeqCst);
}

fn hold_while_firing(leader: &mut Leader, running: &mut Generation, standby: &mut Generation, kind: CheckpointKind) {
    for _ in 0..20 {
        // A store that gets its first timers between two rounds declines the second.
        if !matches!(leader.program, Program::ManyTimers) {
            leader.step(running, ROUND);
            slow_steps(leader, running, ROUND);
            // An obstacle only makes the start cold.
            leader.load(standby);
        }
        slow_steps(leader, running, CheckpointAction::Hold(kind));
        if leader.index()[0] == PAUSED {
            return;
        }
        running.tell(CheckpointAction::Resume, 0);
    }
    panic!("no barrier has passed a firing of {:?}", leader.program);
}

/// Hands each program over in the midst of a firing: on each backend, and with a successor whose state spills.
fn check(programs: &[Program], is_punctual: bool) {
    let seeds = std::env::var("TIDEMILL_WARM_SEEDS").map_or(1, |seeds| seeds.parse().unwrap());
    let run = |program, backend, seed| {
        let mut leader = Leader::new(program, backend, seed, RECORDS);
        leader.surroundings.is_punctual = is_punctual;
        let mut running = leader.start(2);
        for _ in 0..5 {
            leader.step(&mut running, TRIGGER);
        }
        let periodic = CheckpointKind::Periodic;
        for (parallelism, state_bytes, kind) in
            [(1, None, periodic), (2, Some(1), periodic), (1, Some(1), periodic), (3, None, CheckpointKind::Savepoint)]
        {
            leader.state_bytes = state_bytes;
            let mut standby = leader.standby(parallelism);
            hold_while_firing(&mut leader, &mut running, &mut standby, kind);
            leader.switch(&mut running, standby);
        }
        assert_undisturbed(&mut leader, running);
    };
    for seed in 0..seeds {
        // The jobs mostly sleep.
        std::thread::scope(|scope| {
            for &program in programs {
                for &backend in BACKENDS {
                    scope.spawn(move || run(program, backend, seed));
                }
            }
        });
    }
}

#[test]
fn barrier_passes_between_timers() {
    check(&[Program::Process(None), Program::ManyTimers, Program::Sorted], true);
}

#[test]
fn barrier_passes_between_results_of_windows() {
    let with_lateness = Program::Sliding { size: 300, slide: 150, lateness: 250 };
    check(&[TUMBLING, SLIDING, with_lateness, Program::Sessions { lateness: 0 }, Program::EarlyFiring], true);
}

#[test]
fn records_stay_late_while_the_firing_pauses() {
    check(&[TUMBLING, SLIDING, Program::Sessions { lateness: 0 }, Program::Sessions { lateness: 200 }], false);
}

#[test]
fn restart_repeats_no_result_of_a_paused_firing() {
    let mut leader = Leader::new(Program::Sessions { lateness: 0 }, StateBackend::Heap, 1, RECORDS);
    leader.surroundings.is_punctual = true;
    let mut running = leader.start(1);
    for _ in 0..5 {
        leader.step(&mut running, TRIGGER);
    }
    while leader.index()[0] != PAUSED {
        assert!(leader.checkpoint < 40, "no barrier has passed a firing");
        slow_steps(&mut leader, &mut running, TRIGGER);
    }
    let restored = leader.standby(1);
    leader.switch(&mut running, restored);
    assert_undisturbed(&mut leader, running);
}

#[test]
fn changed_windows_count_each_due_record_once() {
    check_change(TUMBLING, Program::Sliding { size: 1_000, slide: 1_000, lateness: 0 });
    for gap in [50, 300] {
        check_change(Program::SessionsWithGap(150), Program::SessionsWithGap(gap));
    }
}

fn check_change(before: Program, after: Program) {
    let total = |output: Vec<String>| -> u64 {
        output.iter().map(|line| line.trim_matches('"').rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    };
    let mut leader = Leader::new(before, StateBackend::Heap, 1, RECORDS);
    leader.surroundings.is_punctual = true;
    // Spilled panes stay in their logs after they have fired.
    leader.state_bytes = matches!(before, Program::Sliding { .. }).then_some(1);
    let mut running = leader.start(2);
    leader.program = after;
    let mut standby = leader.standby(3);
    hold_while_firing(&mut leader, &mut running, &mut standby, CheckpointKind::Savepoint);
    leader.switch(&mut running, standby);
    leader.step(&mut running, TRIGGER);

    let mut plain = Leader::new(before, StateBackend::Heap, 1, RECORDS);
    plain.surroundings.is_punctual = true;
    let mut undisturbed = plain.start(1);
    while plain.checkpoint < leader.checkpoint {
        plain.step(&mut undisturbed, TRIGGER);
    }
    assert_eq!(total(leader.finish(running)), total(plain.finish(undisturbed)));
}
