//! Finds the inputs and splits that hold event time back, and timestamps that cannot be right.

use std::collections::BTreeMap;

use super::bad_records::is_much;
use super::cause::{Cause, CauseKind};
use super::measured_job::{JobWithMetrics, Observation, SubtaskWithMetrics};
use super::words::{millis, moment, span};
use crate::id::JobVertexId;
use crate::status::symptoms::LATENESS_MS;
use crate::status::{InputFigures, ReshapeKind, ReshapePhase};

/// Time after which a silent input or split counts as holding the others back.
const SILENT_MS: u64 = 10_000;

/// Time after which a watermark counts as stuck although its records flow. Timestamps may have only minutes.
const STANDING_MS: u64 = 120_000;

/// The years 2001 to 2096 in seconds. As milliseconds, they are a few weeks of 1970.
const SECONDS: std::ops::Range<i64> = 1_000_000_000..4_000_000_000;

/// A watermark that is further ahead of the cluster's clock has followed a wrong timestamp.
const FUTURE_MS: i64 = 600_000;

/// Time zones differ by half an hour or more, of which the watermark's delay may cover a little.
const TIME_ZONE_MS: u64 = 1_500_000;

/// Returns one cause for each producing vertex at which a standstill begins.
pub(super) fn stuck_watermarks(patient: &JobWithMetrics<'_>) -> Vec<Cause> {
    let mut causes: BTreeMap<Option<u32>, Cause> = BTreeMap::new();
    // A program of an earlier release does not tell whether it needs watermarks.
    let needs_time = |vertex: &JobVertexId| {
        patient.subtasks(*vertex).iter().any(|it| it.figures.waits.is_none_or(|waits| waits.for_watermark))
    };
    for vertex in patient.upstream(patient.vertices.keys().copied().filter(needs_time).collect()) {
        let subtasks = patient.subtasks(vertex);
        // Without new records, no result is overdue.
        if patient.recent(vertex).records_in == 0 && !is_fed(patient, vertex) {
            continue;
        }
        for subtask in subtasks {
            let input = stuck_input(subtask).filter(|input| is_keeping_up(subtask) || has_dried_up(patient, input));
            causes.extend(input.and_then(|input| explain(patient, input)).map(|cause| (cause.vertex, cause)));
        }
    }
    causes.into_values().collect()
}

/// Tells whether records are sent to a vertex, which may be too busy to take them.
fn is_fed(patient: &JobWithMetrics<'_>, vertex: JobVertexId) -> bool {
    let is_busy = !patient.subtasks(vertex).iter().all(is_keeping_up);
    let mut producers = patient.producers(vertex).iter().map(|producer| patient.recent(*producer));
    is_busy && producers.any(|work| work.records_out > 0 || work.back_pressured_ms > 0)
}

/// Otherwise the subtask's watermarks wait among its records.
fn is_keeping_up(subtask: &SubtaskWithMetrics<'_>) -> bool {
    subtask.figures.recent.idle_ms >= subtask.figures.recent.period_ms() / 10
}

/// Tells whether an input's producer has sent nothing for so long that even a busy consumer has its last watermark.
fn has_dried_up(patient: &JobWithMetrics<'_>, input: &InputFigures) -> bool {
    producer(patient, input).and_then(|it| it.figures.waits).is_some_and(|waits| waits.output_ms >= 2 * SILENT_MS)
}

fn producer<'a>(patient: &'a JobWithMetrics<'_>, input: &InputFigures) -> Option<&'a SubtaskWithMetrics<'a>> {
    patient.subtasks(JobVertexId(input.source)).iter().find(|it| it.attempt.subtask() == input.subtask)
}

fn stuck_input<'a>(subtask: &SubtaskWithMetrics<'a>) -> Option<&'a InputFigures> {
    let lowest = subtask.figures.inputs.iter().min_by_key(|input| input.watermark);
    lowest.filter(|input| input.unchanged_ms >= SILENT_MS)
}

