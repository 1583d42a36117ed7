//! Data plane checkers: during coordinator faults, a job keeps its attempts (D1), its output (D2) and its rate (D3).

use std::collections::BTreeSet;
use std::time::Duration;

use super::fence;
use super::verdict::Verdict;
use crate::clock::{nanos, seconds};
use crate::process::procfs::PidAndStartTime;
use crate::record::{BUCKET, ExecutorsSample, JobSample, PhaseTimes, Run};

/// Lowest bound on output gaps; any machine may pause this long.
const GAP_BOUND_MIN_S: f64 = 1.0;
/// Highest useful bound on output gaps; a looser bound is inconclusive.
const GAP_BOUND_MAX_S: f64 = 2.0;
/// Bound on output gaps, as a multiple of the baseline gap.
const GAP_FACTOR: f64 = 5.0;
/// Runnable threads per processor above which load from outside the cluster is assumed.
const BUSY_FACTOR: f64 = 2.5;
/// Margin around a time range when sampling the load.
const BUSY_MARGIN: Duration = Duration::from_millis(300);
/// Name of the fault-free reference phase.
pub const BASELINE: &str = "baseline";

/// D1: attempts, executors and task managers are the same in every sample of a phase, and no takeover restarted a task.
pub fn undisturbed(run: &Run, phase: &PhaseTimes) -> Verdict {
    if let Some(change) = fence::task_changes(&run.events, phase.from, phase.to).into_iter().next() {
        return Verdict::invalid(format!("a task started or ended: {change}"), vec![change], (phase.from, phase.to));
    }
    let processes = processes(run, phase);
    let attempts = attempts(run, phase);
    let takeovers = takeovers(run, phase);
    [processes, attempts].into_iter().fold(takeovers, Verdict::worst)
}

/// Returns the samples within a phase, plus the last sample before it.
fn during<'a, T>(looks: &'a [T], phase: &PhaseTimes, at: impl Fn(&T) -> u64) -> Vec<&'a T> {
    let before = looks.iter().rfind(|look| at(look) < phase.from);
    let within = looks.iter().filter(|look| (phase.from..=phase.to).contains(&at(look)));
    before.into_iter().chain(within).collect()
}

fn processes(run: &Run, phase: &PhaseTimes) -> Verdict {
    let mut hosts: Vec<_> = run.executors.iter().map(|look| look.host).collect();
    hosts.sort_unstable();
    hosts.dedup();
    if hosts.is_empty() {
        return Verdict::unknown("no process was looked at");
    }
    let mut count = 0;
    for host in hosts {
        let of_host: Vec<ExecutorsSample> = run.executors.iter().filter(|look| look.host == host).cloned().collect();
        let looks = during(&of_host, phase, |look| look.at);
        let Some(first) = looks.first() else { return Verdict::unknown(format!("no process of {host} was looked at")) };
        let known = |look: &ExecutorsSample| -> (Option<PidAndStartTime>, BTreeSet<PidAndStartTime>) {
            (look.task_manager, look.executors.iter().copied().collect())
        };
        count += first.executors.len();
        if let Some(other) = looks.iter().find(|look| known(look) != known(first)) {
            let ids = |look: &ExecutorsSample| -> Vec<u32> { look.executors.iter().map(|key| key.id).collect() };
            let why = format!("executors on {host} changed from processes {:?} to {:?}", ids(first), ids(other));
            return Verdict::invalid(why, Vec::new(), (other.at, other.at));
        }
    }
    if count == 0 { Verdict::unknown("no executor ran") } else { Verdict::valid("") }
}

fn attempts(run: &Run, phase: &PhaseTimes) -> Verdict {
    // A new leader's view is incomplete, so only attempts reported as running are compared.
    let looks = during(&run.jobs, phase, |look| look.at);
    let running = |look: &JobSample| -> BTreeSet<(String, Option<u32>)> {
        let running = look.attempts.iter().filter(|(_, state, process)| state == "RUNNING" && process.is_some());
        running.map(|(name, _, process)| (name.clone(), *process)).collect()
    };
    let complete: Vec<_> = looks.iter().filter(|look| !look.attempts.is_empty()).collect();
    let Some(first) = complete.iter().find(|look| running(look).len() == look.attempts.len()) else {
        return Verdict::unknown("the job was never seen to run");
    };
    let expected = running(first);
    for look in &complete {
        if look.restarts != first.restarts {
            let why = format!("the job was restarted: {} restarts, then {}", first.restarts, look.restarts);
            return Verdict::invalid(why, Vec::new(), (look.at, look.at));
        }
        if let Some((name, process)) = running(look).iter().find(|attempt| !expected.contains(attempt)) {
            let why = format!("attempt {name} in process {process:?} was not there when the phase began");
            return Verdict::invalid(why, Vec::new(), (look.at, look.at));
        }
    }
    // Attempts not yet reported to a new leader are no violation; the process check covers them.
    Verdict::valid("")
}

