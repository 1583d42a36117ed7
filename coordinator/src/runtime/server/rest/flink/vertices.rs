//! Vertices and subtasks in Flink's forms.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tidemill_model::id::JobVertexId;
use tidemill_model::job_graph::JobVertex;
use tidemill_model::key::Key;
use tidemill_model::status::{AttemptDetails, JobDetails, MetricValue, ReshapePhase, UserMetric, VertexFigures, Work};
use tonic::Status;

use super::jobs::{times, with};
use super::metrics;
use crate::runtime::server::rest::context::{Answer, Context, not_found, ok, parse, unsupported};

/// Flink's states of a subtask. A vertex has the first state that any of its subtasks has.
pub(super) const STATES: [&str; 10] = [
    "FAILED",
    "CANCELING",
    "CANCELED",
    "RECONCILING",
    "INITIALIZING",
    "DEPLOYING",
    "SCHEDULED",
    "CREATED",
    "RUNNING",
    "FINISHED",
];

/// Returns a vertex's number as 32 hexadecimal digits.
pub(super) fn id(vertex: JobVertexId) -> String {
    format!("{:032x}", vertex.0)
}

pub(super) fn find<'a>(job: &'a JobDetails, text: &str) -> Result<&'a JobVertex, Status> {
    let found = job.graph.vertices.iter().find(|vertex| id(vertex.id).eq_ignore_ascii_case(text));
    found.ok_or_else(|| not_found(format!("cannot find vertex {text:?} in job {}", job.id)))
}

/// Counts `subtasks` by state. Those without an attempt count as created.
pub(super) fn state_counts<'a>(
    attempts: impl Iterator<Item = &'a AttemptDetails>,
    subtasks: usize,
) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::from(STATES.map(|state| (state, 0)));
    attempts.for_each(|attempt| *counts.entry(attempt.report.state.name()).or_default() += 1);
    let missing = subtasks.saturating_sub(counts.values().sum());
    *counts.entry("CREATED").or_default() += missing;
    counts
}

fn figures(attempts: &[&AttemptDetails]) -> Option<VertexFigures> {
    VertexFigures::of(attempts.iter().filter_map(|attempt| attempt.figures.as_ref()))
}

fn total(attempt: &AttemptDetails) -> Option<Work> {
    attempt.figures.as_ref().map(|figures| figures.total)
}

type Amount = fn(&Work) -> u64;

const AMOUNTS: [(&str, Amount); 7] = [
    ("read-bytes", |work| work.bytes_in),
    ("write-bytes", |work| work.bytes_out),
    ("read-records", |work| work.records_in),
    ("write-records", |work| work.records_out),
    ("accumulated-backpressured-time", |work| work.back_pressured_ms),
    ("accumulated-idle-time", |work| work.idle_ms),
    ("accumulated-busy-time", |work| work.busy_ms),
];

/// Sums up the attempts' work, and marks it as incomplete if figures are missing.
fn io(attempts: &[&AttemptDetails]) -> Value {
    let is_complete = !attempts.is_empty() && attempts.iter().all(|attempt| attempt.figures.is_some());
    let work = attempts.iter().filter_map(|attempt| total(attempt)).fold(Work::default(), std::ops::Add::add);
    let amounts = AMOUNTS.iter().map(|(name, amount)| ((*name).to_owned(), json!(amount(&work))));
    amounts.chain(AMOUNTS[..4].iter().map(|(name, _)| (format!("{name}-complete"), json!(is_complete)))).collect()
}

/// Returns the time of the deployment with the highest attempt number among `attempts`, or else of the submission.
fn start(job: &JobDetails, attempts: &[&AttemptDetails]) -> u64 {
    let newest =
        |attempts: &mut dyn Iterator<Item = &AttemptDetails>| attempts.map(|it| it.report.attempt.attempt.0).max();
    let behind =
        newest(&mut job.attempts.iter()).zip(newest(&mut attempts.iter().copied())).map(|(all, own)| all - own);
    let mut deployments = job.history.iter().rev().filter(|entry| entry.status == "RUNNING");
    let deployed = behind.and_then(|behind| deployments.nth(behind as usize)).map_or(job.submitted, |entry| entry.at);
    // A hand-over replaces all attempts without a change of status. The reshape's end is the nearest known time.
    let completed = job.reshapes.iter().rfind(|reshape| reshape.phase == ReshapePhase::Completed);
    completed.and_then(|reshape| reshape.ended).map_or(deployed, |ended| ended.max(deployed)).0
}

fn group(
    context: &Context<'_>,
    job: &JobDetails,
    attempts: &[&AttemptDetails],
    subtasks: usize,
) -> (Value, BTreeMap<&'static str, usize>) {
    let counts = state_counts(attempts.iter().copied(), subtasks);
    let status = STATES.iter().find(|state| counts[*state] > 0);
    (with(json!({ "status": status, "metrics": io(attempts) }), times(context, job, start(job, attempts))), counts)
}

