//! Tests of failures to publish a finished job's output.

use std::time::Duration;

use tidemill_model::checkpoint::CompletedCheckpoint;
use tidemill_model::execution::{ExecutionState, FailureKind, TerminalState};
use tidemill_model::job::{JobSpec, JobStatus};
use tidemill_model::restart::RestartStrategy;

use super::checkpoints::{ALL, SECOND, checkpointed, last_snapshot};
use super::{FinalizationKind, FinalizationReport, Harness, JobMasterEvent};
use crate::engine::fixture::{failure, finished, spec, task_manager};
use crate::engine::leader::job_master::StorageResponse;
use crate::engine::leader::message::JobReport;

/// The pause of the fixture's restart strategy, which allows three restarts.
const PAUSE: Duration = Duration::from_millis(200);

const COMMIT: FinalizationKind = FinalizationKind::Commit;

/// Creates a job whose tasks have finished and whose sinks commit on task manager 1.
fn committing(spec: JobSpec) -> Harness {
    let takes_checkpoints = spec.settings.checkpointing.is_some();
    let mut harness = Harness::run(spec);
    for (vertex, subtask) in ALL {
        let finished = ExecutionState::Terminal(finished());
        let state = if takes_checkpoints { last_snapshot(vertex, subtask, 1) } else { finished };
        harness.change(vertex, subtask, state);
    }
    assert_eq!(harness.status(), "COMMITTING");
    harness
}

#[test]
fn failed_commit_is_retried_with_the_restart_delays() {
    let restart = RestartStrategy::ExponentialDelay {
        initial: PAUSE,
        max: SECOND * 60,
        multiplier_permille: 2000,
        reset_after: SECOND * 3600,
        jitter_permille: 0,
        attempts: None,
    };
    let mut spec = spec(5);
    spec.settings.restart = restart;
    let mut harness = committing(spec);
    for (pause, (at, next)) in [1, 2, 4, 8, 16, 32, 64, 128, 256].into_iter().zip([(1, 2), (2, 1)].into_iter().cycle())
    {
        assert_eq!(harness.finalized(at, COMMIT, Some(FailureKind::Io)), "", "there is a pause");
        assert_eq!(harness.tick_after(PAUSE * pause - Duration::from_millis(1)), "");
        assert_eq!(harness.tick_after(Duration::from_millis(1)), format!("tm-{next} <- commit #0\n"));
    }
    let waits = harness.master.waiting_reason();
    assert_eq!(waits.as_deref(), Some("retrying to publish the output after: input/output error: broken"));
    harness.finalized(2, COMMIT, None);
    assert_eq!((harness.status(), harness.master.waiting_reason()), ("FINISHED", None));
}

#[test]
fn commit_is_retried_at_least_five_times() {
    let mut harness = committing(checkpointed());
    let last = harness.latest();
    for at in [1, 2, 1, 2] {
        assert_eq!(harness.finalized(at, COMMIT, Some(FailureKind::Io)), "");
        harness.tick_after(PAUSE);
    }
    let given_up = harness.finalized(1, COMMIT, Some(FailureKind::Io));
    let reason = "no further retry: after 3 restarts (restart-strategy.fixed-delay.attempts)";
    assert!(given_up.starts_with(&format!("propose fail: input/output error: broken; {reason}\n")), "{given_up}");
    assert!(!given_up.contains("abort"), "what it has staged is named by its final checkpoint: {given_up}");
    assert!(given_up.ends_with("release slots\nlist files\n"), "{given_up}");
    let checkpoints = harness.master.job().checkpoints.completed.values();
    let files: Vec<String> = checkpoints.flat_map(CompletedCheckpoint::paths).map(str::to_owned).collect();
    let listing = || JobMasterEvent::StorageAnswered(StorageResponse::Listed(files.clone()));
    assert_eq!(harness.step(listing()), "", "nothing is deleted");
    assert_eq!(harness.tick_after(SECOND * 2), "list files\n");
    assert_eq!(harness.step(listing()), "ended\n", "nothing is deleted");
    assert!(last.is_some(), "it takes checkpoints");
    assert_eq!((harness.status(), harness.latest()), ("FAILED", last), "another job can publish it");
}

#[test]
fn new_leader_continues_a_failing_commit() {
    let mut harness = committing(checkpointed());
    let job = harness.spec.id;
    let failed = FinalizationReport { job, kind: COMMIT, failure: Some(failure(FailureKind::Io)) };
    for _ in 0..4 {
        harness = Harness::inherit(harness.master.job().clone());
        let report = JobReport { finalized: Some(failed.clone()), ..JobReport::default() };
        let told = harness.step(JobMasterEvent::TaskManagerRegistered { location: task_manager(1), report });
        assert_eq!(told, "tm-1 <- commit #0\n");
        assert_eq!(harness.finalized(1, COMMIT, Some(FailureKind::Io)), "");
        assert_eq!(harness.tick_after(PAUSE), "tm-1 <- commit #0\n");
    }
    harness.finalized(1, COMMIT, None);
    assert_eq!(harness.status(), "FINISHED");
}

#[test]
fn cancelling_stops_commit_retries_and_retains_the_checkpoint() {
    let mut harness = committing(checkpointed());
    let last = harness.latest();
    assert_eq!(harness.step(JobMasterEvent::CommitUnwanted), "", "the try that is under way may succeed");
    let failed = harness.finalized(1, COMMIT, Some(FailureKind::Io));
    assert!(failed.contains("broken; the job was cancelled before that succeeded"), "{failed}");
    assert_eq!((harness.status(), harness.latest()), ("FAILED", last));

    let mut harness = committing(checkpointed());
    harness.step(JobMasterEvent::CommitUnwanted);
    harness.finalized(1, COMMIT, None);
    assert_eq!(harness.status(), "FINISHED");
}

#[test]
fn commit_without_a_task_manager_can_be_cancelled() {
    let job = committing(checkpointed()).master.job().clone();
    let mut harness = Harness::inherit(job);
    harness.step(JobMasterEvent::Started);
    assert!(harness.master.waiting_reason().is_some_and(|reason| reason.starts_with("needs a task manager")));
    assert_eq!(harness.step(JobMasterEvent::CommitUnwanted), "", "one may be on its way to this leader");
    harness.tick_after(SECOND * 10);
    assert!(
        matches!(&harness.master.job().status, JobStatus::Failed(cause) if cause.kind == FailureKind::TaskManagerLost)
    );
}

#[test]
fn commit_that_panics_fails_the_job_without_a_retry() {
    let mut harness = committing(spec(5));
    let failed = harness.finalized(1, COMMIT, Some(FailureKind::Panic));
    assert_eq!(failed, "propose fail: panic: broken\ntm-1 <- abort\n", "nothing could publish it any more");
    assert!(matches!(harness.master.job().terminal.values().next(), Some(TerminalState::Finished { .. })));
}
