//! Tests of stopping a job without losing its progress.

use std::time::Duration;

use tidemill_model::checkpoint::{CheckpointKind, CheckpointOutcome, CheckpointSettings, ExternalizedRetention};
use tidemill_model::execution::{ExecutionState, TerminalState};
use tidemill_model::id::CheckpointId;
use tidemill_model::job::{JobStatus, StopMode};
use tidemill_model::reshape::{ProgramChange, ReshapeRequest, ReshapeTarget};
use tidemill_model::time::Timestamp;

use expect_test::expect;
use uuid::Uuid;

use super::checkpoints::{ALL, SECOND, checkpointed, reported};
use super::{CommandBody, Harness, JobMasterEvent, JobState, Response};
use crate::engine::leader::checkpoint_coordinator::SavepointLease;
use crate::engine::leader::job_master::StorageResponse;
use crate::engine::replicated::{Garbage, ReshapeCommand, TerminalJobStatus};

pub(super) const SAVEPOINT_WANTED: JobMasterEvent = JobMasterEvent::SavepointWanted { newer_than: None };

impl Harness {
    fn want_stop(&mut self, how: StopMode) -> String {
        let body = CommandBody::StopJob { job: self.spec.id, how };
        self.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done })
    }
}

#[test]
fn one_log_entry_completes_the_savepoint_and_suspends_the_job() {
    let mut harness = Harness::run(checkpointed());
    harness.complete(1);
    expect![[r#"
        tm-1 <- trigger stop checkpoint 2 v0[0]#0 v1[0]#0
        tm-2 <- trigger stop checkpoint 2 v0[1]#0 v1[1]#0
    "#]]
    .assert_eq(&harness.want_stop(StopMode::Suspend));
    ALL[..3].iter().for_each(|&place| assert_eq!(harness.acknowledge(place, 0, 2), ""));
    assert_eq!(harness.status(), "RUNNING");
    expect![[r#"
        propose complete checkpoint 2
        tm-1 <- notify checkpoint 2 v0[0]#0 v1[0]#0
        tm-2 <- notify checkpoint 2 v0[1]#0 v1[1]#0
        tm-1 <- cancel v0[0]#0 v1[0]#0
        tm-2 <- cancel v0[1]#0 v1[1]#0
    "#]]
    .assert_eq(&harness.acknowledge(ALL[3], 0, 2));
    let job = harness.master.job();
    assert_eq!((job.status.clone(), job.suspended_at), (JobStatus::Cancelling, Some(CheckpointId(2))));
    ALL.iter().for_each(|&(v, s)| drop(harness.change(v, s, ExecutionState::Terminal(TerminalState::Canceled))));
    assert_eq!(harness.latest(), Some(2), "it is gone on from");
}

#[test]
fn stop_is_withdrawn_after_three_failed_savepoints() {
    let mut harness = Harness::run(checkpointed());
    harness.want_stop(StopMode::Suspend);
    for checkpoint in [1, 3, 5] {
        assert_eq!(harness.master.job().stop, Some(StopMode::Suspend));
        harness.complete(checkpoint);
        let outcome = CheckpointOutcome::Declined("a key group is too large".to_owned());
        let report = reported(&harness.spec, (0, 0), 0, checkpoint + 1, outcome);
        harness.step(JobMasterEvent::CheckpointReported { report });
        harness.tick_after(SECOND);
    }
    assert_eq!(harness.master.job().stop, None);
    let cause = harness.master.job().history.last().unwrap().withdrawn_stop().unwrap();
    assert!(cause.message.contains("a key group is too large"), "{cause}");
    let settings = harness.master.job().spec.settings.checkpointing.as_ref().unwrap();
    assert_eq!(settings.externalized, ExternalizedRetention::RetainOnEnd);
    harness.complete(7);
    let next = harness.tick_after(SECOND);
    assert!(next.contains("trigger checkpoint 8"), "{next}");
    assert_eq!(harness.status(), "RUNNING");
}

#[test]
fn declined_upgrade_is_abandoned_with_the_reason() {
    let mut harness = Harness::run(checkpointed());
    let request = ReshapeRequest::new(Uuid::from_u128(7), ReshapeTarget::Program(ProgramChange::default()));
    let body = CommandBody::Reshape { job: harness.spec.id, command: ReshapeCommand::Request(Box::new(request)) };
    harness.step(JobMasterEvent::Applied { body, stamp: Timestamp(9), response: Response::Done });
    for checkpoint in [1, 3, 5] {
        assert!(harness.master.job().reshaping.pending.is_some());
        harness.complete(checkpoint);
        let outcome = CheckpointOutcome::Declined("a key group is too large".to_owned());
        let report = reported(&harness.spec, (0, 0), 0, checkpoint + 1, outcome);
        harness.step(JobMasterEvent::CheckpointReported { report });
        harness.tick_after(SECOND);
    }
    let ended = harness.master.job().reshaping.history.back().unwrap();
    assert!(ended.reason.as_ref().is_some_and(|reason| reason.contains("a key group is too large")), "{ended:?}");
    assert_eq!(harness.status(), "RUNNING");
}

#[test]
fn savepoint_timeout_leaves_the_job_running() {
    let mut spec = checkpointed();
    // The default tolerates no failed checkpoint.
    spec.settings.checkpointing.as_mut().expect("it takes some").failures_tolerable = 0;
    let mut harness = Harness::run(spec);
    harness.complete(1);
    harness.want_stop(StopMode::Suspend);
    for (savepoint, checkpoint) in [(2, 3), (4, 5)] {
        let aborted = harness.tick_after(SECOND * 5);
        assert!(aborted.contains(&format!("abort checkpoint {savepoint}")), "{aborted}");
        let next = format!("{aborted}{}", harness.tick_after(SECOND));
        assert!(next.contains(&format!("trigger checkpoint {checkpoint}")), "{next}");
        harness.complete(checkpoint);
        assert_eq!((harness.status(), harness.latest()), ("RUNNING", Some(checkpoint)));
    }
    // The stop request is still in effect.
    ALL.iter().for_each(|&place| drop(harness.acknowledge(place, 0, 6)));
    assert_eq!(harness.master.job().suspended_at, Some(CheckpointId(6)));
}

#[test]
fn savepoint_starts_at_once_and_leaves_the_job_running() {
    let mut harness = Harness::run(checkpointed());
    harness.complete(1);
    let wanted = harness.step(SAVEPOINT_WANTED);
    assert!(wanted.contains("trigger savepoint checkpoint 2"), "{wanted}");
    assert_eq!(harness.step(SAVEPOINT_WANTED), "", "it is under way");
    harness.complete(2);
    assert_eq!(harness.status(), "RUNNING");
    let periodic = harness.tick_after(SECOND);
    assert!(periodic.contains("trigger checkpoint 3"), "{periodic}");
    harness.complete(3);
    let checkpoints = &harness.master.job().checkpoints;
    let kinds: Vec<_> = checkpoints.completed.values().map(|completed| (completed.id.0, completed.kind)).collect();
    assert_eq!(
        kinds,
        [(2, CheckpointKind::Savepoint), (3, CheckpointKind::Periodic)],
        "a client may be copying the savepoint"
    );
    assert!(harness.master.job().spec.settings.checkpointing.as_ref().is_some_and(|settings| settings.retained == 1));
}

#[test]
fn repeated_savepoint_request_takes_no_second_savepoint() {
    let mut harness = Harness::run(checkpointed());
    harness.complete(1);
    let wanted = |than| JobMasterEvent::SavepointWanted { newer_than: Some(CheckpointId(than)) };
    let first = harness.step(wanted(0));
    assert!(first.contains("trigger savepoint checkpoint 2"), "{first}");
    harness.complete(2);
    assert_eq!(harness.step(wanted(0)), "", "it is there");
    let second = harness.step(wanted(2));
    assert!(second.contains("trigger savepoint checkpoint 3"), "{second}");
}

#[test]
fn savepoint_is_retained_until_its_copy_completes() {
    let mut harness = Harness::run(checkpointed());
    harness.complete(1);
    harness.step(SAVEPOINT_WANTED);
    harness.complete(2);
    let gone = ["1/_metadata", "1/0-0", "1/0-1", "1/1-0", "1/1-1"].map(str::to_owned).to_vec();
    harness.step(JobMasterEvent::StorageAnswered(StorageResponse::Deleted(Garbage::Files(gone))));
    let copy =
        |time| JobMasterEvent::SavepointKept(SavepointLease { copy: Uuid::nil(), checkpoint: CheckpointId(2), time });
    harness.step(copy(SECOND * 30));
    harness.step(SAVEPOINT_WANTED);
    ALL.iter().for_each(|&place| drop(harness.acknowledge(place, 0, 3)));
    let told: String = ALL.iter().map(|&place| harness.notified(place, 3)).collect();
    assert_eq!(told, "propose notified 3\n", "nothing is deleted");
    let mut silent = harness.master.job().clone();
    assert_eq!(harness.step(copy(Duration::ZERO)), "delete 2/_metadata 2/0-0 2/0-1 2/1-0 2/1-1\n");

    // A new leader does not know of the copy yet, and the copy outlives the job.
    let cancel = CommandBody::CancelJob { job: harness.spec.id };
    silent.apply(&cancel, Timestamp(9));
    silent.apply(
        &CommandBody::EndJob { job: harness.spec.id, ending: TerminalJobStatus::Canceled, history_size: 9 },
        Timestamp(9),
    );
    let mut next = Harness::inherit(silent);
    assert!(!next.tick_after(SECOND).contains("delete"), "it may be under way");
    next.step(copy(SECOND * 30));
    assert!(!next.tick_after(SECOND * 29).contains("delete"));
    assert_eq!(next.tick_after(SECOND), "delete the folder\n", "a client that was killed says nothing");
}

#[test]
fn job_without_checkpoints_can_be_drained_but_not_suspended() {
    let mut harness = Harness::running();
    let mut replica: JobState = harness.master.job().clone();
    let suspend = CommandBody::StopJob { job: harness.spec.id, how: StopMode::Suspend };
    assert!(matches!(replica.apply(&suspend, Timestamp(9)), Response::Refused { .. }));
    expect![[r#"
        tm-1 <- drain checkpoint 0 v0[0]#0 v1[0]#0
        tm-2 <- drain checkpoint 0 v0[1]#0 v1[1]#0
    "#]]
    .assert_eq(&harness.want_stop(StopMode::Drain));
    assert_eq!(harness.tick_after(SECOND), "", "all have been told");
}

#[test]
fn stop_request_survives_a_leader_change_and_a_failure() {
    let mut spec = checkpointed();
    spec.settings.checkpointing = Some(CheckpointSettings { interval: SECOND * 60, ..CheckpointSettings::default() });
    let mut harness = Harness::run(spec);
    harness.complete(1);
    harness.want_stop(StopMode::Suspend);
    let mut harness = Harness::inherit(harness.master.job().clone());
    let registered: String = [1, 2]
        .into_iter()
        .map(|n| {
            let reports = harness.running_reports(u32::try_from(n - 1).expect("small"));
            harness.register(n, reports)
        })
        .collect();
    assert!(registered.contains("trigger stop checkpoint"), "{registered}");
}
