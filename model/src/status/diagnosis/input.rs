//! Finds out whether the sources read.

use std::collections::BTreeMap;

use super::backlog;
use super::cause::{Cause, CauseKind};
use super::measured_job::{JobWithMetrics, Observation, QUIET_MS};
use super::words::{rate, records, span};
use crate::id::JobVertexId;
use crate::job_graph::JobVertex;
use crate::status::symptoms::{FIELD_EXPECTED, MESSAGES_WITHOUT};
use crate::status::{VertexFigures, Work};

/// An exactly-once producer hides its records until its next checkpoint, which may take minutes.
const UNREAD_MS: u64 = 300_000;

pub(super) fn unread_backlog(patient: &JobWithMetrics<'_>) -> Option<Cause> {
    let remedy = "look for a producer's open transaction, which hides all later records, and for a quota on the \
                  source's system";
    patient.vertices.keys().find_map(|vertex| {
        Some(Cause::at(*vertex, CauseKind::UnreadBacklog, unread_split(patient, *vertex, UNREAD_MS)?, remedy))
    })
}

/// Describes a split that has been unread for `least_ms`, although its source has time.
fn unread_split(patient: &JobWithMetrics<'_>, source: JobVertexId, least_ms: u64) -> Option<String> {
    let subtasks = || patient.subtasks(source).iter().map(|it| it.figures);
    let split = subtasks().filter_map(|it| it.unread_split.as_ref()).max_by_key(|split| split.unread_ms)?;
    (split.unread_ms >= least_ms && !is_occupied(&VertexFigures::of(subtasks())?)).then(|| {
        format!(
            "{} has read nothing from {} for {}, although {} wait there",
            patient.first_step(source),
            split.name,
            span(split.unread_ms),
            records(split.backlog_records)
        )
    })
}

/// Tells whether a source's silence has its reason within the job.
fn is_occupied(source: &VertexFigures) -> bool {
    source.idle_ms_per_second.least < 500.0 || source.total.bad_records > source.total.records_in
}

fn is_aligned(patient: &JobWithMetrics<'_>, source: JobVertexId) -> bool {
    patient.job.graph.vertex(source).is_some_and(JobVertex::is_aligned)
}

/// Returns one observation for each source that has not ended, and one for records that are dropped. A source may be
/// quiet as long as another reads, since many jobs join a stream with a table that rarely changes.
pub(super) fn observe(patient: &JobWithMetrics<'_>) -> Vec<Observation> {
    let sources: Vec<JobVertexId> = patient.vertices.keys().copied().filter(|it| patient.is_source(*it)).collect();
    let any_reads = sources.iter().any(|source| quiet_ms(patient, *source).is_none());
    let mut seen: Vec<Observation> = sources.iter().map(|source| of_source(patient, *source, any_reads)).collect();
    seen.extend(sources.iter().flat_map(|source| absent_fields(patient, *source)));
    if sources.is_empty() {
        seen.push(Ok(format!("the sources have ended, after {}", records(patient.job.records_in))));
    }
    let total = patient.vertices.keys().fold(Work::default(), |sum, vertex| sum + patient.total(*vertex));
    if total.late_records > 0 {
        seen.push(Ok(format!("dropped as late since the job's first start: {}", records(total.late_records))));
    }
    if total.bad_records > 0 {
        let reason = patient.vertices.values().flatten().find_map(|it| it.figures.bad_record.as_ref());
        let example = reason.map(|reason| format!("; for example: {reason}")).unwrap_or_default();
        seen.push(Ok(format!("bad records or values: {}{example}", total.bad_records)));
    }
    seen
}

pub(super) fn misses_a_field(patient: &JobWithMetrics<'_>) -> bool {
    patient.vertices.keys().flat_map(|vertex| absent_fields(patient, *vertex)).any(|seen| seen.is_err())
}