pub(super) fn summary(
    context: &Context<'_>,
    job: &JobDetails,
    vertex: &JobVertex,
    attempts: &[&AttemptDetails],
) -> Value {
    let (fields, counts) = group(context, job, attempts, vertex.parallelism as usize);
    let own = json!({
        "id": id(vertex.id), "name": vertex.name(), "parallelism": vertex.parallelism, "maxParallelism": vertex.max_parallelism,
        "slotSharingGroupId": format!("{:032x}", vertex.slot_sharing_group.0.key_hash().0), "tasks": counts,
    });
    with(fields, own)
}

fn host(attempt: &AttemptDetails) -> &str {
    attempt.task_manager.as_ref().map_or("(unassigned)", |name| &name.0)
}

/// The times of a subtask's earlier states are not recorded, which Flink marks with -1.
const TIMED_STATES: [&str; 5] = ["CREATED", "SCHEDULED", "DEPLOYING", "INITIALIZING", "RUNNING"];

fn subtask(times: &Value, attempt: &AttemptDetails) -> Value {
    let mut durations = BTreeMap::from(TIMED_STATES.map(|state| (state, json!(-1))));
    durations.extend(total(attempt).map(|work| ("RUNNING", json!(work.period_ms()))));
    let fields = json!({
        "subtask": attempt.subtask(), "status": attempt.report.state.name(), "attempt": attempt.report.attempt.attempt.0,
        "endpoint": host(attempt), "taskmanager-id": host(attempt), "metrics": io(&[attempt]),
        "status-duration": durations, "start_time": times["start-time"],
    });
    with(fields, times.clone())
}

/// Returns Flink's statistics of values, which are all 0 without any.
pub(super) fn statistics(values: impl Iterator<Item = u64>, percentiles: &[(&str, usize)]) -> Value {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    let sum = values.iter().copied().fold(0, u64::saturating_add);
    let at = |permille: usize| values.get(values.len().saturating_sub(1) * permille / 1000).copied().unwrap_or(0);
    let fields = [("min", at(0)), ("max", at(1000)), ("avg", sum / values.len().max(1) as u64)];
    let all = fields
        .into_iter()
        .chain(percentiles.iter().map(|(name, permille)| (*name, if *name == "sum" { sum } else { at(*permille) })));
    all.map(|(name, value)| (name.to_owned(), json!(value))).collect()
}

fn aggregated(attempts: &[&AttemptDetails]) -> Value {
    let percentiles = [("sum", 0), ("p25", 250), ("median", 500), ("p75", 750), ("p95", 950)];
    let of = |amount: Amount| {
        statistics(attempts.iter().filter_map(|attempt| total(attempt)).map(|work| amount(&work)), &percentiles)
    };
    let durations = TIMED_STATES.map(|state| (state, of(if state == "RUNNING" { Work::period_ms } else { |_| 0 })));
    json!({ "metrics": BTreeMap::from(AMOUNTS.map(|(name, amount)| (name, of(amount)))), "status-duration": BTreeMap::from(durations) })
}

pub(super) fn accumulator(name: &str, count: i64) -> Value {
    json!({ "name": name, "type": "LongCounter", "value": count.to_string() })
}

pub(super) fn accumulators(metrics: &[UserMetric]) -> Vec<Value> {
    let counter = |metric: &UserMetric| {
        if let MetricValue::Counter(count) = metric.value { Some(accumulator(&metric.name, count)) } else { None }
    };
    metrics.iter().filter_map(counter).collect()
}

fn own_accumulators(attempt: &AttemptDetails) -> Value {
    let counters = attempt.figures.as_ref().map(|figures| accumulators(&figures.metrics)).unwrap_or_default();
    json!({ "subtask": attempt.subtask(), "attempt": attempt.report.attempt.attempt.0, "user-accumulators": counters })
}

fn back_pressure(context: &Context<'_>, attempts: &[&AttemptDetails]) -> Value {
    let levels = |ratio: f64| {
        let level = if ratio > 0.5 {
            "high"
        } else if ratio > 0.1 {
            "low"
        } else {
            "ok"
        };
        json!({ "backpressureLevel": level, "backpressure-level": level })
    };
    let Some(figures) = figures(attempts) else { return json!({ "status": "deprecated" }) };
    let subtasks = attempts.iter().filter_map(|attempt| {
        let work = attempt.figures.as_ref()?.recent;
        let [ratio, idle, busy] = [work.back_pressured_ms, work.idle_ms, work.busy_ms].map(|ms| work.per_second(ms) / 1000.0);
        let number = attempt.report.attempt.attempt.0;
        Some(with(json!({ "subtask": attempt.subtask(), "attempt-number": number, "ratio": ratio, "idleRatio": idle, "busyRatio": busy }), levels(ratio)))
    });
    let fields = json!({ "status": "ok", "end-timestamp": context.now(), "subtasks": subtasks.collect::<Vec<_>>() });
    with(fields, levels(figures.back_pressured_ms_per_second.most / 1000.0))
}

