//! Finds the vertices that limit a job's throughput.

use std::collections::BTreeMap;

use super::{Cause, CauseKind, JobWithMetrics, SubtaskWithMetrics};
use crate::id::JobVertexId;
use crate::job_graph::Partitioning;
use crate::status::{Spread, VertexFigures};

/// Busy time per second from which a subtask has no reserve.
const BUSY_MS: f64 = 850.0;

/// Median busy time of the other subtasks, below which the busiest one stands out.
const RELAXED_MS: f64 = 500.0;

const CONGESTED_MS: f64 = 500.0;

/// A busy subtask that gets this many times its share of the records is overloaded rather than slow.
const OVERLOAD: f64 = 1.3;

const BOTTLENECKS_MAX: usize = 3;
const KEYS_MAX: usize = 3;

fn busy(subtask: &SubtaskWithMetrics<'_>) -> f64 {
    subtask.figures.recent.per_second(subtask.figures.recent.busy_ms)
}

fn input_rate(subtask: &SubtaskWithMetrics<'_>) -> f64 {
    subtask.figures.recent.per_second(subtask.figures.recent.records_in)
}

/// Returns the busiest vertices. A vertex that only waits for a later one is back-pressured, and so not among them.
pub(super) fn bottlenecks(patient: &JobWithMetrics<'_>) -> Vec<Cause> {
    let busiest = patient.vertices.iter().filter_map(|(vertex, subtasks)| {
        Some((*vertex, *subtasks.iter().max_by(|one, other| busy(one).total_cmp(&busy(other)))?))
    });
    let mut busiest: Vec<_> = busiest.filter(|(_, subtask)| busy(subtask) >= BUSY_MS).collect();
    busiest.sort_by(|one, other| busy(&other.1).total_cmp(&busy(&one.1)));
    busiest.into_iter().take(BOTTLENECKS_MAX).map(|(vertex, subtask)| explain(patient, vertex, &subtask)).collect()
}

fn explain(patient: &JobWithMetrics<'_>, vertex: JobVertexId, busiest: &SubtaskWithMetrics<'_>) -> Cause {
    let all = patient.subtasks(vertex);
    let index = busiest.attempt.subtask();
    let others = Spread::of(all.iter().filter(|other| other.attempt.subtask() != index).map(busy));
    let others = others.map(|others| others.median).filter(|median| *median < RELAXED_MS);
    let culprits = if others.is_some() { std::slice::from_ref(busiest) } else { all };
    let operator = busy_operator(patient, vertex, culprits);
    let percent = busy(busiest) / 10.0;
    let rate: f64 = all.iter().map(input_rate).sum();
    let keys = hot_keys(patient, vertex, index);
    let cause =
        |kind, finding, remedy: &str| Cause { kind, vertex: Some(vertex.0), finding, remedy: Some(remedy.into()) };
    let recent = busiest.figures.recent;
    let Some(others) = others else {
        if recent.waiting_ms > recent.busy_ms / 2 {
            let percent = recent.per_second(recent.waiting_ms) / 10.0;
            let finding =
                format!("{operator} waits for another system {percent:.0} % of the time, at {rate:.0} records/s");
            return cause(
                CauseKind::SlowSystem,
                finding,
                "check that system, or allow larger batches or more requests at a time",
            );
        }
        let finding = format!("{operator} is busy {percent:.0} % of the time, at {rate:.0} records/s");
        if keys.first().is_some_and(|(_, share)| *share >= 0.5) {
            return cause(CauseKind::Skewed, finding + &describe(&keys), SPLIT_KEYS);
        }
        let remedy = if all.iter().all(|it| it.figures.recent.records_in + it.figures.recent.records_out == 0) {
            "its function may hang: give its calls a timeout"
        } else {
            "make it faster, make its calls asynchronous, or raise its parallelism"
        };
        return cause(CauseKind::Busy, finding, remedy);
    };
    let share = if rate > 0.0 { input_rate(busiest) / rate } else { 0.0 };
    let place = busiest.attempt.task_manager.as_ref().map_or(String::new(), |name| format!(" on {name}"));
    let finding = format!(
        "{operator} is busy {percent:.0} % of the time in subtask {index}{place}, and {:.0} % in the others; that \
         subtask gets {:.0} % of the records",
        others / 10.0,
        share * 100.0
    );
    if share * (all.len() as f64) < OVERLOAD {
        return cause(CauseKind::Skewed, finding, "check its machine, and whether some records take much longer");
    }
    let remedy = if keys.is_empty() { "spread the records with rebalance(), or by a finer key" } else { SPLIT_KEYS };
    cause(CauseKind::Skewed, finding + &describe(&keys), remedy)
}

