//! V1: the run had enough activity to make the other verdicts meaningful.

use std::time::Duration;

use super::lead;
use super::timeline::Timeline;
use super::verdict::Verdict;
use crate::clock::nanos;
use crate::record::{FaultEvidence, PhaseTimes, Run};
use crate::schedule::{MinimumEventCounts, PhaseJobKind};

/// Required answers per kind of operation in a run of at least 100 seconds.
const OK_PER_OP: u64 = 20;
/// Seconds per required answer in a shorter run.
const OK_PER_OP_S: u64 = 5;
const OK_PER_PHASE: usize = 50;
/// Every kind of operation of the workload.
const OPS: [&str; 9] = ["read", "write", "cas", "append", "read-list", "submit", "cancel", "get", "list"];

/// Checks that every fault of a phase fired, the phase reached its minimum counts, and clients got answers.
pub fn phase(run: &Run, phase: &PhaseTimes) -> Verdict {
    let mut fired = 0;
    for fault in run.faults_of(&phase.name) {
        match &fault.proof {
            FaultEvidence::Fired(_) => fired += 1,
            FaultEvidence::NotFired(why) => {
                return Verdict::unknown(format!("{} did not fire: {why}", fault.fault.name()));
            }
            FaultEvidence::Skipped(why) => return Verdict::skipped(format!("{}: {why}", fault.fault.name())),
        }
    }
    let changes = lead::changes(run, phase.from, phase.to);
    let mut checkpoints = 0;
    let mut restores = 0;
    for job in run.sequence(&phase.name).into_iter().flat_map(|sequence| &sequence.jobs) {
        let timeline = Timeline::of(&run.events, job.job);
        checkpoints += timeline.completed.len();
        restores += timeline.restores();
    }
    let MinimumEventCounts {
        leader_changes,
        checkpoints: checkpoints_min,
        restores: restores_min,
        reshapes: reshapes_min,
    } = phase.minimum;
    let reshapes = run.sequence(&phase.name).map_or(0, |sequence| sequence.completed_reshapes());
    let counted = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    for (count, least, what) in [
        (changes, leader_changes, "leader changes"),
        (counted(checkpoints), checkpoints_min, "completed checkpoints"),
        (counted(restores), restores_min, "restores"),
        (counted(reshapes), reshapes_min, "completed reshapes"),
    ] {
        if count < least {
            return Verdict::unknown(format!("{count} {what}, at least {least} were expected"));
        }
    }
    let answered = run.history.iter().filter(|op| op.phase == phase.name && op.is_ok()).count();
    if answered < OK_PER_PHASE {
        return Verdict::unknown(format!(
            "only {answered} operations were answered, at least {OK_PER_PHASE} are needed"
        ));
    }
    let of_jobs = match phase.work {
        PhaseJobKind::Stream => String::new(),
        PhaseJobKind::Sequence(_) => format!("{checkpoints} checkpoints, {restores} restores, {reshapes} reshapes, "),
    };
    Verdict::valid(format!("{fired} faults fired, {changes} leader changes, {of_jobs}{answered} answers"))
}

/// Checks that every kind of operation was answered often enough for the length of the run.
pub fn operations(run: &Run) -> Verdict {
    let time: u64 = run.phases.iter().map(|phase| phase.to - phase.from).sum();
    let needed = OK_PER_OP.min(time / nanos(Duration::from_secs(OK_PER_OP_S))).max(1);
    let needed = usize::try_from(needed).unwrap_or(usize::MAX);
    let answered = |name: &str| run.history.iter().filter(|op| op.is_ok() && op.call_kind.name() == name).count();
    for name in OPS {
        let count = answered(name);
        if count < needed {
            return Verdict::unknown(format!("{name} was answered {count} times, at least {needed} are needed"));
        }
    }
    let counts: Vec<String> = OPS.iter().map(|name| format!("{name} {}", answered(name))).collect();
    Verdict::valid(format!("answers: {}", counts.join(", ")))
}