fn by_task_manager(context: &Context<'_>, job: &JobDetails, attempts: &[&AttemptDetails]) -> Vec<Value> {
    let mut hosts: BTreeMap<&str, Vec<&AttemptDetails>> = BTreeMap::new();
    attempts.iter().for_each(|attempt| hosts.entry(host(attempt)).or_default().push(attempt));
    let entry = |(host, attempts): (&str, Vec<&AttemptDetails>)| {
        let (fields, counts) = group(context, job, &attempts, attempts.len());
        with(
            fields,
            json!({ "endpoint": host, "taskmanager-id": host, "status-counts": counts, "aggregated": aggregated(&attempts) }),
        )
    };
    hosts.into_iter().map(entry).collect()
}

pub(super) fn route(context: &Context<'_>, job: &JobDetails, vertex: &str, path: &[&str]) -> Answer {
    let vertex = find(job, vertex)?;
    let attempts = &job.attempts_by_vertex().remove(&vertex.id).unwrap_or_default();
    let head =
        |fields: Value| ok(with(json!({ "id": id(vertex.id), "name": vertex.name(), "now": context.now() }), fields));
    let numbers: std::collections::BTreeSet<_> = attempts.iter().map(|it| it.report.attempt.attempt).collect();
    let spans: BTreeMap<_, Value> = numbers
        .into_iter()
        .map(|number| {
            let alike: Vec<_> = attempts.iter().copied().filter(|it| it.report.attempt.attempt == number).collect();
            (number, times(context, job, start(job, &alike)))
        })
        .collect();
    let span = |attempt: &AttemptDetails| &spans[&attempt.report.attempt.attempt];
    let each =
        |view: &dyn Fn(&AttemptDetails) -> Value| attempts.iter().map(|attempt| view(attempt)).collect::<Vec<_>>();
    match path {
        [] => head(json!({
            "parallelism": vertex.parallelism, "maxParallelism": vertex.max_parallelism,
            "subtasks": each(&|attempt| subtask(span(attempt), attempt)), "aggregated": aggregated(attempts),
        })),
        ["taskmanagers"] => head(json!({ "taskmanagers": by_task_manager(context, job, attempts) })),
        ["subtasktimes"] => head(json!({ "subtasks": each(&|attempt| {
            let mut stamps = BTreeMap::from(STATES.map(|state| (state, json!(0))));
            stamps.extend(TIMED_STATES.map(|state| (state, span(attempt)["start-time"].clone())));
            if job.status.is_terminal() {
                stamps.insert(attempt.report.state.name(), span(attempt)["end-time"].clone());
            }
            json!({ "subtask": attempt.subtask(), "endpoint": host(attempt), "duration": span(attempt)["duration"], "timestamps": stamps })
        }) })),
        ["accumulators"] => {
            let counters = figures(attempts).map(|figures| accumulators(&figures.metrics)).unwrap_or_default();
            ok(json!({ "id": id(vertex.id), "user-accumulators": counters }))
        }
        ["backpressure"] => ok(back_pressure(context, attempts)),
        ["watermarks"] => metrics::watermarks(attempts),
        ["metrics"] => metrics::of_vertex(context, attempts),
        ["jm-operator-metrics"] => ok(json!([])),
        ["flamegraph"] => {
            unsupported("cannot draw a flame graph: there is no JVM; `tidemill status` names the busy operator")
        }
        ["subtasks", "metrics"] => metrics::across_subtasks(context, attempts),
        ["subtasks", "accumulators"] => {
            let subtasks = each(&|attempt| with(own_accumulators(attempt), json!({ "endpoint": host(attempt) })));
            ok(json!({ "id": id(vertex.id), "parallelism": vertex.parallelism, "subtasks": subtasks }))
        }
        ["subtasks", index, rest @ ..] => {
            let index: u32 = parse("a subtask's index", index)?;
            let attempt = attempts.iter().find(|attempt| attempt.subtask() == index);
            let attempt = attempt.ok_or_else(|| not_found(format!("cannot find an attempt of subtask {index}")))?;
            route_subtask(context, span(attempt), attempt, rest)
        }
        _ => Err(context.no_route()),
    }
}

fn route_subtask(context: &Context<'_>, times: &Value, attempt: &AttemptDetails, path: &[&str]) -> Answer {
    let id = attempt.report.attempt;
    match path {
        ["attempts", number, ..] if parse::<u32>("an attempt's number", number)? != id.attempt.0 => Err(not_found(
            format!("cannot show attempt {number}: only the current attempt, {}, is retained", id.attempt),
        )),
        [] | ["attempts", _] => ok(subtask(times, attempt)),
        ["attempts", _, "accumulators"] => ok(with(own_accumulators(attempt), json!({ "id": id.to_string() }))),
        ["metrics"] => metrics::chosen(context, metrics::of_subtask(attempt)),
        _ => Err(context.no_route()),
    }
}
