//! Tests of how many rounds a successor loads before the job is held.

use std::time::Duration;

use tidemill_model::protocol::{PreparationOutcome, PreparationReport};
use tidemill_model::time::Timestamp;

use super::checkpoints::{SECOND, checkpointed};
use super::{Harness, JobMasterEvent, JobReport};
use crate::engine::fixture::task_manager;

fn answer(harness: &mut Harness, outcome: &PreparationOutcome) {
    for n in [1, 3] {
        let report = PreparationReport { job: harness.spec.id, serial: 1, outcome: outcome.clone() };
        harness.step(JobMasterEvent::Prepared { task_manager: task_manager(n).id, report });
    }
}

/// Begins to move a job with small state to a successor, which is ready to load.
fn moving() -> Harness {
    let mut harness = Harness::run(checkpointed());
    harness.stamp = Timestamp(1_000_000);
    harness.complete(1);
    for (n, attempts) in [(1, harness.running_reports(0)), (2, harness.running_reports(1)), (3, Vec::new())] {
        let report = JobReport { attempts, ..JobReport::default() };
        harness.step(JobMasterEvent::TaskManagerRegistered { location: task_manager(n), report });
    }
    harness.step(JobMasterEvent::DrainingChanged { task_manager: task_manager(2).id, draining: true });
    harness.grant_slots(&[(3, 0)]);
    answer(&mut harness, &PreparationOutcome::Ready);
    harness
}

/// Lets the successor's loads stay slow. Returns the last checkpoint before the hold.
fn last_round(barrier: Duration) -> u64 {
    let mut harness = moving();
    let mut checkpoint = 1;
    while harness.master.checkpoints.as_ref().is_some_and(|it| it.hold.is_none()) {
        checkpoint += 1;
        harness.tick_after(barrier);
        harness.complete(checkpoint);
        harness.tick_after(SECOND / 10);
        answer(&mut harness, &PreparationOutcome::Loaded);
    }
    checkpoint
}

#[test]
fn small_state_behind_slow_barriers_is_loaded_once() {
    assert_eq!(last_round(2 * SECOND), 3);
    assert!(last_round(SECOND / 10) > 5);
}

#[test]
fn change_that_times_out_points_to_the_status() {
    let mut harness = moving();
    harness.tick_after(61 * SECOND);
    let reason = harness.master.job().reshaping.history[0].reason.clone().unwrap();
    assert!(reason.contains("PREPARING had not ended; look in `tidemill status`"), "{reason}");
}
