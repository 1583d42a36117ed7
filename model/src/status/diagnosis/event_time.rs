//! Finds the inputs and splits that hold event time back, and timestamps that cannot be right.

use std::collections::BTreeMap;

use super::{Cause, CauseKind, JobWithMetrics, SubtaskWithMetrics};
use crate::id::JobVertexId;
use crate::status::{InputFigures, Work};

/// Time after which a silent input or split counts as holding the others back.
const SILENT_MS: u64 = 10_000;

/// Time after which a watermark counts as stuck although its records flow. Timestamps may have only minutes.
const STANDING_MS: u64 = 120_000;

/// The years 2001 to 2096 in seconds. As milliseconds, they are a few weeks of 1970.
const SECONDS: std::ops::Range<i64> = 1_000_000_000..4_000_000_000;

/// Returns one cause for each producing vertex at which a standstill begins.
pub(super) fn stuck_watermarks(patient: &JobWithMetrics<'_>) -> Vec<Cause> {
    let mut causes: BTreeMap<u32, Cause> = BTreeMap::new();
    for subtasks in patient.vertices.values() {
        // Without new records, no result is overdue.
        if subtasks.iter().all(|it| it.figures.recent.records_in == 0) {
            continue;
        }
        for input in subtasks.iter().filter_map(stuck_input) {
            if !causes.contains_key(&input.source) {
                causes.extend(explain(patient, input).map(|cause| (input.source, cause)));
            }
        }
    }
    causes.into_values().collect()
}

fn stuck_input<'a>(subtask: &SubtaskWithMetrics<'a>) -> Option<&'a InputFigures> {
    let lowest = subtask.figures.inputs.iter().min_by_key(|input| input.watermark);
    lowest.filter(|input| input.unchanged_ms >= SILENT_MS)
}

fn explain(patient: &JobWithMetrics<'_>, input: &InputFigures) -> Option<Cause> {
    let source = JobVertexId(input.source);
    let producer = patient.subtasks(source).iter().find(|it| it.attempt.subtask() == input.subtask)?;
    let is_fed = patient.subtasks(source).iter().any(|it| it.figures.recent.records_in > 0);
    if is_fed && stuck_input(producer).is_some() {
        return None;
    }
    let (name, seconds) = (patient.name(source), input.unchanged_ms / 1000);
    let holder = format!("subtask {} of {name}", input.subtask);
    let idleness = "give its watermark strategy with_idleness(), or check why it has no records";
    let (reason, remedy) = match producer.figures.slowest_split.as_ref().filter(|split| split.silent_ms >= SILENT_MS) {
        Some(split) => (format!("split {} in {holder} has no records", split.name), idleness),
        None if producer.figures.recent.records_out == 0 => (format!("{holder} sends no records"), idleness),
        None if input.unchanged_ms >= STANDING_MS => (
            format!("{holder} sends records, but no later watermark"),
            "check that timestamps are milliseconds, and that none lay far in the future",
        ),
        None => return None,
    };
    let finding = format!("event time has stood still for {seconds} s, because {reason}");
    Some(Cause { kind: CauseKind::StuckWatermark, vertex: Some(source.0), finding, remedy: Some(remedy.to_owned()) })
}

/// Finds the first vertex that drops most of its records as late, or that emits nothing at a time in seconds.
pub(super) fn wrong_timestamps(patient: &JobWithMetrics<'_>) -> Option<Cause> {
    patient.vertices.iter().find_map(|(vertex, subtasks)| {
        let recent = subtasks.iter().fold(Work::default(), |sum, it| sum + it.figures.recent);
        let watermark = subtasks.iter().flat_map(|it| &it.figures.inputs).filter_map(|input| input.watermark).min();
        let name = patient.name(*vertex);
        let (finding, remedy) = if recent.records_in == 0 {
            return None;
        } else if recent.late_records > recent.records_in / 2 {
            let percent = recent.late_records.min(recent.records_in) * 100 / recent.records_in;
            (
                format!("{name} drops {percent} % of its records as late"),
                "if a timestamp lay far in the future, run `tidemill upgrade JOB -D pipeline.event-time.future-limit=1h`; \
                 otherwise allow more out-of-orderness",
            )
        } else if recent.records_out == 0 && watermark.is_some_and(|time| SECONDS.contains(&time)) {
            (
                format!("{name} has no results, and its event time is in early 1970"),
                "if the timestamps are seconds, multiply them by 1000",
            )
        } else {
            return None;
        };
        Some(Cause {
            kind: CauseKind::WrongTimestamps,
            vertex: Some(vertex.0),
            finding,
            remedy: Some(remedy.to_owned()),
        })
    })
}
