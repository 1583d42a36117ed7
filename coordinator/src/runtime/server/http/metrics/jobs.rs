//! Per-job metrics, exported by the leader.

use std::time::Duration;

use tidemill_metrics::{Labels, MetricsPage, job_labels};
use tidemill_model::id::JobId;
use tidemill_model::job::JobStatus;
use tidemill_model::status::Reshape;

use super::millis;
use crate::engine::replicated::JobState;
use crate::runtime::failed_checkpoints::FailedCheckpoints;
use crate::runtime::leader::LeaderHandle;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::Replica;

/// Time for which a failed job is exported. Other ended jobs are omitted, to bound the number of time series.
const FAILED_SHOWN: Duration = Duration::from_secs(3600);

struct JobMetrics {
    id: JobId,
    name: String,
    status: &'static str,
    restarts: u64,
    /// Time since the last start; `None` unless the job is running.
    uptime: Option<Duration>,
    /// `None` if checkpointing is disabled or the job has ended.
    checkpoints: Option<CheckpointMetrics>,
    /// The newest reshape; `None` if the job has had none.
    reshape: Option<Reshape>,
}

struct CheckpointMetrics {
    interval: Duration,
    completed: u64,
    failed: u64,
    newest: Option<NewestCheckpoint>,
    /// Time since the newest checkpoint, or else since the first schedule; `None` before that.
    age: Option<Duration>,
}

struct NewestCheckpoint {
    took: Duration,
    size_bytes: u64,
    age: Duration,
}

impl JobMetrics {
    /// Collects a job's metrics. Returns `None` for an ended job, unless it failed recently.
    fn of(state: &JobState, leader: &LeaderHandle, failed: &FailedCheckpoints) -> Option<Self> {
        let ended = state.status.is_terminal();
        let lately = || state.history.last().is_some_and(|entry| leader.age(entry.at) < FAILED_SHOWN);
        if ended && !(matches!(state.status, JobStatus::Failed(_)) && lately()) {
            return None;
        }
        let checkpoints = state.spec.settings.checkpointing.as_ref().filter(|_| !ended).map(|settings| {
            let newest = state.checkpoints.completed.values().next_back().map(|newest| NewestCheckpoint {
                took: newest.completed.since(newest.triggered),
                size_bytes: newest.size_bytes(),
                age: leader.age(newest.completed),
            });
            let runs = || state.first_scheduled.map(|began| leader.age(began));
            let age = newest.as_ref().map(|newest| newest.age).or_else(runs);
            let completed = state.checkpoints.completed_count;
            let failed = failed.of(state.spec.id);
            CheckpointMetrics { interval: settings.interval, completed, failed, newest, age }
        });
        let id = state.spec.id;
        let name = state.spec.name.clone();
        let uptime =
            state.history.last().filter(|_| state.status == JobStatus::Running).map(|entry| leader.age(entry.at));
        Some(Self {
            id,
            name,
            status: state.status.name(),
            restarts: u64::from(state.restarts),
            uptime,
            checkpoints,
            reshape: state.reshaping.history.back().cloned(),
        })
    }

    fn labels(&self) -> Labels {
        job_labels(self.id.to_string(), &self.name)
    }
}

pub(super) fn register(page: &mut MetricsPage, flink: &mut MetricsPage, replica: &Replica, leader: &LeaderHandle) {
    let state = replica.log.state();
    let job = |job: &JobState| JobMetrics::of(job, leader, state.failed_checkpoints());
    let jobs: Vec<JobMetrics> = state.read(|state| state.jobs.values().filter_map(job).collect());
    let status = |job: &JobMetrics| {
        let mut labels = job.labels();
        labels.push(("status", job.status.to_owned()));
        (labels, 1)
    };
    page.gauges(
        "job_status",
        "1 for a job's current status; a failed job remains for an hour",
        jobs.iter().map(status),
    );
    let restarts = jobs.iter().map(|job| (job.labels(), job.restarts));
    page.totals("job_restarts_total", "Restarts of the job or a part of it", restarts);
    register_checkpoints(page, &jobs);
    register_reshapes(page, &jobs);
    register_flink(flink, &jobs);
}

