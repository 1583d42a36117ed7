//! Paces faults by the job's checkpoints, and fires them.

use std::collections::VecDeque;
use std::time::Duration;

use super::{ProgramRun, RunContinuation, Runner, has_started};
use crate::cluster::runs;
use crate::program::disturbance::ChaosFaultKind;
use crate::program::outcome::{FiredFault, Outcome};
use crate::program::output::PartialLinePolicy;
use crate::record::FaultEvidence;
use crate::{clock, nemesis};

/// Share of the undisturbed output after which a fault could miss all lines that are compared.
const LAST_FAULT_PER_CENT: usize = 80;

impl Runner<'_> {
    /// Runs the job under as many of `faults` as fire before its end. With `hurry`, each fires as early as it can.
    pub(in crate::program) fn disturbed(
        &mut self,
        kind: &str,
        first: &Outcome,
        faults: &mut VecDeque<ChaosFaultKind>,
        hurry: bool,
    ) -> anyhow::Result<Outcome> {
        let mut run = self.begin(kind, None, Some(first))?;
        let (mut going, count) = (Ok(()), faults.len());
        while let Some(&fault) = faults.front().filter(|_| going.is_ok()) {
            going = self.pace(&mut run, first, (!hurry).then_some(count))?;
            if going.is_err() || is_too_late(first, &run.outcome) {
                break;
            }
            let handled = |run: &ProgramRun| run.outcome.fired.len() + run.outcome.left_out.len();
            let before = handled(&run);
            going = self.fire(&mut run, fault)?;
            if handled(&run) == before {
                break;
            }
            faults.pop_front();
        }
        if going.is_ok() {
            going = self.recover(&mut run, 2)?;
        }
        if going.is_ok() {
            going = self.catch_up(&mut run, first, &first.lines)?;
        }
        self.end(run, going)
    }

    /// Waits for the moment of the next fault. `count` faults share the job's length; `None` waits as little as possible.
    fn pace(&mut self, run: &mut ProgramRun, first: &Outcome, count: Option<usize>) -> anyhow::Result<RunContinuation> {
        let share = count.map_or(0.0, |count| (0.5 + self.chance.unit()) / (3 * count) as f64);
        #[expect(clippy::cast_possible_truncation, reason = "a share of a count")]
        let checkpoints = (first.checkpoints.unwrap_or(0) as f64 * share) as u64;
        let mut going = self.recover(run, checkpoints.max(if count.is_some() { 2 } else { 1 }))?;
        if going.is_ok() && first.checkpoints.is_some() && first.writes_early() {
            // The fate of the first lines tells the causes apart.
            going = self.follow(run, |outcome, _| outcome.growth.last().is_some_and(|(_, lines)| *lines > 0))?;
        }
        self.look(run, PartialLinePolicy::Torn).map(drop)?;
        // A fault right at a checkpoint would find nothing to repeat.
        let interval = first.checkpoints.map(|checkpoints| first.seconds() / checkpoints.max(1) as f64);
        let wait = interval.map_or(first.seconds() * share, |interval| interval * (0.2 + 0.6 * self.chance.unit()));
        if going.is_ok() {
            clock::pause(Duration::from_secs_f64(wait));
        }
        Ok(going)
    }

    /// Waits until the job runs and, unless it is a batch job, has completed further checkpoints.
    fn recover(&mut self, run: &mut ProgramRun, checkpoints: u64) -> anyhow::Result<RunContinuation> {
        let mut before = None;
        self.follow(run, |_, details| {
            let completed = details.checkpoints_completed;
            let is_checkpointed = completed >= *before.get_or_insert(completed) + checkpoints;
            details.checkpoints.as_ref().map_or_else(|| has_started(details), |_| runs(details) && is_checkpointed)
        })
    }

    /// Fires a fault and records it, unless the job ends first.
    fn fire(&mut self, run: &mut ProgramRun, fault: ChaosFaultKind) -> anyhow::Result<RunContinuation> {
        let from = clock::seconds(run.began, clock::now());
        let (fired, going) = match fault.entry() {
            None if fault == ChaosFaultKind::Rescale => self.rescale(run)?,
            None => self.reshape(run, fault)?,
            Some(entry) => {
                let is_running = self.cluster.workers().is_ok();
                let targets =
                    nemesis::resolve(self.cluster, entry.target, &mut self.chance).ok().filter(|_| is_running);
                let Some(targets) = targets else { return Ok(Ok(())) };
                let hosts = targets.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
                match nemesis::inject(self.cluster, "", &entry, targets)?.proof {
                    FaultEvidence::Fired(evidence) => (Some((hosts, evidence.join("; "))), Ok(())),
                    FaultEvidence::NotFired(_) | FaultEvidence::Skipped(_) => (None, Ok(())),
                }
            }
        };
        if let Some((target, evidence)) = fired {
            println!("  {from:5.1} s  fault {}: {fault} {target}", run.outcome.fired.len() + 1);
            let to = clock::seconds(run.began, clock::now());
            let parallelism =
                matches!(fault, ChaosFaultKind::Rescale | ChaosFaultKind::LiveRescale).then_some(run.parallelism);
            run.outcome.fired.push(FiredFault { fault, from, to, target, evidence, parallelism });
        }
        Ok(going)
    }
}

/// Tells whether the next fault should wait for another run, since too little output is left to show its effect.
fn is_too_late(first: &Outcome, run: &Outcome) -> bool {
    // A finite job cannot be made longer, so each of its runs takes at least one fault.
    let may_wait = if first.is_finite() { !run.fired.is_empty() } else { first.lines.has_grown() };
    may_wait && run.lines.shared(&first.lines) * 100 > first.lines.total() * LAST_FAULT_PER_CENT
}
