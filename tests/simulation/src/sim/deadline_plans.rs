//! The clusters and jobs of the scenarios that must make progress while their faults last.

use std::time::Duration;

use tidemill_model::checkpoint::CheckpointSettings;
use tidemill_model::job::Program;
use tidemill_model::job_graph::Partitioning;
use tidemill_model::reshape::ReshapeTarget;
use tidemill_model::restart::RestartStrategy;
use tidemill_model::sharing::Priority;

use super::change::{PlannedChange, upgrade};
use super::clock::SECOND;
use super::pair::FaultPair;
use super::plan::{Job, SimulationPlan, endless_job, folder};
use super::program::Version;
use super::random::SplitMix64;
use super::scenario::Scenario;
use super::sickness::{Sickness, StorageFault};
use super::slowness::Slowness;
use super::strike::Strike;

impl SimulationPlan {
    pub(super) fn has_deadlines(&self) -> bool {
        matches!(
            self.scenario,
            Some(
                Scenario::Sick(_)
                    | Scenario::Slow(_)
                    | Scenario::Pair(_)
                    | Scenario::Outage(_)
                    | Scenario::QueueBesideRecovery
                    | Scenario::LeaderStopped
                    | Scenario::LeaderDiesBehindFirewall
            )
        )
    }

    /// Lets one deadline pass, then rescales one job and stops the other.
    pub(super) fn arrange_sickness(&mut self, sickness: Sickness) {
        self.arrange_two_jobs();
        self.jobs[0].changes.push_back(PlannedChange::new(20 * SECOND, ReshapeTarget::Parallelism(3)));
        self.jobs[1].cancel_at = Some(20 * SECOND);
        self.duration = if sickness == Sickness::Worker(StorageFault::Slow) { 68 * SECOND } else { 38 * SECOND };
    }

    pub(super) fn arrange_pair(&mut self, pair: FaultPair) {
        self.arrange_two_jobs();
        self.seed = pair.seed;
        self.duration = 34 * SECOND;
        let mut random = SplitMix64::new(pair.seed);
        let target = match random.below(3) {
            0 => ReshapeTarget::Parallelism(1),
            1 => ReshapeTarget::Parallelism(3),
            _ => upgrade(&self.jobs[0].spec, Version { number: 1, ..Version::default() }),
        };
        self.jobs[0].changes.push_back(PlannedChange::new(self.quiet_start, target));
        if random.chance(300) {
            self.jobs[0].spec.graph.edges[0].partitioning = Partitioning::Forward;
        }
        // The second job may reach its end during the faults, unless the second fault needs it as a target.
        let ends = !Strike::ENDING.contains(&pair.first) && random.chance(500);
        self.jobs[1].records = ends.then(|| random.between(400, 2000));
    }

    /// Queues a job that needs one task manager of a full cluster.
    pub(super) fn arrange_queue(&mut self) {
        self.duration = 24 * SECOND;
        // The task manager returns before its job asks for slots.
        self.jobs[0].spec.settings.restart =
            RestartStrategy::FixedDelay { attempts: 1000, delay: Duration::from_secs(4) };
        let mut queued = Job { submit_at: 4 * SECOND, cancel_at: Some(self.duration), ..default_job(1) };
        queued.spec.settings.checkpointing = None;
        self.jobs.push(queued);
    }

    /// Gives each of three zones two task managers, and room for the job.
    pub(super) fn arrange_zones(&mut self, has_mirrors: bool) {
        self.task_managers = 6;
        self.zones = Some(3);
        self.has_mirrors = has_mirrors;
        self.cancellation_timeout = Duration::from_secs(30);
        self.slot_wait = Some(Duration::from_secs(2));
        self.duration = 24 * SECOND;
        self.jobs = vec![tolerant_job(0)];
    }

    /// Lets one deadline pass, and then another for a rescale.
    pub(super) fn arrange_slowness(&mut self, slowness: Slowness) {
        self.arrange_zones(slowness.has_mirrors);
        self.jobs = vec![default_job(0)];
        self.duration = 38 * SECOND;
        if !slowness.delay.has_long_checkpoints() {
            self.jobs[0].changes.push_back(PlannedChange::new(22 * SECOND, ReshapeTarget::Parallelism(3)));
        }
    }

    /// Fills each of three task managers with a job. The youngest job has the highest priority.
    pub(super) fn arrange_priorities(&mut self) {
        self.task_managers = 3;
        self.zones = Some(3);
        self.has_priorities = true;
        self.jobs.clear();
        for (number, priority) in (0..).zip([Priority::Low, Priority::Normal, Priority::High]) {
            let mut job = Job { submit_at: (1 + number) * SECOND, ..tolerant_job(number) };
            if let Program::Artifact(program) = &mut job.spec.program {
                priority.record(&mut program.environment);
            }
            self.jobs.push(job);
        }
    }

    /// Leaves enough slots for both jobs after any two faults.
    fn arrange_two_jobs(&mut self) {
        self.task_managers = 4;
        self.slots = 3;
        // The servers' defaults.
        self.cancellation_timeout = Duration::from_secs(30);
        self.slot_wait = Some(Duration::from_secs(2));
        self.quiet_start = 4 * SECOND;
        self.jobs = vec![default_job(0), default_job(1)];
    }
}

/// Returns an unbounded job with parallelism 2, default settings and a checkpoint each second.
fn default_job(number: u64) -> Job {
    let mut job = endless_job(number);
    for vertex in &mut job.spec.graph.vertices {
        vertex.parallelism = 2;
    }
    job.spec.settings.restart = RestartStrategy::default();
    job.spec.settings.checkpointing =
        Some(CheckpointSettings { directory: folder(number), ..CheckpointSettings::default() });
    job
}

/// Returns a default job that no failed checkpoint restarts.
fn tolerant_job(number: u64) -> Job {
    let mut job = default_job(number);
    if let Some(checkpointing) = &mut job.spec.settings.checkpointing {
        checkpointing.failures_tolerable = u32::MAX;
    }
    job
}