fn register_flink(page: &mut MetricsPage, jobs: &[JobMetrics]) {
    type Value = fn(&JobMetrics) -> Option<u64>;
    let metrics: [(&str, &str, Value); 6] = [
        ("uptime", "Milliseconds since the last start", |job| Some(job.uptime.map_or(0, millis))),
        ("numRestarts", "Restarts of the job or a part of it", |job| Some(job.restarts)),
        ("numberOfCompletedCheckpoints", "Completed checkpoints", |job| Some(job.checkpoints.as_ref()?.completed)),
        ("numberOfFailedCheckpoints", "Failed checkpoints", |job| Some(job.checkpoints.as_ref()?.failed)),
        ("lastCheckpointDuration", "Milliseconds", |job| Some(millis(job.checkpoints.as_ref()?.newest.as_ref()?.took))),
        ("lastCheckpointSize", "Bytes of the whole state", |job| {
            Some(job.checkpoints.as_ref()?.newest.as_ref()?.size_bytes)
        }),
    ];
    let active = || jobs.iter().filter(|job| job.status != "FAILED");
    page.gauge("numRunningJobs", "Jobs that have not ended", active().count() as u64);
    for (name, help, value) in metrics {
        page.gauges(&format!("job_{name}"), help, active().filter_map(|job| Some((job.labels(), value(job)?))));
    }
}

fn register_checkpoints(page: &mut MetricsPage, jobs: &[JobMetrics]) {
    let taking = || jobs.iter().filter_map(|job| Some((job.labels(), job.checkpoints.as_ref()?)));
    let newest = || taking().filter_map(|(labels, checkpoints)| Some((labels, checkpoints.newest.as_ref()?)));
    let completed = taking().map(|(labels, checkpoints)| (labels, checkpoints.completed));
    page.totals("job_checkpoints_completed_total", "Completed checkpoints", completed);
    let failed = taking().map(|(labels, checkpoints)| (labels, checkpoints.failed));
    page.totals("job_checkpoints_failed_total", "Failed or aborted checkpoints", failed);
    let interval = taking().map(|(labels, checkpoints)| (labels, checkpoints.interval.as_secs_f64()));
    page.fractions("job_checkpoint_interval_seconds", "Configured checkpoint interval", interval);
    let age = taking().filter_map(|(labels, checkpoints)| Some((labels, checkpoints.age?.as_secs_f64())));
    let help = "Time since the newest completed checkpoint, or else since the job started";
    page.fractions("job_checkpoint_age_seconds", help, age);
    let took = newest().map(|(labels, newest)| (labels, newest.took.as_secs_f64()));
    page.fractions("job_checkpoint_duration_seconds", "Duration of the newest checkpoint", took);
    let size = newest().map(|(labels, newest)| (labels, newest.size_bytes));
    page.gauges("job_checkpoint_size_bytes", "Size of the newest checkpoint's whole state", size);
}

fn register_reshapes(page: &mut MetricsPage, jobs: &[JobMetrics]) {
    let begun =
        jobs.iter().map(|job| (job.labels(), job.reshape.as_ref().map_or(0, |newest| u64::from(newest.number))));
    page.totals("job_reshapes_total", "Rescales, upgrades, drains and spreads that have begun", begun);
    let newest = || jobs.iter().filter_map(|job| Some((job.labels(), job.reshape.as_ref()?)));
    let outcomes = newest().map(|(mut labels, reshape)| {
        let outcome = if reshape.phase.has_ended() { reshape.phase.name() } else { "PENDING" };
        labels.extend([("kind", reshape.kind.name().to_owned()), ("outcome", outcome.to_owned())]);
        (labels, 1)
    });
    page.gauges("job_reshape_outcome", "1 for the kind and outcome of the newest reshape", outcomes);
    let pauses = newest().filter_map(|(labels, reshape)| Some((labels, reshape.pause?.as_secs_f64())));
    page.fractions("job_reshape_pause_seconds", "Time for which the newest reshape held the job", pauses);
}
