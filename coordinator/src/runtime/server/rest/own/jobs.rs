//! The list of jobs, and one job with its graph and figures.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use tidemill_model::job::JobStatus;
use tidemill_model::status::{Cause, JobDetails, JobZones, ProcessFigures, VertexFigures, diagnose};

use crate::runtime::server::rest::autoscaler::Autoscaler;
use crate::runtime::server::rest::context::{Context, millis};
use crate::runtime::server::rest::reshapes::Reshape;

/// Time for which a failed job is listed before the healthy ones.
const RECENT_MS: u64 = 3_600_000;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct JobRow {
    id: String,
    name: String,
    /// As in `tidemill status`.
    status: &'static str,
    owner: Option<String>,
    /// `low`, `normal` or `high`.
    priority: &'static str,
    submitted_ms: u64,
    /// Time since the status last changed.
    status_age_ms: u64,
    subtasks: usize,
    restarts: u32,
    /// Why the job has failed, if it has.
    failure: Option<String>,
    /// Why the job is slow or silent; empty for a healthy job.
    causes: Vec<Cause>,
    /// Whether the job has a cause, or has failed within the last hour.
    needs_attention: bool,
    /// The rate of the sources; `None` while their figures are missing.
    records_per_second: Option<f64>,
    takes_checkpoints: bool,
    /// `None` before the first checkpoint.
    checkpoint_age_ms: Option<u64>,
    /// The newest change, if the job has had any.
    reshape: Option<Reshape>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Job {
    #[serde(flatten)]
    row: JobRow,
    /// Whether the caller may cancel, save and change the job, and see its logs and keys.
    may_control: bool,
    /// Whether an upgrade can go back.
    has_previous_program: bool,
    /// `None` if the autoscaler is off.
    autoscaler: Option<Autoscaler>,
    /// What the program has warned of when the cluster planned it.
    warnings: Vec<String>,
    /// `None` unless the job runs.
    zones: Option<JobZones>,
    vertices: Vec<Vertex>,
    edges: Vec<Edge>,
    executors: Vec<Executor>,
    /// The final counters of a finished job.
    counters: BTreeMap<String, i64>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Vertex {
    id: u32,
    operators: Vec<String>,
    parallelism: u32,
    /// The number of subtasks in each state.
    states: BTreeMap<&'static str, usize>,
    /// `None` if no subtask has sent figures.
    figures: Option<VertexFigures>,
    /// The size in the newest checkpoint; `None` without one.
    state_bytes: Option<u64>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Edge {
    source: u32,
    target: u32,
    partitioning: String,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Executor {
    task_manager: String,
    attempt: u32,
    figures_age_ms: u64,
    #[serde(flatten)]
    process: ProcessFigures,
}

fn row(context: &Context<'_>, job: &JobDetails) -> JobRow {
    let failure = if let JobStatus::Failing(failure) | JobStatus::Failed(failure) = &job.status {
        Some(failure.to_string())
    } else {
        None
    };
    let status_age_ms = millis(context.handle.age(job.history.last().map_or(job.submitted, |entry| entry.at)));
    let causes = diagnose(job);
    JobRow {
        needs_attention: !causes.is_empty() || (failure.is_some() && status_age_ms < RECENT_MS),
        id: job.id.to_string(),
        name: job.name.clone(),
        status: job.status.name(),
        owner: job.owner.clone(),
        priority: job.priority.name(),
        submitted_ms: job.submitted.0,
        status_age_ms,
        subtasks: job.graph.subtask_count(),
        restarts: job.restarts,
        failure,
        causes,
        records_per_second: job.source_rate(),
        takes_checkpoints: job.checkpoints.is_some(),
        reshape: job.reshapes.last().map(Reshape::from),
        checkpoint_age_ms: job.checkpoints.as_ref().and_then(|overview| overview.newest_age).map(millis),
    }
}

/// Lists jobs with trouble first, then the healthy ones, then the ended ones; each group's newest first.
pub(super) async fn list(context: &Context<'_>) -> Vec<JobRow> {
    let ranked = |job: &JobDetails| {
        let row = row(context, job);
        ((!row.needs_attention, job.status.is_terminal() != row.needs_attention, std::cmp::Reverse(job.submitted)), row)
    };
    let mut rows = context.jobs(true, ranked).await;
    rows.sort_by_key(|(rank, _)| *rank);
    rows.into_iter().map(|(_, row)| row).collect()
}

pub(super) fn job(context: &Context<'_>, job: &JobDetails) -> Job {
    let groups = job.attempts_by_vertex();
    let vertices = job.graph.vertices.iter().map(|vertex| {
        let (attempts, mut states) = (&groups[&vertex.id], BTreeMap::new());
        attempts.iter().for_each(|attempt| *states.entry(attempt.report.state.name()).or_default() += 1);
        Vertex {
            id: vertex.id.0,
            operators: vertex.operators.iter().map(|operator| operator.name.clone()).collect(),
            parallelism: vertex.parallelism,
            states,
            figures: VertexFigures::of(attempts.iter().filter_map(|attempt| attempt.figures.as_ref())),
            state_bytes: attempts.iter().filter_map(|attempt| attempt.state_bytes).reduce(u64::saturating_add),
        }
    });
    let edges = job.graph.edges.iter().map(|it| Edge {
        source: it.source.0,
        target: it.target.0,
        partitioning: it.partitioning.to_string(),
    });
    let executors = job.executors.iter().map(|it| Executor {
        task_manager: it.task_manager.0.clone(),
        attempt: it.attempt.0,
        figures_age_ms: millis(it.figures_age),
        process: it.process,
    });
    Job {
        row: row(context, job),
        may_control: context.node.may_control(context.call, job.id),
        has_previous_program: context.read(job.id, |state| state.reshaping.last_upgrade.is_some()).unwrap_or(false),
        autoscaler: job.autoscaler.clone().map(Autoscaler::from),
        warnings: job.warnings.clone(),
        zones: job.zones.clone(),
        vertices: vertices.collect(),
        edges: edges.collect(),
        executors: executors.collect(),
        counters: if let JobStatus::Finished(result) = &job.status {
            result.accumulators.clone()
        } else {
            BTreeMap::new()
        },
    }
}
