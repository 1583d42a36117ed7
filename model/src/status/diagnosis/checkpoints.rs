//! Finds out whether checkpoints complete, and why not.

use std::collections::BTreeSet;
use std::time::Duration;

use super::cause::{AWAIT_CHANGE, Cause, CauseKind};
use super::measured_job::{JobWithMetrics, Observation, place};
use super::words::{millis, span};
use crate::id::ExecutionVertexId;
use crate::job::JobStatus;
use crate::status::{AttemptDetails, CheckpointFailure, JobDetails};

/// Time after which a checkpoint is slow, unless the interval is longer.
const SLOW: Duration = Duration::from_secs(30);

/// A restart or a change of leader costs the checkpoints of a few seconds.
const GRACE_MS: u64 = 5000;

/// Returns the last failure, unless a checkpoint has completed since.
fn standing_failure(job: &JobDetails) -> Option<&CheckpointFailure> {
    let last = job.checkpoints.as_ref()?.activity.as_ref()?.last_failure.as_ref();
    last.filter(|last| Some(last.id) > job.latest_checkpoint)
}

/// Returns the subtask that holds the others up: a busy one, or else the first in the flow that does not wait for room.
/// Later ones only wait for its barrier, and an enumerator for its readers.
fn first_of<'a>(patient: &JobWithMetrics<'a>, missing: &[ExecutionVertexId]) -> Option<&'a AttemptDetails> {
    let missing: BTreeSet<_> = missing.iter().collect();
    let attempts = patient.job.attempts.iter().filter(|attempt| missing.contains(&attempt.report.attempt.vertex));
    attempts.min_by_key(|attempt| {
        let recent = attempt.figures.as_ref().map(|figures| figures.recent).unwrap_or_default();
        let id = attempt.report.attempt.vertex;
        let is_busy = recent.busy_ms > recent.period_ms() / 2;
        (!is_busy, patient.is_enumerator(id.vertex) || recent.back_pressured_ms > recent.period_ms() / 2, id)
    })
}

/// `is_explained` tells whether another cause holds the records up, and the barriers with them.
pub(super) fn trouble(patient: &JobWithMetrics<'_>, is_explained: bool) -> Option<Cause> {
    let job = patient.job;
    let overview = job.checkpoints.as_ref().filter(|_| job.status == JobStatus::Running)?;
    let activity = overview.activity.as_ref()?;
    let running_ms = patient.status_age_ms().unwrap_or(u64::MAX);
    let without_ms = overview.newest_age.map_or(running_ms, |age| millis(age).min(running_ms));
    let behind_cause = "mend the cause above first, since a checkpoint waits for the records before it";
    if let Some(failure) = standing_failure(job).filter(|_| without_ms >= GRACE_MS) {
        let count = failure.in_a_row;
        let holder = first_of(patient, &failure.held_up_by);
        let has_timed_out = failure.has_timed_out();
        if count >= 2 || has_timed_out {
            let reason = match holder {
                Some(holder) if has_timed_out => format!("timed out waiting for {}", patient.subtask_name(holder)),
                Some(holder) => {
                    let declined = format!("{} declined: ", holder.report.attempt.vertex);
                    format!("failed{}: {}", place(holder), failure.reason.trim_start_matches(&declined))
                }
                None => format!("failed: {}", failure.reason),
            };
            let remedy = match has_timed_out {
                true if is_explained => behind_cause.to_owned(),
                true => "raise execution.checkpointing.timeout, or check that subtask's sink and storage".to_owned(),
                false => format!("mend that error; all servers must be able to write to {}", overview.directory),
            };
            return Some(Cause {
                kind: CauseKind::FailingCheckpoints,
                vertex: None,
                finding: format!(
                    "checkpoints fail ({} in a row), so exactly-once sinks commit nothing; checkpoint {} {reason}",
                    count.max(1),
                    failure.id
                ),
                remedy: Some(remedy),
            });
        }
    }
    let pending = activity.pending.first().filter(|pending| pending.age >= SLOW.max(overview.interval))?;
    let holder = first_of(patient, &pending.missing);
    let awaited = holder.map_or_else(|| overview.directory.clone(), |holder| patient.subtask_name(holder));
    let remedy = if is_explained {
        behind_cause
    } else if patient.is_changing() {
        AWAIT_CHANGE
    } else {
        "check the checkpoint storage, and the size of the state"
    };
    Some(Cause {
        kind: CauseKind::SlowCheckpoint,
        vertex: None,
        finding: format!("checkpoint {} has waited {} for {awaited}", pending.id, span(millis(pending.age))),
        remedy: Some(remedy.to_owned()),
    })
}

pub(super) fn observe(patient: &JobWithMetrics<'_>) -> Observation {
    let job = patient.job;
    let Some(overview) = &job.checkpoints else {
        return Ok("none are taken, so a failure restarts the job from its beginning".to_owned());
    };
    let interval_ms = millis(overview.interval);
    let interval = span(interval_ms);
    let Some((newest, age)) = overview.retained.last().zip(overview.newest_age) else {
        let failure = standing_failure(job).map(|it| format!("; checkpoint {} failed: {}", it.id, it.reason));
        return Err(format!("none has completed yet, at an interval of {interval}{}", failure.unwrap_or_default()));
    };
    let took_ms = millis(newest.completed.since(newest.triggered));
    let seen = format!("checkpoint {} completed {} ago, and took {}", newest.id, span(millis(age)), span(took_ms));
    if let Some(failure) = standing_failure(job) {
        return Err(format!("{seen}; checkpoint {} failed: {}", failure.id, failure.reason));
    }
    let is_due = millis(age) > interval_ms.saturating_add(took_ms).saturating_mul(2).saturating_add(GRACE_MS);
    if is_due { Err(format!("{seen}, although the interval is {interval}")) } else { Ok(seen) }
}
