//! The simulation's observers: invariants, totals and trace.

use std::time::Duration;

use tidemill_coordinator::engine::replicated::ClusterState;
use tidemill_model::id::{JobId, NodeId};

use super::clock::Time;
use super::fact::ObservedEvent;
use super::totals::SimulationStats;
use super::trace::Trace;
use crate::invariants::progress::ProgressInvariant;
use crate::invariants::{Invariants, Violation};

/// Passes every fact to all observers.
pub(crate) struct EventObservers {
    pub(crate) now: Time,
    invariants: Invariants,
    progress: ProgressInvariant,
    /// The time of the latest fault with deadlines, if any.
    pub(crate) struck_at: Option<Time>,
    pub(crate) totals: SimulationStats,
    pub(crate) trace: Trace,
    /// The first violation and its time, if any.
    pub(crate) violation: Option<(Time, Violation)>,
}

impl EventObservers {
    pub(crate) fn new(invariants: Invariants, trace: Trace) -> Self {
        Self {
            now: 0,
            invariants,
            progress: ProgressInvariant::default(),
            struck_at: None,
            totals: SimulationStats::default(),
            trace,
            violation: None,
        }
    }

    pub(crate) fn observe(&mut self, fact: &ObservedEvent<'_>) {
        self.trace.fact(self.now, fact);
        self.totals.observe(fact);
        if self.violation.is_none()
            && let Err(violation) = self.invariants.observe(fact)
        {
            self.violation = Some((self.now, violation));
        }
        if let Err(violation) = self.progress.observe(Duration::from_micros(self.now), fact) {
            self.wrong(violation);
        }
    }

    /// Restarts the deadlines at a fault, which may hit all machines alike.
    pub(crate) fn restart_deadlines(&mut self, is_everywhere: bool) {
        self.struck_at = Some(self.now);
        self.progress.note_fault(Duration::from_micros(self.now), is_everywhere);
    }

    pub(crate) fn check_progress(&mut self, jobs: &[JobId], has_slow_worker: bool) {
        let jobs = jobs.iter().filter_map(|job| self.invariants.truth.job(*job));
        if let Err(violation) = self.progress.check(Duration::from_micros(self.now), has_slow_worker, jobs) {
            self.wrong(violation);
        }
    }

    /// Compares the states of two replicas at the same index.
    pub(crate) fn compare(&mut self, one: NodeId, other: NodeId, index: u64, a: &ClusterState, b: &ClusterState) {
        self.totals.comparisons += 1;
        if let Err(violation) = crate::invariants::replicas_agree::compare(one, other, index, a, b) {
            self.violation.get_or_insert((self.now, violation.into()));
        }
    }

    /// Returns the newest state that any replica has applied.
    pub(crate) fn truth(&self) -> &ClusterState {
        &self.invariants.truth.state
    }

    pub(crate) fn fault(&mut self, now: Time, what: &str) {
        self.totals.faults += 1;
        self.trace.fault(now, what);
    }

    pub(crate) fn wrong(&mut self, what: impl Into<Violation>) {
        let violation = what.into();
        self.violation.get_or_insert((self.now, violation));
    }
}
