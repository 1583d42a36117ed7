//! Tests that a failover leaves other regions running.

use std::time::Duration;

use expect_test::expect;
use tidemill_model::execution::{ExecutionState, FailureKind, TerminalState};
use tidemill_model::id::AttemptNumber;
use tidemill_model::protocol::ExecutorProcess;
use tidemill_model::restart::RestartStrategy;
use tidemill_model::time::{Instant, Timestamp};

use super::{Harness, JobMasterAction, JobMasterEvent, host, pipelines};
use crate::engine::fixture::{attempt, failure, finished, report, spec};
use crate::engine::replicated::{CommandBody, JobState, Response};

#[test]
fn only_the_failed_region_restarts() {
    let mut harness = Harness::run(pipelines());
    expect![[r#"
        propose terminal v0[1]#0
        propose failover of v0[1]: executor lost: on task manager tm-2: broken
        tm-2 <- acknowledge v0[1]#0
        tm-2 <- cancel v1[1]#0
        tm-2 <- acknowledge v0[1]#0
    "#]]
    .assert_eq(&harness.fail(0, 1, FailureKind::ExecutorLost));
    assert_eq!(harness.status(), "RESTARTING");
    let stopped = ExecutionState::Terminal(finished());
    let stopped = report(attempt(&harness.spec, 1, 1, 0), stopped);
    harness.step(JobMasterEvent::AttemptChanged { task_manager: host(1), report: stopped });
    expect![[r#"
        propose schedule v0[1]#1@tm-2/0 v1[1]#1@tm-2/0
        tm-2 <- deploy v0[1]#1 v1[1]#1
    "#]]
    .assert_eq(&harness.tick_after(Duration::from_secs(1)));
    assert_eq!(harness.status(), "RUNNING");
    let numbers: Vec<u32> =
        harness.master.job().schedule.iter().flat_map(|s| s.attempts.values().map(|a| a.attempt.0)).collect();
    assert_eq!(numbers, [0, 1, 0, 1]);
}

#[test]
fn status_shows_the_process_of_each_attempt() {
    let mut harness = Harness::run(pipelines());
    let process = |attempt, process_id| JobMasterEvent::ExecutorStarted {
        task_manager: host(1),
        executor: ExecutorProcess { job: spec(5).id, attempt: AttemptNumber(attempt), process_id },
    };
    harness.step(process(0, 70));
    harness.step(process(1, 71));
    let processes: Vec<Option<u32>> = harness.master.observe().iter().map(|attempt| attempt.process_id).collect();
    assert_eq!(processes, [None, Some(70), None, Some(70)]);
}

#[test]
fn regions_failing_within_one_restart_delay_restart_together() {
    let mut harness = Harness::run(pipelines());
    harness.fail(0, 1, FailureKind::ExecutorLost);
    harness.fail(1, 0, FailureKind::ExecutorLost);
    assert_eq!(harness.master.job().awaiting.len(), 4);
    harness.stopped(0);
    expect![[r#"
        propose schedule v0[0]#1@tm-1/0 v0[1]#1@tm-2/0 v1[0]#1@tm-1/0 v1[1]#1@tm-2/0
        tm-1 <- deploy v0[0]#1 v1[0]#1
        tm-2 <- deploy v0[1]#1 v1[1]#1
    "#]]
    .assert_eq(&harness.tick_after(Duration::from_secs(1)));
}

#[test]
fn one_crash_across_several_regions_counts_as_one_failure() {
    let mut spec = pipelines();
    let interval = Duration::from_secs(60);
    let delay = Duration::from_secs(1);
    spec.settings.restart = RestartStrategy::FailureRate { failures_max: 1, interval, delay };
    let mut harness = Harness::run(spec);
    harness.fail(0, 1, FailureKind::ExecutorLost);
    harness.now += delay / 2;
    harness.fail(0, 0, FailureKind::ExecutorLost);
    harness.stopped(0);
    assert_eq!((harness.status(), harness.master.job().restarts), ("RESTARTING", 1));
    harness.tick_after(delay / 2);
    assert_eq!(harness.status(), "RUNNING", "the pause has not begun again");
    harness.fail(0, 1, FailureKind::ExecutorLost);
    assert_eq!(harness.status(), "FAILING", "the next crash is one too many");
}

#[test]
fn failure_during_a_relocation_counts_for_the_restart_strategy() {
    let mut job = Harness::run(pipelines()).master.job().clone();
    job.spec.settings.restart = RestartStrategy::None;
    let leaving = [attempt(&job.spec, 0, 1, 0).vertex].into();
    let relocate = CommandBody::Relocate { job: job.spec.id, leaving, reason: "tm-2 is draining".into() };
    assert_eq!(job.apply(&relocate, Timestamp(9)), Response::Done);
    let failed = [attempt(&job.spec, 0, 0, 0).vertex].into();
    let cause = failure(FailureKind::ExecutorLost);
    assert_eq!(job.apply(&CommandBody::FailOver { job: job.spec.id, failed, cause }, Timestamp(9)), Response::Done);
    assert_eq!(job.status.name(), "FAILING");
}

#[test]
fn further_failures_in_a_region_cause_no_second_failover() {
    let mut harness = Harness::run(spec(5));
    let failed = |harness: &Harness, vertex, kind| {
        let state = ExecutionState::Terminal(TerminalState::Failed(failure(kind)));
        let report = report(attempt(&harness.spec, vertex, 0, 0), state);
        JobMasterEvent::AttemptChanged { task_manager: host(0), report }
    };
    let first = failed(&harness, 0, FailureKind::ExecutorLost);
    let decided = harness.master.step(Instant::default(), first);
    let [JobMasterAction::Propose(_), JobMasterAction::Propose(body @ CommandBody::FailOver { .. })] = &decided[..]
    else {
        panic!("the end and the failover are proposed: {decided:?}");
    };
    let second = failed(&harness, 1, FailureKind::ConnectionLost);
    assert_eq!(harness.master.step(Instant::default(), second).len(), 1, "its end is proposed, and nothing else");
    let applied = JobMasterEvent::Applied { body: body.clone(), stamp: Timestamp(9), response: Response::Done };
    let actions = harness.step(applied);
    assert!(!actions.contains("failover"), "{actions}");
    assert!(!harness.tick_after(Duration::from_secs(1)).contains("failover"));
    assert_eq!(harness.master.job().restarts, 1);
}

#[test]
fn finished_region_is_not_rerun_after_a_task_manager_loss() {
    let mut harness = Harness::run(pipelines());
    for vertex in [0, 1] {
        harness.change(vertex, 1, ExecutionState::Terminal(finished()));
    }
    let lost = JobMasterEvent::TaskManagerLost { task_manager: host(1), reason: "gone".into() };
    assert_eq!(harness.step(lost), "");
    assert_eq!(harness.status(), "RUNNING");
}

#[test]
fn new_leader_adopts_one_region_and_replaces_the_other() {
    let mut former = Harness::run(pipelines());
    former.fail(0, 1, FailureKind::ExecutorLost);
    let mut harness = Harness::inherit(former.master.job().clone());
    expect![[r#"
        request 1 slots
    "#]]
    .assert_eq(&harness.step(JobMasterEvent::Started));
    let running = harness.running_reports(0);
    harness.register(1, running);
    // The attempt's release or cancellation was lost with the previous leader.
    let zombie = vec![report(attempt(&harness.spec, 1, 1, 0), ExecutionState::Running)];
    expect![[r#"
        tm-2 <- release
    "#]]
    .assert_eq(&harness.register(2, zombie));
    let job: &JobState = harness.master.job();
    assert_eq!((job.status.name(), job.restarts, job.awaiting.len()), ("RESTARTING", 1, 2));
    expect![[r#"
        propose schedule v0[1]#1@tm-2/1 v1[1]#1@tm-2/1
        tm-2 <- deploy v0[1]#1 v1[1]#1
    "#]]
    .assert_eq(&harness.grant_slots(&[(2, 1)]));
}
