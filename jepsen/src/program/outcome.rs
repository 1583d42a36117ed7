//! The record of one run of the user's program.

use std::time::Duration;

use super::compare::Differences;
use super::disturbance::ChaosFaultKind;
use super::lines::StagesByOutputLine;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RunExitStatus {
    Finished,
    /// The job was cancelled when it had written enough.
    Stopped,
    Broke(String),
}

/// A fault that has fired, with times in seconds since the run began.
#[derive(Debug, Clone)]
pub(super) struct FiredFault {
    pub(super) fault: ChaosFaultKind,
    pub(super) from: f64,
    pub(super) to: f64,
    /// The hosts, or the change of parallelism.
    pub(super) target: String,
    pub(super) evidence: String,
    /// The parallelism after a rescale; `None` for other faults.
    pub(super) parallelism: Option<u32>,
}

#[derive(Debug, Clone)]
pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) end: RunExitStatus,
    /// The stage of a line is the number of faults before it; in a run that others must match, the number of readings.
    pub(super) lines: StagesByOutputLine,
    /// Seconds since the run began and number of lines, at each reading.
    pub(super) growth: Vec<(f64, usize)>,
    pub(super) fired: Vec<FiredFault>,
    /// A sentence for each fault that does not apply to the program.
    pub(super) left_out: Vec<String>,
    /// Number of completed checkpoints; `None` for a batch job.
    pub(super) checkpoints: Option<u64>,
    /// Number of the first run's lines that `--check` printed before this run. One may be a header.
    pub(super) inherited: usize,
}

impl Outcome {
    pub(super) fn is_finite(&self) -> bool {
        self.end == RunExitStatus::Finished
    }

    /// Returns what a later run lacks of this run's lines and, if this job has ended, what it has beyond them.
    pub(super) fn differences(&self, later: &Self) -> Differences {
        Differences::of(&self.lines, &later.lines, self.is_finite().then_some(&self.lines))
    }

    pub(super) fn seconds(&self) -> f64 {
        self.growth.last().map_or(0.0, |(at, _)| *at)
    }

    /// Returns the longest time without a new line.
    pub(super) fn longest_silence(&self) -> Duration {
        let mut changes = [&[(0.0, 0)], &self.growth[..]].concat();
        changes.dedup_by_key(|(_, lines)| *lines);
        Duration::from_secs_f64(changes.windows(2).map(|pair| pair[1].0 - pair[0].0).fold(0.0, f64::max))
    }
}
