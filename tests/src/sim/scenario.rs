//! Directed scenarios. Each injects one kind of fault at a moment that random seeds rarely hit.

use std::collections::VecDeque;
use std::fmt;

use tidemill_coordinator::engine::leader::{JobMaster, JobMasterEvent};
use tidemill_coordinator::engine::replicated::JobState;
use tidemill_model::job::JobStatus;
use tidemill_model::job_graph::Partitioning;

use super::clock::{MILLISECOND, SECOND, Time};
use super::coordinator::LeadershipLoop;
use super::event::{ActorMessage, Event};
use super::fact::ObservedEvent;
use super::network::Process;
use super::plan::{FaultScope, SimulationPlan};
use super::world::World;

/// Polling interval for a scenario's trigger, shorter than most messages wait in a mailbox.
const LOOK: Time = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// The only coordinator pauses for longer than the heartbeat timeout, and handles its timers first on resuming.
    /// Every task manager then looks dead, but is alive.
    LeaderStopped,
    /// A job is cancelled and ends while a task manager is paused. On resuming, a queued checkpoint trigger makes its
    /// tasks write into the deleted folder.
    JobEndedMeanwhile,
    /// A job master panics three times on its slot grant, before scheduling anything.
    MasterPanicsOverGrant,
    /// A job master panics repeatedly while its sinks commit.
    MasterPanicsOverCommit,
    /// A job master panics repeatedly while another job has a pending checkpoint.
    MasterPanicsBesideCheckpoint,
    /// A job's output destination is unavailable for a long time, across a leader change.
    DestinationAway,
}

impl Scenario {
    pub const ALL: [Self; 6] = [
        Self::LeaderStopped,
        Self::JobEndedMeanwhile,
        Self::MasterPanicsOverGrant,
        Self::MasterPanicsOverCommit,
        Self::MasterPanicsBesideCheckpoint,
        Self::DestinationAway,
    ];
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaderStopped => "leader-stopped",
            Self::JobEndedMeanwhile => "job-ended-meanwhile",
            Self::MasterPanicsOverGrant => "master-panics-over-grant",
            Self::MasterPanicsOverCommit => "master-panics-over-commit",
            Self::MasterPanicsBesideCheckpoint => "master-panics-beside-checkpoint",
            Self::DestinationAway => "destination-away",
        })
    }
}

impl SimulationPlan {
    /// Tells whether a resumed executor must write a file before it is killed. Executors then obey at once, and no
    /// snapshot is inline.
    pub(crate) fn forces_late_writes(&self) -> bool {
        self.scenario == Some(Scenario::JobEndedMeanwhile)
    }

    /// Builds a fixed cluster with one or two checkpointing jobs. Only the timing remains random.
    pub(crate) fn of_scenario(scenario: Scenario) -> Self {
        let (coordinators, profile) = match scenario {
            Scenario::LeaderStopped => (1, FaultScope::Coordinators),
            Scenario::JobEndedMeanwhile => (3, FaultScope::Everything),
            Scenario::DestinationAway => (3, FaultScope::Coordinators),
            Scenario::MasterPanicsOverGrant
            | Scenario::MasterPanicsOverCommit
            | Scenario::MasterPanicsBesideCheckpoint => (1, FaultScope::Coordinators),
        };
        let mut plan = Self::of(0);
        plan.scenario = Some(scenario);
        plan.outdated = false;
        plan.coordinators = coordinators;
        plan.profile = profile;
        plan.task_managers = 2;
        plan.slots = 2;
        plan.jobs = vec![super::plan::endless_job(0)];
        if scenario == Scenario::JobEndedMeanwhile {
            let job = &mut plan.jobs[0];
            job.cancel_at = Some(7 * SECOND);
            // With forward edges, the paused task manager's tasks do not notice that the others end.
            job.spec.graph.edges[0].partitioning = Partitioning::Forward;
        }
        plan.quiet_start = 6 * SECOND;
        plan.duration = 20 * SECOND;
        match scenario {
            Scenario::LeaderStopped | Scenario::JobEndedMeanwhile => {}
            Scenario::MasterPanicsOverGrant => plan.quiet_start = SECOND,
            Scenario::MasterPanicsBesideCheckpoint => {
                plan.slots = 4;
                plan.jobs.push(super::plan::endless_job(1));
            }
            Scenario::MasterPanicsOverCommit | Scenario::DestinationAway => {
                plan.quiet_start = SECOND;
                plan.jobs[0].records = Some(200);
            }
        }
        plan
    }
}

