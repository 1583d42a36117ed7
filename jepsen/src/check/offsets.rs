//! C4: readers resume exactly at the offsets of the restored checkpoint, according to their notes.

use tidemill_model::event::EventRecord;

use super::timeline::{CheckpointCompletion, Timeline};
use super::verdict::Verdict;
use crate::sequence::note::{ReaderEventKind, ReaderLogLine};
use crate::sequence::record::SequencePhaseData;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SplitPosition {
    /// Number of records read.
    At(u64),
    /// All records were read.
    Ended,
}

/// A job's timeline and the notes of its readers.
struct JobReadHistory<'a> {
    timeline: Timeline<'a>,
    notes: Vec<&'a ReaderLogLine>,
}

/// Checks that each reader opened after a restore began at its split's checkpointed position.
pub fn check(record: &SequencePhaseData, events: &[EventRecord]) -> Verdict {
    let jobs: Vec<JobReadHistory<'_>> = jobs(record, events);
    let mut compared = 0;
    for (number, job) in jobs.iter().enumerate() {
        for open in job.notes.iter().filter(|note| note.did == ReaderEventKind::Open) {
            let Some(attempt) = job.timeline.attempt_at(open.at) else { continue };
            let Some(place) = begin(&jobs, number, attempt, open.split) else { continue };
            if place != SplitPosition::At(open.offset) {
                let why = format!(
                    "attempt {attempt} of job {} reads split {} from {}, where its checkpoint has it {place:?}",
                    record.jobs[number].job, open.split, open.offset
                );
                let lines: Vec<String> = job
                    .notes
                    .iter()
                    .filter(|note| note.split == open.split && note.at <= open.at)
                    .map(|note| format!("{note:?}"))
                    .collect();
                return Verdict::invalid(why, lines, (open.at, open.at));
            }
            compared += usize::from(open.offset > 0);
        }
    }
    match compared {
        0 => Verdict::unknown("no reader began behind the beginning of its split"),
        compared => Verdict::valid(format!("{compared} readers went on where their checkpoint was")),
    }
}

/// Assigns notes to jobs by time. The jobs of a phase run sequentially.
fn jobs<'a>(record: &'a SequencePhaseData, events: &'a [EventRecord]) -> Vec<JobReadHistory<'a>> {
    let timelines: Vec<Timeline<'a>> = record.jobs.iter().map(|job| Timeline::of(events, job.job)).collect();
    let began: Vec<u64> =
        timelines.iter().map(|timeline| timeline.deployed.values().copied().min().unwrap_or(u64::MAX)).collect();
    let job_of = |note: &ReaderLogLine| began.iter().rposition(|began| *began <= note.at);
    let of = |number: usize| record.notes.iter().filter(move |note| job_of(note) == Some(number));
    let notes: Vec<Vec<&ReaderLogLine>> = (0..timelines.len()).map(|number| of(number).collect()).collect();
    timelines.into_iter().zip(notes).map(|(timeline, notes)| JobReadHistory { timeline, notes }).collect()
}

/// Returns the expected start position of a split for an attempt number; `None` if the logs are insufficient.
fn begin(jobs: &[JobReadHistory<'_>], number: usize, attempt: u32, split: u64) -> Option<SplitPosition> {
    let timeline = &jobs.get(number)?.timeline;
    match timeline.base(attempt)? {
        Some(base) => place(jobs, number, base, split),
        // The first job starts at zero; a later job starts from its predecessor's savepoint.
        None if number == 0 => Some(SplitPosition::At(0)),
        None => {
            let before = jobs[number - 1].timeline.completed.values().next_back().copied()?;
            place(jobs, number - 1, before, split)
        }
    }
}

/// Returns a split's position in a checkpoint.
fn place(
    jobs: &[JobReadHistory<'_>],
    number: usize,
    checkpoint: CheckpointCompletion<'_>,
    split: u64,
) -> Option<SplitPosition> {
    let JobReadHistory { timeline, notes } = jobs.get(number)?;
    let attempt = timeline.attempt_at(checkpoint.at)?;
    let deployed = *timeline.deployed.get(&attempt)?;
    let triggered = timeline.triggered.get(&checkpoint.id)?.iter().map(|(at, _)| *at).min()?;
    let mut of_split = notes.iter().filter(|note| note.split == split && (deployed..=checkpoint.at).contains(&note.at));
    let snapshot = of_split.clone().rfind(|note| note.did == ReaderEventKind::Snapshot && note.at >= triggered);
    match snapshot {
        Some(snapshot) => Some(SplitPosition::At(snapshot.offset)),
        None if of_split.any(|note| note.did == ReaderEventKind::End) => Some(SplitPosition::Ended),
        // No reader had opened the split before the barrier, so it kept the attempt's start position.
        None => begin(jobs, number, attempt, split),
    }
}
