//! Shrinks a failing schedule to faults that still make the same checker fail.

use std::path::Path;

use anyhow::{Context, ensure};

use crate::bug::InjectedBug;
use crate::check::plane::BASELINE;
use crate::check::verdict::Verdict;
use crate::commands::{RunLocationArguments, run_schedule};
use crate::rundir::{RunDir, Verdicts};
use crate::schedule::{MinimumEventCounts, Phase, Schedule, ScheduledFault};

/// Limit on the idle time before and after a remaining fault.
const GAP_MS: u64 = 4_000;

/// Runs ever smaller parts of a stored run's schedule, and stores the smallest that fails as `shrunk.json`.
pub(crate) fn shrink(
    run: &Path,
    tries: u32,
    bug: Option<InjectedBug>,
    placement: &RunLocationArguments,
) -> anyhow::Result<u8> {
    let folder = RunDir::new(run);
    let schedule: Schedule = folder.read("schedule.json")?;
    let checker = violated(&folder.read("result.json")?).next().map(str::to_owned);
    let checker = checker.with_context(|| format!("shrink {}: the run has no violation", run.display()))?;
    let all: Vec<(usize, ScheduledFault)> = (0..)
        .zip(&schedule.phases)
        .flat_map(|(index, phase)| phase.faults.iter().map(move |entry| (index, *entry)))
        .collect();
    let (mut runs, mut returned) = (0, false);
    let mut fails = |faults: &[(usize, ScheduledFault)]| {
        let candidate = with_faults(&schedule, faults);
        for _ in 0..tries {
            runs += 1;
            println!("shrink: run {runs} has {} of {} faults", faults.len(), all.len());
            let (_, verdicts) = run_schedule(&candidate, &placement.below(&runs.to_string()), bug)?;
            if violated(&verdicts).any(|other| other == checker) {
                returned = true;
                return folder.write("shrunk.json", &candidate).map(|()| true);
            }
        }
        Ok(false)
    };
    let least = minimise(all.clone(), &mut fails)?;
    let is_unchanged = least.len() == all.len() && fails(&least)?;
    ensure!(returned || is_unchanged, "shrink {}: {checker} did not fail again; raise --tries", run.display());
    println!("{checker} fails with {} of {} faults:", least.len(), all.len());
    for (phase, entry) in least {
        println!("  {}: {} of {:?}", schedule.phases[phase].name, entry.fault.name(), entry.target);
    }
    let mutant = bug.map(|bug| format!(" --mutant {bug}")).unwrap_or_default();
    println!("tidemill-jepsen replay {}{mutant}", folder.file("shrunk.json").display());
    Ok(0)
}

fn violated(verdicts: &Verdicts) -> impl Iterator<Item = &str> {
    let invalid = verdicts.findings.iter().filter(|finding| matches!(finding.verdict, Verdict::Invalid { .. }));
    invalid.map(|finding| finding.checker.as_str())
}

/// Removes ever smaller groups of items while the rest still fails. At least one item stays.
fn minimise<T: Clone>(
    mut items: Vec<T>,
    mut fails: impl FnMut(&[T]) -> anyhow::Result<bool>,
) -> anyhow::Result<Vec<T>> {
    let mut group = items.len();
    while group > 1 {
        group = group.div_ceil(2);
        let mut end = items.len();
        // Later faults go first, because they may follow the violation.
        while end > 0 {
            let start = end.saturating_sub(group);
            let rest = [&items[..start], &items[end..]].concat();
            if !rest.is_empty() && fails(&rest)? {
                items = rest;
            }
            end = start;
        }
    }
    Ok(items)
}

/// Keeps only these faults, each with its phase's index, and closes the gaps. Drops the phases that have none left.
fn with_faults(schedule: &Schedule, kept: &[(usize, ScheduledFault)]) -> Schedule {
    let shrink = |(index, phase): (usize, &Phase)| {
        let (mut faults, mut old_end, mut new_end) = (Vec::new(), 0, 0);
        for (_, entry) in kept.iter().filter(|(of, _)| *of == index) {
            let at_ms = new_end + entry.at_ms.saturating_sub(old_end).min(GAP_MS);
            (old_end, new_end) = (entry.at_ms + entry.for_ms, at_ms + entry.for_ms);
            faults.push(ScheduledFault { at_ms, ..*entry });
        }
        let is_needed = !faults.is_empty() || phase.name == BASELINE;
        is_needed.then(|| Phase {
            time_ms: new_end + GAP_MS,
            faults,
            minimum: MinimumEventCounts::default(),
            ..phase.clone()
        })
    };
    Schedule { phases: schedule.phases.iter().enumerate().filter_map(shrink).collect(), ..schedule.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::smoke;

    #[test]
    fn shrinking_finds_the_minimal_failing_subset() {
        for needed in [&[0][..], &[39], &[3, 4], &[2, 17, 31]] {
            let fails = |rest: &[u32]| Ok(needed.iter().all(|item| rest.contains(item)));
            assert_eq!(minimise((0..40).collect(), fails).expect("nothing errs"), needed);
        }
    }

    #[test]
    fn shrinking_removes_gaps_and_empty_phases() {
        let schedule = smoke(1);
        let kills = &schedule.phases[1].faults;
        let shrunk = with_faults(&schedule, &[(1, kills[2])]);
        let phases: Vec<_> = shrunk.phases.iter().map(|phase| (phase.name.as_str(), phase.time_ms)).collect();
        assert_eq!(phases, [("baseline", 4_000), ("kill-leader", 10_000)]);
        assert_eq!(shrunk.phases[1].faults, [ScheduledFault { at_ms: 4_000, ..kills[2] }]);
    }
}