fn takeovers(run: &Run, phase: &PhaseTimes) -> Verdict {
    let looks = during(&run.statuses, phase, |look| look.at);
    let mut adopted = BTreeSet::new();
    for look in looks {
        for (epoch, tasks, restarted) in &look.takeovers {
            if *restarted > 0 {
                let why = format!("the leadership of epoch {epoch} restarted {restarted} tasks");
                return Verdict::invalid(why, Vec::new(), (look.at, look.at));
            }
            adopted.insert((*epoch, *tasks));
        }
    }
    Verdict::valid(format!(
        "executors, attempts and task managers stayed; {} takeovers so far restarted 0",
        adopted.len()
    ))
}

/// Returns the longest output gap of any sink in the phase: its length in seconds and its start time.
pub fn longest_gap(run: &Run, phase: &PhaseTimes) -> Option<(f64, u64)> {
    let first = phase.from / BUCKET + 1;
    let last = phase.to / BUCKET;
    let mut longest: Option<(f64, u64)> = None;
    for buckets in run.output.buckets.values() {
        if buckets.range(..first).next_back().is_none() && buckets.range(first..last).next().is_none() {
            continue;
        }
        let mut previous = first;
        let ends = buckets.range(first..last).map(|(bucket, _)| *bucket).chain([last]);
        for bucket in ends {
            let gap = (bucket - previous).saturating_sub(1);
            let gap_s = seconds(0, gap * BUCKET);
            if longest.is_none_or(|(known, _)| gap_s > known) {
                longest = Some((gap_s, previous * BUCKET));
            }
            previous = bucket;
        }
    }
    longest
}

/// Describes the load if the machine was too busy for timing checks; otherwise returns `None`.
pub fn busy(run: &Run, from: u64, to: u64) -> Option<String> {
    let margin = nanos(BUSY_MARGIN);
    let window = from.saturating_sub(margin)..=to.saturating_add(margin);
    let looks: Vec<_> = run.loads.iter().filter(|look| window.contains(&look.at)).collect();
    let processors = f64::from(looks.first()?.processors);
    let mean = looks.iter().map(|look| f64::from(look.runnable)).sum::<f64>() / looks.len() as f64;
    let too_busy = mean > BUSY_FACTOR * processors;
    too_busy
        .then(|| format!("{mean:.1} threads wanted {processors} processors then, of which the cluster is a part only"))
}

/// D2: no sink's output gap exceeds the bound derived from the baseline.
pub fn output_goes_on(run: &Run, phase: &PhaseTimes) -> Verdict {
    let baseline = run.phase(BASELINE).and_then(|baseline| longest_gap(run, baseline));
    let Some((baseline, _)) = baseline else { return Verdict::unknown("there is no baseline") };
    let Some((gap, at)) = longest_gap(run, phase) else { return Verdict::unknown("no sink wrote anything") };
    let bound = GAP_BOUND_MIN_S.max(GAP_FACTOR * baseline);
    let figures = format!("longest gap {gap:.1} s, baseline {baseline:.1} s, bound {bound:.1} s");
    if bound > GAP_BOUND_MAX_S {
        let why = format!("{figures}: no bound that proves anything");
        let all = run.phases.first().zip(run.phases.last());
        let busy = all.and_then(|(first, last)| busy(run, first.from, last.to));
        return busy.map_or(Verdict::unknown(why.clone()), |busy| Verdict::spoiled(format!("{why}; {busy}")));
    }
    let until = at + nanos(Duration::from_secs_f64(gap));
    match (gap < bound, busy(run, at, until)) {
        (true, _) => Verdict::valid(figures),
        (false, Some(busy)) => Verdict::spoiled(format!("{figures}: {busy}")),
        (false, None) => Verdict::invalid(figures, Vec::new(), (at, until)),
    }
}

/// Returns the phase's output rate in records per second.
pub fn rate(run: &Run, phase: &PhaseTimes) -> f64 {
    let first = phase.from / BUCKET + 1;
    let last = phase.to / BUCKET;
    let records: u64 = run.output.buckets.values().flat_map(|buckets| buckets.range(first..last)).map(|(_, n)| n).sum();
    records as f64 / seconds(first * BUCKET, last.max(first + 1) * BUCKET)
}

/// D3: the output rate is at least half of the baseline rate.
pub fn rate_goes_on(run: &Run, phase: &PhaseTimes) -> Verdict {
    let Some(baseline) = run.phase(BASELINE).map(|baseline| rate(run, baseline)).filter(|rate| *rate > 0.0) else {
        return Verdict::unknown("there is no baseline");
    };
    let rate = rate(run, phase);
    let figures = format!("{rate:.0} records/s, {:.0} % of the baseline's {baseline:.0}", 100.0 * rate / baseline);
    match (rate * 2.0 >= baseline, busy(run, phase.from, phase.to)) {
        (true, _) => Verdict::valid(figures),
        (false, Some(busy)) => Verdict::spoiled(format!("{figures}: {busy}")),
        (false, None) => Verdict::invalid(figures, Vec::new(), (phase.from, phase.to)),
    }
}
