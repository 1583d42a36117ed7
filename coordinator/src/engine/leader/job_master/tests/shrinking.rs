//! Tests of jobs that double up after losing slots.

use std::time::Duration;

use tidemill_model::execution::{ExecutionState, Failure, FailureKind, TerminalState};
use tidemill_model::facts::MEMORY_LIMIT;

use super::{Harness, JobMasterEvent, host};
use crate::engine::fixture::failure;

const WAIT: Duration = Duration::from_secs(2);

/// Returns a job that has just begun to wait for the second of its two slots.
fn lacking(slot_wait: Option<Duration>) -> Harness {
    let mut harness = Harness::running();
    harness.master.settings.slot_wait = slot_wait;
    harness.step(JobMasterEvent::TaskManagerLost { task_manager: host(1), reason: "killed".to_owned() });
    harness.stopped(0);
    harness.tick_after(WAIT);
    assert_eq!(harness.status(), "RESTARTING");
    harness
}

#[test]
fn a_job_doubles_up_after_the_wait_unless_that_is_off() {
    let actions = lacking(Some(WAIT)).tick_after(WAIT);
    assert!(actions.contains("schedule v0[0]#1@tm-1/0 v0[1]#1@tm-1/0"), "{actions}");
    assert_eq!(lacking(None).tick_after(WAIT), "");
}

#[test]
fn a_new_job_waits_for_all_its_slots() {
    let mut harness = Harness::new();
    harness.master.settings.slot_wait = Some(WAIT);
    assert_eq!(harness.register(1, vec![]), "request 2 slots\n");
    assert_eq!(harness.tick_after(10 * WAIT), "");
}

#[test]
fn a_job_that_is_too_large_for_fewer_slots_waits() {
    for (message, status) in [(MEMORY_LIMIT, "RESTARTING"), ("killed", "RUNNING")] {
        let mut harness = lacking(Some(WAIT));
        harness.tick_after(WAIT);
        let cause = Failure { message: message.to_owned(), ..failure(FailureKind::ExecutorLost) };
        harness.change(0, 0, ExecutionState::Terminal(TerminalState::Failed(cause)));
        harness.stopped(1);
        harness.tick_after(WAIT);
        harness.tick_after(WAIT);
        assert_eq!(harness.status(), status);
    }
}
