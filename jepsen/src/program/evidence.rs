//! Decides whether equal outputs are a pass: only if every fault has hit a job that was reading its input.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::facts::Endpoint;

use super::FaultToleranceVerdict;
use super::candidates::JobParts;
use super::disturbance::ChaosFaultKind;
use super::outcome::{FiredFault, Outcome};

const RECORDS_ENOUGH: u64 = 1000;

/// Lists the faults before and after which the job has read input.
pub(super) fn counted(runs: &[Outcome]) -> impl Iterator<Item = &FiredFault> {
    runs.iter().flat_map(|run| &run.fired).filter(|fired| fired.counts)
}

/// Names the operators that those faults have restored with state.
pub(super) fn restored(runs: &[Outcome]) -> BTreeSet<&str> {
    counted(runs).flat_map(|fired| &fired.restored).map(String::as_str).collect()
}

/// Counts the faults that restart subtasks, and those of them that have come after new results.
fn restarts(runs: &[Outcome]) -> (usize, usize) {
    let restarts = || counted(runs).filter(|fired| fired.fault.restarts());
    (restarts().count(), restarts().filter(|fired| fired.follows_output).count())
}

/// Judges runs whose outputs agree with that of `first`. The faults in `left` have not counted.
pub(super) fn judge(runs: &[Outcome], first: &Outcome, left: &[ChaosFaultKind]) -> FaultToleranceVerdict {
    let count = counted(runs).count();
    if !left.is_empty() {
        let names: Vec<String> = left.iter().map(ToString::to_string).collect();
        return FaultToleranceVerdict::Inconclusive(format!(
            "only {count} of {} faults count, because the job has read no input around {}; {}",
            count + left.len(),
            names.join(", "),
            remedy(runs, first)
        ));
    }
    if count == 0 {
        return FaultToleranceVerdict::Inconclusive("no fault applies to this job".to_owned());
    }
    if first.checkpoints.is_some() && counted(runs).any(|fired| fired.fault.restarts()) && restored(runs).is_empty() {
        return FaultToleranceVerdict::Inconclusive(
            "no operator was seen to be restored with state; add the fault kill-executor, and let the test choose \
             execution.checkpointing.dir"
                .to_owned(),
        );
    }
    if JobParts::of(first).has_inexact_checkpoints() {
        return FaultToleranceVerdict::Inconclusive(
            "at-least-once checkpoints let a restart repeat records under back pressure, which paced input does not \
             cause; set execution.checkpointing.mode=exactly-once"
                .to_owned(),
        );
    }
    let (restarts, after_output) = restarts(runs);
    // A job whose input ends may rightly write only then.
    if restarts > 0 && after_output == 0 && (first.is_drained || first.watermark_delay_ms > 0) {
        let further = if first.watermark_delay_ms > 0 { ", and leave out records that are very late" } else { "" };
        return FaultToleranceVerdict::Inconclusive(format!(
            "the job has had results only after its last restart, so the steps behind its windows or timers were not \
             tried; give it input that spans several windows in each partition{further}"
        ));
    }
    // Only a restart amid its records makes such a sink repeat any.
    if 2 * after_output < restarts && first.job.graph.has(Endpoint::DirectSink) {
        return FaultToleranceVerdict::Inconclusive(format!(
            "a sink writes at once, and only {after_output} of {restarts} restarts came after new results; use a sink that \
             commits exactly once, or input with more results along the way"
        ));
    }
    FaultToleranceVerdict::Survived(format!(
        "after {count} {}, the output equals the undisturbed run's {} lines{}",
        if count == 1 { "fault" } else { "faults" },
        first.lines.total(),
        if first.is_finite() { "" } else { "; the job's end was not reached within --time" }
    ))
}

fn remedy(runs: &[Outcome], first: &Outcome) -> String {
    let records: u64 = first.records_read.values().sum();
    let reads_again = runs.last().is_some_and(|run| run.records_read.values().any(|records| *records > 0));
    if !first.can_be_paced() {
        "the program is of an earlier release, whose sources cannot be paced; build it with this release, or feed its \
         input for as long as a run lasts"
            .to_owned()
    } else if records > 0 && !reads_again {
        "the job has read nothing in its later runs; let each run read its input from the start".to_owned()
    } else if records < RECORDS_ENOUGH {
        format!("the job reads {records} records in all; give it {RECORDS_ENOUGH} or more")
    } else {
        "let a source of your own return from read() as soon as is_interrupted(), or leave those faults out".to_owned()
    }
}

/// Returns the lines that follow every verdict: what the faults have shown, and what they have not.
pub(super) fn notes(runs: &[Outcome]) -> Vec<String> {
    let fired = runs.iter().flat_map(|run| &run.fired).count();
    let mut notes = Vec::new();
    if fired > 0 {
        notes.push(format!("{} of {fired} fired faults had input before and after them", counted(runs).count()));
        let restored: Vec<String> = restored(runs).into_iter().map(|step| format!("{step:?}")).collect();
        notes.push(match &restored[..] {
            [] if runs[0].checkpoints.is_none() => {
                "no operator was restored, because a batch job starts again; if the job streams in production, this \
                 test has not tried its state, so add -D execution.runtime-mode=streaming"
                    .to_owned()
            }
            [] => "no operator was restored with state".to_owned(),
            steps => format!("restored with state: {}", steps.join(", ")),
        });
    }
    if let (restarts @ 1.., after_output) = restarts(runs) {
        notes.push(format!("{after_output} of {restarts} restarts came after new records had reached a sink"));
    }
    if let Some(delay) = runs.last().map(|run| Duration::from_millis(run.watermark_delay_ms)).filter(|it| !it.is_zero())
    {
        notes.push(format!(
            "the watermarks were held back by {delay:?}, so that no record was late; in production, the timing decides \
             which records are"
        ));
    }
    notes.extend(runs.iter().flat_map(|run| &run.left_out).cloned());
    notes
}