impl World {
    /// Injects the scenario's fault, or polls for its trigger.
    pub(crate) fn enact(&mut self, scenario: Scenario) {
        match scenario {
            Scenario::LeaderStopped => self.stop_for_long(scenario, Process::Coordinator(0)),
            Scenario::JobEndedMeanwhile => self.stop_for_long(scenario, Process::TaskManager(0)),
            Scenario::MasterPanicsOverGrant => self.panic_when(scenario, 3, |_, mailbox, _| {
                let grant =
                    |mail: &ActorMessage| matches!(mail, ActorMessage::Master(JobMasterEvent::SlotsGranted { .. }));
                mailbox.iter().position(grant).map(|before| before + 1)
            }),
            Scenario::MasterPanicsOverCommit => {
                self.panic_when(scenario, usize::MAX, |job, _, _| (job.status == JobStatus::Committing).then_some(1));
            }
            // With an empty mailbox, the master would restart only at the next tick, possibly after the checkpoint.
            Scenario::MasterPanicsBesideCheckpoint => {
                self.panic_when(scenario, 3, |_, mailbox, pending| (pending && !mailbox.is_empty()).then_some(1));
            }
            Scenario::DestinationAway => self.keep_destination_away(scenario),
        }
    }

    fn keep_destination_away(&mut self, scenario: Scenario) {
        self.storage.away_until = self.plan.duration;
        let job = self.watch.truth().jobs.get(&self.plan.jobs[0].spec.id);
        match self.leader().filter(|_| job.is_some_and(|job| job.status == JobStatus::Committing)) {
            Some(leader) => self.stop_for_long(scenario, Process::Coordinator(leader)),
            None => self.after(LOOK, Event::Fault),
        }
    }

    fn stop_for_long(&mut self, scenario: Scenario, process: Process) {
        self.watch.fault(self.now, &scenario.to_string());
        self.note(&ObservedEvent::StreamsDisturbed);
        self.pause(process);
        self.after(8 * SECOND + 300 * MILLISECOND, Event::Resume(process));
    }

    /// Makes the first job's master panic up to `times` times, whenever `over` returns a number of messages to drop.
    /// `over` receives the job, the mailbox and whether another job has a pending checkpoint.
    fn panic_when(
        &mut self,
        scenario: Scenario,
        times: usize,
        over: impl Fn(&JobState, &VecDeque<ActorMessage>, bool) -> Option<usize>,
    ) {
        if self.now >= self.plan.duration {
            return;
        }
        self.after(LOOK, Event::Fault);
        let node = 0;
        let id = self.plan.jobs[0].spec.id;
        let coordinator = &self.coordinators[node];
        let LeadershipLoop::Leading(leadership) = &coordinator.shell else { return };
        let (Some(job), Some(master)) = (coordinator.state.jobs.get(&id), leadership.masters.get(&id)) else { return };
        let now = coordinator.life.clock.instant(self.now);
        let takes_checkpoint =
            |master: &JobMaster| master.observe_checkpoints(now).is_some_and(|all| !all.pending.is_empty());
        let pending = leadership.jobs().any(|(other, master)| *other != id && takes_checkpoint(master));
        let Some(lost) = over(job, &master.mailbox, pending).filter(|_| master.panics.len() < times) else { return };
        let epoch = leadership.epoch;
        if self.panic_master(node, epoch, id, lost) {
            self.watch.fault(self.now, &scenario.to_string());
        }
    }
}