/// Follows a standstill back to the subtask at which it begins.
fn explain(patient: &JobWithMetrics<'_>, input: &InputFigures) -> Option<Cause> {
    let source = JobVertexId(input.source);
    let producer = producer(patient, input)?;
    if !is_keeping_up(producer) {
        return None;
    }
    if let Some(earlier) = stuck_input(producer) {
        // Figures come from the job's program. Only the graph is known to have no cycle.
        let is_edge = patient.producers(source).contains(&JobVertexId(earlier.source));
        return if is_edge { explain(patient, earlier) } else { None };
    }
    let (name, seconds) = (patient.name(source), input.unchanged_ms / 1000);
    let holder = format!("subtask {} of {name}", input.subtask);
    let idleness = patient.advice(
        "check why it has no records; if such pauses are normal, give its watermark strategy with_idleness()",
        "check why it has no records; if such pauses are normal, SET 'table.exec.source.idle-timeout' = '10 s'",
    );
    let (reason, remedy) = match producer.figures.slowest_split.as_ref().filter(|split| split.silent_ms >= SILENT_MS) {
        Some(split) => (format!("split {} in {holder} has no records", split.name), idleness),
        None if producer.figures.recent.records_out == 0 => (format!("{holder} sends no records"), idleness),
        None if input.unchanged_ms >= STANDING_MS => (
            format!("{holder} sends records, but no watermark after {}", reading(patient, input.watermark)),
            if stands_since_upgrade(patient, input) {
                AWAIT_DELAY
            } else {
                "check that the records' times advance, and that none lay far in the future"
            },
        ),
        None => return None,
    };
    let finding = format!("event time has stood still for {seconds} s, because {reason}");
    Some(Cause { kind: CauseKind::StuckWatermark, vertex: Some(source.0), finding, remedy: Some(remedy.to_owned()) })
}

const AWAIT_DELAY: &str = "the watermark has stood since the upgrade, and never goes back: if the upgrade has added to \
    its delay, wait for that long, and otherwise check the records' times";

fn stands_since_upgrade(patient: &JobWithMetrics<'_>, input: &InputFigures) -> bool {
    let job = patient.job;
    let upgrade =
        job.reshapes.last().filter(|it| it.kind == ReshapeKind::Upgrade && it.phase == ReshapePhase::Completed);
    let age_ms = upgrade.and_then(|upgrade| Some(millis(job.observed?.since(upgrade.ended?))));
    input.unchanged_ms >= SILENT_MS
        && age_ms.is_some_and(|age_ms| age_ms.saturating_sub(input.unchanged_ms) < SILENT_MS)
}

/// Returns how far a time is ahead of the cluster's clock, if that is known.
fn lead_ms(patient: &JobWithMetrics<'_>, time: i64) -> Option<i64> {
    Some(time.saturating_sub(patient.job.observed?.0.cast_signed()))
}

/// Describes a watermark.
fn reading(patient: &JobWithMetrics<'_>, watermark: Option<i64>) -> String {
    let Some(time) = watermark else { return "the job's start".to_owned() };
    match lead_ms(patient, time) {
        Some(lead) if lead > 0 => format!("{} ({} ahead of the clock)", moment(time), span(lead.unsigned_abs())),
        Some(lead) => format!("{} ({} behind the clock)", moment(time), span(lead.unsigned_abs())),
        None => moment(time),
    }
}

fn lowest_input<'a>(patient: &JobWithMetrics<'a>, vertex: JobVertexId) -> Option<&'a InputFigures> {
    patient.subtasks(vertex).iter().flat_map(|it| &it.figures.inputs).min_by_key(|input| input.watermark)
}