fn absent_fields(patient: &JobWithMetrics<'_>, source: JobVertexId) -> Vec<Observation> {
    let subtasks = patient.subtasks(source);
    let name = patient.first_step(source);
    let runs: BTreeMap<&str, u64> = subtasks.iter().flat_map(|it| it.gauges(MESSAGES_WITHOUT)).collect();
    // A new attempt does not know which fields the messages had before.
    let has_seen_all = patient.job.restarts == 0 && patient.job.reshapes.is_empty();
    let observations = runs.into_iter().map(|(field, run)| {
        let seen = format!("{name} has found no field {field} in {run} messages in a row, so that column is NULL");
        if has_seen_all && subtasks.iter().all(|it| it.gauge(FIELD_EXPECTED, field) == 0) {
            return Ok(seen);
        }
        Err(seen + "; unless the field is optional, check whether the producer has renamed or dropped it")
    });
    observations.collect()
}

/// Returns `None` if the source has read lately.
fn quiet_ms(patient: &JobWithMetrics<'_>, source: JobVertexId) -> Option<u64> {
    let quiet_ms = patient.waits(source).map(|it| it.input_ms).min().unwrap_or(0);
    (quiet_ms >= QUIET_MS || patient.total(source).records_in == 0).then_some(quiet_ms)
}

fn of_source(patient: &JobWithMetrics<'_>, source: JobVertexId, any_reads: bool) -> Observation {
    if let Some(unread) = unread_split(patient, source, QUIET_MS / 2) {
        return Err(unread + &patient.hint("a producer's open transaction may hide them until it commits"));
    }
    let name = patient.first_step(source);
    let figures = VertexFigures::of(patient.subtasks(source).iter().map(|it| it.figures)).ok_or_else(String::new)?;
    let is_held_up = patient.subtasks(source).iter().any(|it| it.figures.has_old_backlog());
    let backlog = figures.backlog_records.unwrap_or(0);
    let waiting = if is_held_up {
        format!(", with a backlog of {} before it was held up", records(backlog))
    } else if backlog > 0 {
        let growth = backlog::growth(patient, source).filter(|growth| growth.abs() >= 1.0);
        let trend =
            growth.map(|it| format!(" that {} by {}", if it > 0.0 { "grows" } else { "shrinks" }, rate(it.abs())));
        format!(", with a backlog of {}{}", records(backlog), trend.unwrap_or_default())
    } else {
        String::new()
    };
    let read = records(figures.total.records_in);
    let Some(quiet_ms) = quiet_ms(patient, source) else {
        let per_second = figures.records_in_per_second;
        let seen = format!("{name} has read {read}, lately {}{waiting}", rate(per_second));
        // Between two bursts, only the average tells how much the source reads in a minute.
        let totals = patient.subtasks(source).iter().map(|it| it.figures.total);
        let average: f64 = totals.map(|total| total.per_second(total.records_in)).sum();
        let usual = if per_second > 0.0 || is_occupied(&figures) { per_second } else { average };
        let is_behind = backlog as f64 > (usual + 1.0) * (QUIET_MS / 1000) as f64 && !patient.job.is_batch;
        let guess = "the source has time, so look for a quota on its system, or a producer's open transaction";
        let hint =
            if is_occupied(&figures) || is_aligned(patient, source) { String::new() } else { patient.hint(guess) };
        return if is_behind {
            Err(format!("{seen}; that is more than it has lately read in a minute{hint}"))
        } else {
            Ok(seen)
        };
    };
    let seen = match figures.total.records_in {
        0 => format!("{name} has read no record in the {} since its start{waiting}", span(quiet_ms)),
        _ => format!("{name} has read {read}, but none for {}{waiting}", span(quiet_ms)),
    };
    if is_occupied(&figures) {
        Err(seen)
    } else if backlog > 0 && is_aligned(patient, source) {
        Err(seen + "; watermark alignment may hold it back")
    } else if any_reads {
        Ok(seen)
    } else {
        Err(seen + &patient.hint("if input is expected, check who writes it, and where the source reads and starts"))
    }
}