const SPLIT_KEYS: &str = "more subtasks will not help: choose a finer key, or aggregate in two steps with a salted key";

/// Names the operator in which the subtasks spend most of their busy time, or else the chain.
fn busy_operator(patient: &JobWithMetrics<'_>, vertex: JobVertexId, subtasks: &[SubtaskWithMetrics<'_>]) -> String {
    let chain = patient.name(vertex);
    let operators = patient.job.graph.vertex(vertex).map_or(&[][..], |vertex| &vertex.operators);
    let Some(figures) = VertexFigures::of(subtasks.iter().map(|it| it.figures)) else { return chain };
    let busiest = figures.operators.first().filter(|time| time.busy_ms >= figures.recent_busy_ms / 3);
    let Some((position, operator)) =
        busiest.and_then(|time| Some((time.position, operators.get(time.position as usize)?)))
    else {
        return chain;
    };
    match operators.iter().filter(|other| other.name == operator.name).count() {
        _ if operators.len() == 1 => chain,
        1 => format!("{:?} in {chain}", operator.name),
        _ => format!("{:?} (operator {} of {chain})", operator.name, position + 1),
    }
}

/// Returns the hottest keys that go to one subtask, each with its share of the vertex's keyed input.
fn hot_keys<'a>(patient: &JobWithMetrics<'a>, vertex: JobVertexId, subtask: u32) -> Vec<(&'a str, f64)> {
    let edges = patient.job.graph.edges.iter();
    let keyed = edges.filter(|edge| edge.target == vertex && edge.partitioning == Partitioning::Hash);
    let (mut records, mut total): (BTreeMap<&str, f64>, f64) = (BTreeMap::new(), 0.0);
    for producer in keyed.flat_map(|edge| patient.subtasks(edge.source)) {
        // A back-pressured producer may have sent nothing lately.
        let sent = producer.figures.recent.records_out.max(1) as f64;
        total += sent;
        for hot in producer.figures.hot_keys.iter().filter(|hot| hot.subtask == subtask) {
            *records.entry(&hot.key).or_default() += sent * f64::from(hot.permille) / 1000.0;
        }
    }
    let mut keys: Vec<_> = records.into_iter().map(|(key, records)| (key, records / total)).collect();
    keys.retain(|(_, share)| *share >= 0.1);
    keys.sort_by(|one, other| other.1.total_cmp(&one.1));
    keys.truncate(KEYS_MAX);
    keys
}

fn describe(keys: &[(&str, f64)]) -> String {
    keys.iter().map(|(key, share)| format!("; key {key} has about {:.0} % of them", share * 100.0)).collect()
}

/// Finds the last back-pressured vertex of a job without a busy one.
pub(super) fn congestion(patient: &JobWithMetrics<'_>) -> Option<Cause> {
    let pressure = |vertex: JobVertexId| {
        let recent = patient.subtasks(vertex).iter().map(|it| it.figures.recent);
        recent.map(|work| work.per_second(work.back_pressured_ms)).fold(0.0, f64::max)
    };
    let consumers = |vertex| patient.job.graph.edges.iter().filter(move |edge| edge.source == vertex);
    let is_last = |vertex| consumers(vertex).all(|edge| pressure(edge.target) < CONGESTED_MS);
    let vertex =
        patient.vertices.keys().copied().find(|vertex| pressure(*vertex) >= CONGESTED_MS && is_last(*vertex))?;
    let (name, percent) = (patient.name(vertex), pressure(vertex) / 10.0);
    let finding =
        format!("{name} is back-pressured {percent:.0} % of the time, but no later subtask is busy all the time");
    let remedy = "check the network and the processors' load, and whether checkpoints wait for a slow input";
    Some(Cause { kind: CauseKind::Congested, vertex: Some(vertex.0), finding, remedy: Some(remedy.to_owned()) })
}