/// Completes "event time ..." for a vertex. `Ok`: the time advances.
pub(super) fn observe(patient: &JobWithMetrics<'_>, vertex: JobVertexId) -> Observation {
    let Some(input) = lowest_input(patient, vertex).filter(|input| input.watermark.is_some()) else {
        return Err("does not advance, because an input has sent no watermark, or all inputs are idle".to_owned());
    };
    let time = reading(patient, input.watermark);
    if input.unchanged_ms >= SILENT_MS {
        return Err(format!("has stood at {time} for {}, and moves only with later records", span(input.unchanged_ms)));
    }
    Ok(format!("has reached {time}"))
}

/// Finds the first vertex that drops many records as late, or that emits nothing at a time in seconds.
pub(super) fn wrong_timestamps(patient: &JobWithMetrics<'_>) -> Option<Cause> {
    patient.vertices.keys().find_map(|vertex| {
        let recent = patient.recent(*vertex);
        let input = lowest_input(patient, *vertex);
        let watermark = input.and_then(|input| input.watermark);
        let cause = |finding, remedy: &str| Some(Cause::at(*vertex, CauseKind::WrongTimestamps, finding, remedy));
        if recent.records_in == 0 {
            None
        } else if is_much(recent.late_records, recent.records_in) {
            let percent = recent.late_records.min(recent.records_in) * 100 / recent.records_in;
            let time = watermark.map(|_| format!(", at an event time of {}", reading(patient, watermark)));
            let name = patient.name(*vertex);
            let mut finding = format!("{name} drops {percent} % of its records as late{}", time.unwrap_or_default());
            let dropping = patient.subtasks(*vertex).iter().filter(|it| it.figures.recent.late_records > 0);
            let lateness_ms = dropping.map(|it| it.gauge(LATENESS_MS, "")).max().unwrap_or(0);
            if lateness_ms > 0 {
                // A setting has to cover a short lateness, so it is rounded up.
                let is_rounded_up = (1000..TIME_ZONE_MS).contains(&lateness_ms);
                let lateness = span(if is_rounded_up { lateness_ms.next_multiple_of(1000) } else { lateness_ms });
                finding += &format!("; a recent one was {lateness} behind the watermark");
            }
            cause(finding, &late_remedy(patient, input, lateness_ms).replace("JOB", &patient.job.id.to_string()))
        } else if patient.total(*vertex).records_out == 0 && watermark.is_some_and(|time| SECONDS.contains(&time)) {
            let remedy = seconds_remedy(patient);
            cause(format!("{} has no results, and its event time is in early 1970", patient.name(*vertex)), remedy)
        } else {
            None
        }
    })
}

fn seconds_remedy(patient: &JobWithMetrics<'_>) -> &'static str {
    patient.advice(
        "if the timestamps are seconds, multiply them by 1000",
        "if the column holds seconds, convert it with TO_TIMESTAMP_LTZ(column, 0), in a new job",
    )
}

fn late_remedy(patient: &JobWithMetrics<'_>, input: Option<&InputFigures>, lateness_ms: u64) -> &'static str {
    let watermark = input.and_then(|input| input.watermark);
    if watermark.and_then(|time| lead_ms(patient, time)).is_some_and(|lead| lead > FUTURE_MS) {
        return "if a wrong timestamp lay that far in the future, run `tidemill upgrade JOB -D \
                pipeline.event-time.future-limit=1h`; otherwise delay the watermarks more";
    }
    if lateness_ms >= TIME_ZONE_MS {
        if watermark.is_some_and(|time| SECONDS.contains(&time.saturating_sub_unsigned(lateness_ms))) {
            return seconds_remedy(patient);
        }
        return "look for a producer with a wrong clock or time zone, or one that sends old records";
    }
    if input.is_some_and(|input| stands_since_upgrade(patient, input)) {
        return AWAIT_DELAY;
    }
    patient.advice(
        "allow more out-of-orderness in the watermark strategy, or correct the records' times",
        "lengthen the interval in the table's WATERMARK clause, or correct the rows' times",
    )
}
