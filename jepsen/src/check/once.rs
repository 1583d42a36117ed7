//! X1: the committed output of sequence jobs contains every number exactly once, with matching counts.

use std::collections::{BTreeMap, BTreeSet};

use super::verdict::Verdict;
use crate::schedule::ExpectedJobOutcome;
use crate::sequence::record::SequencePhaseData;
use crate::sequence::{ChecksummedNumber, KeyCount, id_of, place_of};

/// Number of examples shown per kind of violation.
const SHOWN: usize = 5;

/// Checks that the jobs ended as expected, and that their committed output is exact and never changed.
pub fn check(record: &SequencePhaseData) -> Verdict {
    let between =
        (record.output_looks.first().map_or(0, |look| look.at), record.output_looks.last().map_or(0, |look| look.at));
    let found = ends(record).or_else(|| content(record)).or_else(|| stays(record));
    match found {
        Some((why, lines)) => Verdict::invalid(why, lines, between),
        None if record.numbers.values().all(String::is_empty) => Verdict::unknown("nothing was committed"),
        None => {
            let lines: usize = record.numbers.values().map(|text| text.lines().count()).sum();
            let files = record.numbers.len() + record.counts.len();
            Verdict::valid(format!("{lines} numbers once each, with their counts, in {files} files that stayed"))
        }
    }
}

type Findings = (String, Vec<String>);

fn ends(record: &SequencePhaseData) -> Option<Findings> {
    let well = |job: &crate::sequence::record::JobOutcome| {
        let finished = job.wanted != "FINISHED" || job.words.contains("program: exit code 0");
        job.ended.as_deref() == Some(job.wanted.as_str()) && finished
    };
    let wanted = if record.form == ExpectedJobOutcome::Suspended { 2 } else { 1 };
    if record.jobs.len() < wanted {
        let words: Vec<String> = record.jobs.iter().map(|job| job.words.clone()).collect();
        return Some((format!("{} of {wanted} jobs were run", record.jobs.len()), words));
    }
    let job = record.jobs.iter().find(|job| !well(job))?;
    let ended = job.ended.as_deref().unwrap_or("not ended");
    Some((format!("job {} is {ended}, where {} was expected: {}", job.job, job.wanted, job.words), Vec::new()))
}

/// Finds a committed file that changed or vanished. Power loss makes files unreadable, and can undo a rename before the
/// folder is synced. Such files must reappear unchanged.
fn stays(record: &SequencePhaseData) -> Option<Findings> {
    let mut known = BTreeMap::new();
    let mut gone = BTreeMap::new();
    for look in &record.output_looks {
        for (name, file) in &look.changed {
            let what = match file {
                None if record.store_loses_power => {
                    gone.insert(name, look.at);
                    continue;
                }
                None => "vanished",
                Some(file) => {
                    gone.remove(name);
                    match known.insert(name, file) {
                        Some(before) if before != file => "changed",
                        Some(_) | None => continue,
                    }
                }
            };
            return Some((format!("committed file {name} {what} at {}", look.at), Vec::new()));
        }
    }
    let (name, at) = gone.into_iter().next()?;
    Some((format!("committed file {name} vanished at {at}, with the power, and did not come back"), Vec::new()))
}

fn content(record: &SequencePhaseData) -> Option<Findings> {
    let mut numbers: BTreeMap<u64, u32> = BTreeMap::new();
    for (name, line) in lines(&record.numbers) {
        match ChecksummedNumber::parse(line) {
            Some(number) => *numbers.entry(number.id).or_default() += 1,
            None => return Some((format!("{name} has a line that is no number: {line:?}"), Vec::new())),
        }
    }
    let mut counts: BTreeMap<u64, Vec<KeyCount>> = BTreeMap::new();
    for (name, line) in lines(&record.counts) {
        match KeyCount::parse(line) {
            Some(counted) => counts.entry(counted.key).or_default().push(counted),
            None => return Some((format!("{name} has a line that is no count: {line:?}"), Vec::new())),
        }
    }
    exact_numbers(record, &numbers).or_else(|| exact_counts(&mut counts, &numbers, &half_committed(record)))
}

