//! Tests of committing, failing and cancelling a job.

use std::time::Duration;

use expect_test::expect;
use tidemill_model::execution::{ExecutionState, FailureKind, TerminalState};
use tidemill_model::time::Timestamp;

use super::{CommandBody, FinalizationKind, FinalizationReport, Harness, JobMasterEvent, Response};
use crate::engine::fixture::{finished, task_manager};
use crate::engine::replicated::TerminalJobStatus;

#[test]
fn job_commits_after_its_tasks_finish_and_then_ends() {
    let mut harness = Harness::running();
    for (vertex, subtask) in [(0, 0), (0, 1), (1, 0)] {
        harness.change(vertex, subtask, ExecutionState::Terminal(finished()));
    }
    let last = harness.change(1, 1, ExecutionState::Terminal(finished()));
    expect![[r#"
        propose terminal v1[1]#0
        tm-2 <- acknowledge v1[1]#0
        propose StartCommitting
        tm-1 <- commit #0
    "#]]
    .assert_eq(&last);
    assert_eq!(harness.status(), "COMMITTING");
    let committed = harness.finalized(1, FinalizationKind::Commit, None);
    expect![[r#"
        propose end Finished
        tm-1 <- release
        tm-2 <- release
        release slots
        ended
    "#]]
    .assert_eq(&committed);
    assert_eq!(harness.status(), "FINISHED");
}

#[test]
fn panic_fails_the_job_and_removes_staged_output() {
    let mut harness = Harness::running();
    let failed = harness.fail(1, 0, FailureKind::Panic);
    expect![[r#"
        propose terminal v1[0]#0
        propose failover of v1[0]: panic: on task manager tm-1: broken
        tm-1 <- acknowledge v1[0]#0
        tm-1 <- cancel v0[0]#0
        tm-2 <- cancel v0[1]#0 v1[1]#0
    "#]]
    .assert_eq(&failed);
    let mut stopped = String::new();
    for (vertex, subtask) in [(0, 0), (0, 1), (1, 1)] {
        stopped += &harness.change(vertex, subtask, ExecutionState::Terminal(TerminalState::Canceled));
    }
    expect![[r#"
        propose terminal v0[0]#0
        tm-1 <- acknowledge v0[0]#0
        propose terminal v0[1]#0
        tm-2 <- acknowledge v0[1]#0
        propose terminal v1[1]#0
        tm-1 <- abort
        tm-2 <- acknowledge v1[1]#0
    "#]]
    .assert_eq(&stopped);
    let aborted = harness.finalized(1, FinalizationKind::Abort, None);
    expect![[r#"
        propose end Failed
        tm-1 <- release
        tm-2 <- release
        release slots
        ended
    "#]]
    .assert_eq(&aborted);
    assert_eq!(harness.status(), "FAILED");
}

#[test]
fn a_commit_is_repeated_elsewhere_when_its_task_manager_is_lost() {
    let mut harness = Harness::running();
    for (vertex, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        harness.change(vertex, subtask, ExecutionState::Terminal(finished()));
    }
    let lost = JobMasterEvent::TaskManagerLost { task_manager: task_manager(1).id, reason: "gone".into() };
    harness.check(
        lost,
        expect![[r#"
        tm-2 <- commit #0
    "#]],
    );
    assert_eq!(harness.status(), "COMMITTING");
}

#[test]
fn a_commit_that_cannot_succeed_fails_the_job() {
    let mut harness = Harness::running();
    for (vertex, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        harness.change(vertex, subtask, ExecutionState::Terminal(finished()));
    }
    let failed = harness.finalized(1, FinalizationKind::Commit, Some(FailureKind::InvalidInput));
    expect![[r#"
        propose fail: invalid input: broken
        tm-1 <- abort
    "#]]
    .assert_eq(&failed);
}

#[test]
fn a_cancelled_job_stops_its_tasks_first() {
    let mut harness = Harness::running();
    let body = CommandBody::CancelJob { job: harness.spec.id };
    let cancel = JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done };
    harness.check(
        cancel,
        expect![[r#"
        tm-1 <- cancel v0[0]#0 v1[0]#0
        tm-2 <- cancel v0[1]#0 v1[1]#0
    "#]],
    );
    assert_eq!(harness.tick_after(Duration::from_secs(60)), "");
    assert_eq!(harness.status(), "CANCELLING");
}

#[test]
fn failed_cleanup_does_not_block_a_cancellation() {
    let mut harness = Harness::running();
    let body = CommandBody::CancelJob { job: harness.spec.id };
    harness.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done });
    let mut told = String::new();
    for (vertex, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        told += &harness.change(vertex, subtask, ExecutionState::Terminal(TerminalState::Canceled));
    }
    assert!(told.contains("tm-1 <- abort\n"), "{told}");
    let told = harness.finalized(1, FinalizationKind::Abort, Some(FailureKind::InvalidArtifact));
    assert_eq!(told, "tm-2 <- abort\n");
    let told = harness.finalized(2, FinalizationKind::Abort, Some(FailureKind::ExecutorLost));
    assert!(told.starts_with("propose end Canceled\n"), "{told}");
    assert_eq!(harness.status(), "CANCELED");
}

#[test]
fn a_job_cancelled_before_it_had_slots_ends_at_once() {
    let mut harness = Harness::new();
    harness.step(JobMasterEvent::Started);
    let body = CommandBody::CancelJob { job: harness.spec.id };
    let cancel = JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done };
    harness.check(
        cancel,
        expect![[r#"
        propose end Canceled
        release slots
        ended
    "#]],
    );
    assert_eq!(harness.status(), "CANCELED");
}

#[test]
fn job_cancelled_during_the_restart_delay_does_not_wait_for_tasks() {
    let mut harness = Harness::running();
    harness.fail(0, 0, FailureKind::ExecutorLost);
    harness.stopped(0);
    let body = CommandBody::CancelJob { job: harness.spec.id };
    let cancel = JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done };
    harness.check(
        cancel,
        expect![[r#"
        tm-1 <- abort
    "#]],
    );
}

#[test]
fn output_commit_is_resent_on_reconnect() {
    let mut harness = Harness::running();
    for (vertex, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        harness.change(vertex, subtask, ExecutionState::Terminal(finished()));
    }
    assert_eq!(harness.register(2, vec![]), "");
    assert_eq!(harness.register(1, vec![]), "tm-1 <- commit #0\n");
    harness.finalized(1, FinalizationKind::Commit, None);
    assert_eq!(harness.status(), "FINISHED");
}

#[test]
fn output_abort_is_resent_on_reconnect() {
    let mut harness = Harness::running();
    harness.fail(0, 0, FailureKind::ExecutorLost);
    harness.stopped(0);
    let body = CommandBody::CancelJob { job: harness.spec.id };
    harness.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done });
    assert_eq!(harness.register(1, vec![]), "tm-1 <- abort\n");
    harness.finalized(1, FinalizationKind::Abort, None);
    assert_eq!(harness.status(), "CANCELED");
}

#[test]
fn cancellation_also_stops_replaced_attempts() {
    let mut harness = Harness::running();
    harness.fail(0, 0, FailureKind::ExecutorLost);
    let body = CommandBody::CancelJob { job: harness.spec.id };
    let mut replica = harness.master.job().clone();
    let response = replica.apply(&body, Timestamp(9));
    harness.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response });
    // Both sessions broke and lost the `Cancel`. Only the attempts on task manager 1 have stopped anyway.
    let reports = harness.running_reports(1);
    assert_eq!(harness.register(2, reports), "tm-2 <- cancel v0[1]#0 v1[1]#0\n");
    harness.register(1, vec![]);
    let ended = harness.stopped(0);
    assert!(ended.contains("<- abort"), "{ended}");
}

#[test]
fn cleanup_is_repeated_when_a_lost_task_manager_returns() {
    let mut harness = Harness::running();
    let body = CommandBody::CancelJob { job: harness.spec.id };
    harness.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done });
    for vertex in [0, 1] {
        harness.change(vertex, 0, ExecutionState::Terminal(TerminalState::Canceled));
    }
    let asked =
        harness.step(JobMasterEvent::TaskManagerLost { task_manager: super::host(1), reason: "silent".to_owned() });
    assert!(asked.ends_with("tm-1 <- abort\n"), "{asked}");
    let reports = harness.running_reports(1);
    assert_eq!(harness.register(2, reports), "tm-2 <- cancel v0[1]#0 v1[1]#0\n");
    assert_eq!(harness.finalized(1, FinalizationKind::Abort, None), "", "it knows nothing of what tm-2 has staged");
    let mut told = String::new();
    for vertex in [0, 1] {
        told += &harness.change(vertex, 1, ExecutionState::Terminal(TerminalState::Canceled));
    }
    assert!(told.contains("tm-1 <- abort\n"), "{told}");
    harness.finalized(1, FinalizationKind::Abort, None);
    assert_eq!(harness.status(), "CANCELED");
}

#[test]
fn output_staged_during_cancellation_is_removed_before_cleanup_ends() {
    let mut harness = Harness::running();
    let job = harness.spec.id;
    let body = CommandBody::CancelJob { job };
    let response = Response::Done;
    harness.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response: response.clone() });
    for vertex in [0, 1] {
        harness.change(vertex, 0, ExecutionState::Terminal(TerminalState::Canceled));
    }
    harness.step(JobMasterEvent::TaskManagerLost { task_manager: super::host(1), reason: "silent".to_owned() });
    // A lost task manager returns before the proposal is applied.
    let report = FinalizationReport { job, kind: FinalizationKind::Abort, failure: None };
    let done = JobMasterEvent::Finalized { task_manager: super::host(0), report };
    assert_eq!(harness.step_unapplied(done), "propose end Canceled\n");
    let reports = harness.running_reports(1);
    assert_eq!(harness.register(2, reports), "tm-2 <- cancel v0[1]#0 v1[1]#0\n");
    let body = CommandBody::EndJob { job, ending: TerminalJobStatus::Canceled, history_size: 9 };
    let ended = harness.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response });
    assert_eq!(ended, "tm-1 <- abort\n");
    let released = harness.finalized(1, FinalizationKind::Abort, None);
    assert_eq!(released, "tm-1 <- release\ntm-2 <- release\nrelease slots\nended\n");
}

#[test]
fn too_old_program_fails_its_job_once_and_retains_the_checkpoint() {
    use tidemill_model::checkpoint::{CheckpointKind, CheckpointSettings, ExternalizedRetention, SubtaskState};
    use tidemill_model::facts::FailureCause;
    use tidemill_model::id::{AttemptNumber, CheckpointId};

    let mut job = Harness::running_job();
    let externalized = ExternalizedRetention::DeleteOnEnd;
    job.spec.settings.checkpointing = Some(CheckpointSettings { externalized, ..CheckpointSettings::default() });
    let id = CheckpointId(1);
    let completion = CommandBody::CompleteCheckpoint {
        job: job.spec.id,
        id,
        attempts: job.spec.graph.execution_vertices().map(|subtask| (subtask, AttemptNumber(0))).collect(),
        states: job.spec.graph.execution_vertices().map(|subtask| (subtask, SubtaskState::default())).collect(),
        duration: Duration::ZERO,
        kind: CheckpointKind::Periodic,
    };
    job.apply(&CommandBody::ReserveCheckpoints { job: job.spec.id, upto: id }, Timestamp(3));
    assert_eq!(job.apply(&completion, Timestamp(4)), Response::Done);
    let mut harness = Harness::inherit(job);
    harness.register(1, harness.running_reports(0));
    harness.register(2, harness.running_reports(1));

    let too_old =
        crate::engine::fixture::failure(FailureKind::InvalidArtifact).with_cause(&FailureCause::ProgramTooOld);
    let mut actions = String::new();
    for (vertex, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        actions += &harness.change(vertex, subtask, ExecutionState::Terminal(TerminalState::Failed(too_old.clone())));
    }
    assert!(actions.contains("propose EndUnpublished") && !actions.contains("<- abort"), "{actions}");
    let job = harness.master.job();
    assert_eq!((job.status.name(), job.restarts, job.checkpoints.latest()), ("FAILED", 0, Some(id)));
    assert!(job.old_program_failure().is_some());
}
