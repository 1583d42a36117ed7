//! Tests of the text and JSON output for checkpoints.

use std::time::Duration;

use expect_test::expect;
use serde_json::json;
use tidemill_model::id::{CheckpointId, ExecutionVertexId, JobVertexId, SubtaskIndex};
use tidemill_model::job::JobStatus;
use tidemill_model::status::json::Checkpoints;
use tidemill_model::time::Timestamp;

use super::super::tests::details;
use super::{recovery, text};
use tidemill_job_client::{
    CheckpointActivity, CheckpointFailure, CheckpointOverview, JobDetails, PendingCheckpoint, RetainedCheckpoint,
    SubtaskSnapshot,
};

fn job() -> JobDetails {
    let vertex = ExecutionVertexId { vertex: JobVertexId(1), subtask: SubtaskIndex(0) };
    let retained = RetainedCheckpoint {
        id: CheckpointId(9),
        triggered: Timestamp(1_700_000_007_900),
        completed: Timestamp(1_700_000_008_000),
        size_bytes: 3 << 20,
        notified: true,
    };
    let reason = "the checkpoint timed out; not acknowledged by v1[0]".to_owned();
    let activity = CheckpointActivity {
        failed: 2,
        last_failure: Some(CheckpointFailure {
            id: CheckpointId(8),
            reason,
            held_up_by: vec![vertex, vertex],
            in_a_row: 1,
        }),
        pending: vec![PendingCheckpoint {
            id: CheckpointId(10),
            age: Duration::from_millis(70),
            missing: vec![vertex],
        }],
        newest: Some(CheckpointId(9)),
        newest_subtasks: vec![SubtaskSnapshot { vertex, duration: Duration::from_millis(80), size_bytes: 3 << 20 }],
    };
    let checkpoints = CheckpointOverview {
        interval: Duration::from_secs(1),
        directory: "file:///checkpoints".to_owned(),
        retained: vec![retained],
        newest_age: Some(Duration::from_secs(2)),
        activity: Some(activity),
    };
    JobDetails { checkpoints: Some(checkpoints), ..details(JobStatus::Running) }
}

#[test]
fn text_shows_retained_pending_and_failed_checkpoints() {
    expect![[r#"
        Checkpoints of job 01900000000070008000000000000001 every 1s in file:///checkpoints
        7 completed, 1 in progress, 2 failed
        Recovery    from checkpoint 9, 2s old, 3 MiB

        RETAINED  TRIGGERED (UTC)          TOOK   SIZE   NOTIFIED
        9         2023-11-14 22:13:27.900  100ms  3 MiB  yes

        Last failure: checkpoint 8: the checkpoint timed out; not acknowledged by v1[0]; held up by Sum

        In progress: checkpoint 10 for 70ms; held up by Sum

        Checkpoint 9 by subtask
        OPERATORS  SUBTASK  ACKNOWLEDGED AFTER  SIZE
        Sum        0        80ms                3 MiB
    "#]]
    .assert_eq(&text(&job()));
}

#[test]
fn disabled_checkpoints_text_lists_each_possible_cause() {
    expect![[r#"
        job 01900000000070008000000000000001 takes no checkpoints: the job has no execution.checkpointing.interval, or runs in batch mode without execution.runtime-mode=streaming
    "#]]
    .assert_eq(&text(&details(JobStatus::Running)));
}

#[test]
fn json_shows_retained_pending_and_failed_checkpoints() {
    expect![[r#"{"activity":{"failed":2,"last_failure":{"held_up_by":[{"subtask":0,"vertex":1},{"subtask":0,"vertex":1}],"id":8,"reason":"the checkpoint timed out; not acknowledged by v1[0]"},"newest":9,"newest_subtasks":[{"duration_ms":80,"size_bytes":3145728,"subtask":0,"vertex":1}],"pending":[{"age_ms":70,"id":10,"missing":[{"subtask":0,"vertex":1}]}]},"checkpointing":true,"completed":7,"directory":"file:///checkpoints","interval_ms":1000,"job":"01900000000070008000000000000001","newest_age_ms":2000,"overdue":false,"recoverable":true,"retained":[{"completed_ms":1700000008000,"id":9,"notified":true,"size_bytes":3145728,"triggered_ms":1700000007900}]}"#]].assert_eq(&json!(Checkpoints::from(&job())).to_string());
    let without = json!(Checkpoints::from(&details(JobStatus::Running)));
    assert_eq!(without["checkpointing"], false);
}

#[test]
fn status_shows_latest_checkpoint_and_flags_overdue() {
    let mut job = job();
    assert_eq!(recovery(&job).as_deref(), Some("from checkpoint 9, 2s old, 3 MiB"));
    if let Some(details) = &mut job.checkpoints {
        details.newest_age = Some(Duration::from_secs(6));
    }
    let late = recovery(&job).unwrap_or_default();
    assert!(late.ends_with("6s old, 3 MiB; OVERDUE, the interval is 1s"), "{late}");
    if let Some(details) = &mut job.checkpoints {
        details.retained.clear();
    }
    let none = recovery(&job).unwrap_or_default();
    assert!(none.contains("no checkpoint has completed"), "{none}");
    assert_eq!(recovery(&details(JobStatus::Running)), None);
}
