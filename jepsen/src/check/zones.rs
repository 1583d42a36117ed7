//! The loss of a zone: a protected job resumes at its copies (A1), and soon has output and protection again (A2).

use std::collections::BTreeSet;

use super::plane;
use super::verdict::Verdict;
use crate::clock::seconds;
use crate::record::{FaultEvidence, JobPlacement, Run, ZoneLoss};
use crate::sequence::note::ReaderEventKind;
use crate::sequence::record::SequencePhaseData;
use crate::sequence::{ChecksummedNumber, NUMBERS, place_of};

/// One step of a recovery.
#[derive(Debug, Clone, Copy)]
pub struct RecoveryStep {
    pub name: &'static str,
    /// Seconds since the fault began; `None`: the step was not reached during the fault.
    pub took: Option<f64>,
    limit: f64,
}

/// Returns the verdicts for a phase; none if it has lost no zone.
pub fn check(run: &Run, phase: &str) -> Vec<(&'static str, Verdict)> {
    let has_fired = |loss: &&ZoneLoss| matches!(loss.record.proof, FaultEvidence::Fired(_));
    let losses = || run.zone_losses.iter().filter(|loss| loss.record.phase == phase).filter(has_fired);
    let places = losses().map(|loss| resumes_at_copies(run, loss)).reduce(Verdict::worst);
    let times = losses().map(|loss| recovers_soon(run, loss)).reduce(Verdict::worst);
    [("A1", places), ("A2", times)].into_iter().filter_map(|(name, verdict)| Some((name, verdict?))).collect()
}

fn names(zones: &BTreeSet<String>) -> String {
    Vec::from_iter(zones.iter().map(String::as_str)).join(", ")
}

/// Tells why a job is not in one zone, with its copies in one other zone.
fn flaw(placement: &JobPlacement) -> Option<String> {
    let JobPlacement { running, copies, on_disk, .. } = placement;
    if running.len() != 1 {
        Some(format!("the job runs in {}", names(running)))
    } else if !placement.is_protected {
        Some("the job is not protected".to_owned())
    } else if copies.len() != 1 || copies == running {
        Some(format!("the job runs in {}, and has its copies in {}", names(running), names(copies)))
    } else if !copies.is_subset(on_disk) {
        Some(format!("no disk in {} has a copy", names(copies)))
    } else {
        None
    }
}

/// A busy machine makes the leader suspect healthy task managers, which changes places as well as times.
fn violation(run: &Run, loss: &ZoneLoss, why: &str) -> Verdict {
    let why = format!("{}: {why}", loss.record.title());
    match plane::busy(run, loss.began, loss.record.to) {
        Some(busy) => Verdict::spoiled(format!("{why}: {busy}")),
        None => Verdict::invalid(why, Vec::new(), (loss.began, loss.record.to)),
    }
}

fn resumes_at_copies(run: &Run, loss: &ZoneLoss) -> Verdict {
    let ZoneLoss { before, .. } = loss;
    if let Some(flaw) = flaw(before) {
        return violation(run, loss, &format!("before the fault, {flaw}"));
    }
    let Some(resumed) = &loss.resumed else { return violation(run, loss, "the job did not leave its zone") };
    let way = format!("from {} to {}", names(&before.running), names(&resumed.running));
    if resumed.running != before.copies {
        return violation(run, loss, &format!("the job went {way}, but its copies were in {}", names(&before.copies)));
    }
    let Some(returned) = &loss.returned else { return violation(run, loss, "the job stops when the zone returns") };
    if let Some(flaw) = flaw(returned) {
        return violation(run, loss, &format!("after the zone's return, {flaw}"));
    }
    if (&returned.running, returned.restarts) != (&resumed.running, resumed.restarts) {
        return violation(run, loss, "the job has restarted a second time");
    }
    Verdict::valid(format!("the job went {way}, where its copies were"))
}

fn recovers_soon(run: &Run, loss: &ZoneLoss) -> Verdict {
    if loss.delayed_packets == 0 {
        return Verdict::skipped("no packet between zones was delayed, which needs --net veth");
    }
    let steps = steps(run, loss);
    let describe = |step: &RecoveryStep| match step.took {
        Some(took) => format!("{} {took:.2} s", step.name),
        None => format!("{} never", step.name),
    };
    let figures = steps.iter().map(describe).collect::<Vec<_>>().join(", ");
    if let Some(late) = steps.iter().find(|step| step.took.is_none_or(|took| took > step.limit)) {
        return violation(run, loss, &format!("{figures}; the limit for {} is {} s", late.name, late.limit));
    }
    match loss.protected.as_ref().and_then(flaw) {
        Some(flaw) => violation(run, loss, &format!("while the zone is lost, {flaw}")),
        None => Verdict::valid(figures),
    }
}

/// Measures a recovery. A row is new if it lies beyond all rows that the job had processed when the fault began.
pub fn steps(run: &Run, loss: &ZoneLoss) -> [RecoveryStep; 4] {
    let sequence = run.sequence(&loss.record.phase);
    let notes = sequence.into_iter().flat_map(|sequence| &sequence.notes);
    let rows = notes.filter(|note| note.did == ReaderEventKind::Row);
    let earlier = rows.clone().filter(|row| row.at < loss.began);
    let predecessors: BTreeSet<u32> = earlier.clone().map(|row| row.process).collect();
    let reached = earlier.map(|row| row.offset).max().unwrap_or_default();
    // An executor that is cut off goes on.
    let later = rows.filter(|row| !predecessors.contains(&row.process));
    let step = |name, at: Option<u64>, limit| {
        let took = at.filter(|at| *at <= loss.record.to).map(|at| seconds(loss.began, at));
        RecoveryStep { name, took, limit }
    };
    [
        step("first row", later.clone().map(|row| row.at).min(), 8.0),
        step("first new row", later.filter(|row| row.offset > reached).map(|row| row.at).min(), 10.0),
        step("first commit", sequence.and_then(|sequence| first_commit_beyond(sequence, reached)), 15.0),
        step("protected again", loss.protected.as_ref().map(|placement| placement.at), 30.0),
    ]
}

/// Returns the time at which the first committed file with a number beyond `offset` was seen.
fn first_commit_beyond(sequence: &SequencePhaseData, offset: u64) -> Option<u64> {
    let is_beyond = |number: ChecksummedNumber| place_of(number.id, sequence.splits).1 > offset;
    let is_new = |path: &String| {
        let text = path.strip_prefix(NUMBERS).and_then(|name| sequence.numbers.get(name.trim_start_matches('/')));
        text.is_some_and(|text| text.lines().filter_map(ChecksummedNumber::parse).any(is_beyond))
    };
    sequence.output_looks.iter().find(|look| look.changed.keys().any(is_new)).map(|look| look.at)
}
