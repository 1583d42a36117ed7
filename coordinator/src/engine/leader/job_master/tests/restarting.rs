//! Tests of restarting a panicked job master in the same epoch, and of restarting a job on another task manager.

use std::time::Duration;

use expect_test::expect;
use tidemill_model::execution::FailureKind;
use tidemill_model::slot::SlotId;

use super::{Harness, JobMasterEvent, granted_slots};
use crate::engine::fixture::task_manager;
use crate::engine::leader::SlotRequestId;

#[test]
fn restarted_job_master_releases_unknown_slots() {
    let mut harness = Harness::new();
    harness.step(JobMasterEvent::Started);
    harness.register(1, vec![]);
    harness.register(2, vec![]);
    let slots = [1, 2].map(|n| (SlotId { task_manager: task_manager(n).id, index: 0 }, SlotRequestId(7))).into();
    harness.check(
        JobMasterEvent::SlotsHeld { slots, last_request: SlotRequestId(7) },
        expect![[r#"
            return tm-1/0 tm-2/0
            request 2 slots
        "#]],
    );
    assert_eq!(harness.request, SlotRequestId(8));
    // A request made before `SlotsHeld` is still granted.
    harness.check(
        granted_slots(SlotRequestId(1), &[(1, 1), (2, 1)]),
        expect![[r#"
        return tm-1/1 tm-2/1
    "#]],
    );
    harness.grant();
    assert_eq!(harness.status(), "RUNNING");
}

#[test]
fn io_failure_gives_up_the_task_managers_slot() {
    let mut harness = Harness::running();
    let failed = harness.fail(0, 1, FailureKind::Io);
    expect![[r#"
        propose terminal v0[1]#0
        propose failover of v0[1]: input/output error: on task manager tm-2: broken
        tm-2 <- acknowledge v0[1]#0
        tm-1 <- cancel v0[0]#0 v1[0]#0
        tm-2 <- cancel v1[1]#0
        tm-2 <- acknowledge v0[1]#0
        return tm-2/0
    "#]]
    .assert_eq(&failed);
    expect![[r#"
        tm-1 <- acknowledge v0[0]#0
        tm-2 <- acknowledge v0[1]#0
        tm-1 <- acknowledge v1[0]#0
        tm-2 <- acknowledge v1[1]#0
        request 1 slots
    "#]]
    .assert_eq(&(harness.stopped(0) + &harness.tick_after(Duration::from_secs(60))));
}
