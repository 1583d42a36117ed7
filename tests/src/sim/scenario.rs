//! Directed scenarios: one fault each, perhaps again and again, at the moment that matters, where seeds hit upon it too
//! rarely.

use std::collections::VecDeque;
use std::fmt;

use tidemill_coordinator::engine::leader::{JobMaster, JobMasterEvent};
use tidemill_coordinator::engine::replicated::JobState;
use tidemill_model::job::JobStatus;
use tidemill_model::job_graph::Partitioning;

use super::clock::{MILLISECOND, SECOND, Time};
use super::coordinator::Shell;
use super::event::{Event, Mail};
use super::fact::Fact;
use super::network::Process;
use super::plan::{Plan, Profile};
use super::world::World;

/// How often it is looked at whether the moment has come: a message waits longer than that to be handled, mostly.
const LOOK: Time = 20;

/// What is played.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// The only coordinator is stopped for longer than task managers may be silent, and sees its timers first when it goes
    /// on: all of them have been heard of too long ago, and not one is dead.
    LeaderStopped,
    /// A task manager is stopped, its job is cancelled and has ended by the time it goes on: the order to take a checkpoint
    /// that was waiting for it reaches its tasks, and they write where everything has been deleted.
    JobEndedMeanwhile,
    /// A job's master panics over the grant of its slots, and the next one, and the one after that: nothing is scheduled in
    /// them yet.
    MasterPanicsOverGrant,
    /// A job's master panics again and again while its sinks commit.
    MasterPanicsOverCommit,
    /// A job's master panics while another job has a checkpoint under way, and does so again.
    MasterPanicsBesideCheckpoint,
    /// What a job has written cannot be published for long, and the leader changes meanwhile.
    DestinationAway,
}

impl Scenario {
    /// Every one.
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

impl Plan {
    /// A cluster with a job that has no end and takes checkpoints, in one case with two, and nothing that is left to chance
    /// but what is under way when.
    pub(crate) fn of_scenario(scenario: Scenario) -> Self {
        let (coordinators, profile) = match scenario {
            Scenario::LeaderStopped => (1, Profile::Coordinators),
            Scenario::JobEndedMeanwhile => (3, Profile::Everything),
            Scenario::DestinationAway => (3, Profile::Coordinators),
            Scenario::MasterPanicsOverGrant
            | Scenario::MasterPanicsOverCommit
            | Scenario::MasterPanicsBesideCheckpoint => (1, Profile::Coordinators),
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
            // Its tasks notice nothing of the end of those on the other task manager.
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
    /// The one fault, or a look at whether its moment has come.
    pub(crate) fn enact(&mut self, scenario: Scenario) {
        match scenario {
            Scenario::LeaderStopped => self.stop_for_long(scenario, Process::Coordinator(0)),
            Scenario::JobEndedMeanwhile => self.stop_for_long(scenario, Process::TaskManager(0)),
            Scenario::MasterPanicsOverGrant => self.panic_when(scenario, 3, |_, mailbox, _| {
                let grant = |mail: &Mail| matches!(mail, Mail::Master(JobMasterEvent::SlotsGranted { .. }));
                mailbox.iter().position(grant).map(|before| before + 1)
            }),
            Scenario::MasterPanicsOverCommit => {
                self.panic_when(scenario, usize::MAX, |job, _, _| (job.status == JobStatus::Committing).then_some(1));
            }
            // One whose mailbox is empty would begin again with the next tick, when the checkpoint may be over.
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
        self.note(&Fact::StreamsDisturbed);
        self.pause(process);
        self.after(8 * SECOND + 300 * MILLISECOND, Event::Resume(process));
    }

    /// The first job's master panics so often, whenever its job, its mailbox and whether another job has a checkpoint under
    /// way say over how many messages.
    fn panic_when(
        &mut self,
        scenario: Scenario,
        times: usize,
        over: impl Fn(&JobState, &VecDeque<Mail>, bool) -> Option<usize>,
    ) {
        if self.now >= self.plan.duration {
            return;
        }
        self.after(LOOK, Event::Fault);
        let node = 0;
        let id = self.plan.jobs[0].spec.id;
        let coordinator = &self.coordinators[node];
        let Shell::Leading(leadership) = &coordinator.shell else { return };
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