/// Returns the numbers that only one sink may have. No sink can finish an interrupted commit from a damaged checkpoint,
/// so they are those in each subtask's newest file.
fn half_committed(record: &SequencePhaseData) -> BTreeSet<u64> {
    if record.form != ExpectedJobOutcome::Damaged {
        return BTreeSet::new();
    }
    let numbers = newest_lines(&record.numbers).filter_map(ChecksummedNumber::parse).map(|number| number.id);
    numbers.chain(newest_lines(&record.counts).filter_map(KeyCount::parse).map(|counted| counted.id)).collect()
}

/// Returns the lines of each subtask's newest file. Files are named `part-SUBTASK-NUMBER`.
fn newest_lines(files: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let mut parts: BTreeMap<&str, BTreeMap<Option<u64>, &str>> = BTreeMap::new();
    for (name, text) in files {
        if let Some((subtask, number)) = name.rsplit_once('-') {
            parts.entry(subtask).or_default().insert(number.parse().ok(), text);
        }
    }
    parts.into_values().filter_map(|parts| parts.into_values().next_back()).flat_map(str::lines)
}

fn lines(files: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &str)> {
    files.iter().flat_map(|(name, text)| text.lines().map(move |line| (name, line)))
}

/// Checks that each number appears once. An unfinished job must have committed a prefix of each split.
fn exact_numbers(record: &SequencePhaseData, numbers: &BTreeMap<u64, u32>) -> Option<Findings> {
    let twice = numbers.iter().filter(|(_, times)| **times > 1).map(|(id, times)| format!("{id} {times} times"));
    let phantoms = numbers.keys().filter(|id| **id >= record.records).map(u64::to_string);
    let mut ends: BTreeMap<u64, u64> = BTreeMap::new();
    for id in numbers.keys() {
        let (split, offset) = place_of(*id, record.splits);
        let end = ends.entry(split).or_default();
        *end = (*end).max(offset + 1);
    }
    let expected: Box<dyn Iterator<Item = u64>> = match record.form {
        ExpectedJobOutcome::Finished | ExpectedJobOutcome::Suspended => Box::new(0..record.records),
        ExpectedJobOutcome::Canceled | ExpectedJobOutcome::Damaged => {
            let splits = record.splits;
            Box::new(
                ends.into_iter().flat_map(move |(split, end)| (0..end).map(move |offset| id_of(split, offset, splits))),
            )
        }
    };
    let lost = expected.filter(|id| !numbers.contains_key(id)).map(|id| id.to_string());
    let lost = lost.collect::<Vec<_>>();
    let twice = twice.collect::<Vec<_>>();
    let phantoms = phantoms.collect::<Vec<_>>();
    if lost.is_empty() && twice.is_empty() && phantoms.is_empty() {
        return None;
    }
    let shown = |kind: &str, all: &[String]| {
        let first = all.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
        (!all.is_empty()).then(|| format!("{kind}: {first}{}", if all.len() > SHOWN { ", ..." } else { "" }))
    };
    let why = format!("{} numbers lost, {} more than once, {} phantoms", lost.len(), twice.len(), phantoms.len());
    let kinds = [("lost", &lost), ("more than once", &twice), ("phantoms", &phantoms)];
    Some((why, kinds.into_iter().filter_map(|(kind, all)| shown(kind, all)).collect()))
}

/// Checks that each key's counts are 1, 2, ... and that both sinks saw the same numbers, apart from `exempt`.
fn exact_counts(
    counts: &mut BTreeMap<u64, Vec<KeyCount>>,
    numbers: &BTreeMap<u64, u32>,
    exempt: &BTreeSet<u64>,
) -> Option<Findings> {
    let mut counted: BTreeSet<u64> = BTreeSet::new();
    for (key, of_key) in counts {
        of_key.sort_unstable();
        for (expected, found) in (1..).zip(&*of_key) {
            if found.count != expected || !counted.insert(found.id) {
                let all: Vec<String> = of_key.iter().map(|counted| counted.line()).collect();
                let why = format!(
                    "the counts of key {key} are not 1 to {}: {} instead of {expected}",
                    of_key.len(),
                    found.count
                );
                return Some((why, all));
            }
        }
    }
    let uncounted = numbers
        .keys()
        .find(|id| !counted.contains(id) && !exempt.contains(id))
        .map(|id| format!("{id} is written and not counted"));
    let unwritten = counted
        .difference(exempt)
        .find(|id| !numbers.contains_key(id))
        .map(|id| format!("{id} is counted and not written"));
    uncounted.or(unwritten).map(|what| (format!("the two sinks disagree: number {what}"), Vec::new()))
}
