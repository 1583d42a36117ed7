//! The servers' periodic checks, and the hand-over of an unfit leader.
//!
//! Models `coordinator/src/runtime/server/health/fitness.rs`. The servers learn which folders to check, and the leader its
//! followers' verdicts, without delay.

use std::time::Duration;

use tidemill_coordinator::engine::leader::{CheckPlanner, CoordinatorFitness};
use tidemill_model::health::CheckSubject;

use super::event::{ConnectionId, Event, MessageToCoordinator};
use super::fact::ObservedEvent;
use super::network::Process;
use super::raft::Node;
use super::verdicts::{CHECK_INTERVAL, CHECK_TIMEOUT};
use super::world::{World, node_id};

impl World {
    pub(super) fn start_checks(&mut self, process: Process, boot: u64) {
        let delay = self.random.below(CHECK_INTERVAL);
        self.after(delay, Event::HealthCheck { process, boot });
    }

    pub(super) fn check_health(&mut self, process: Process, boot: u64) {
        let subjects = self.planned_folders(process).unwrap_or_else(|| self.checked_subjects(process));
        let subjects = subjects.into_iter().chain([CheckSubject::Disk]);
        let faults = subjects.map(|subject| (subject.clone(), self.fault_of(process, &subject))).collect();
        let now = self.now;
        let Some(life) = self.life(process).filter(|life| life.is(boot)) else { return };
        life.verdicts.update(now, faults);
        self.after(CHECK_INTERVAL, Event::HealthCheck { process, boot });
        if let Process::Coordinator(node) = process {
            self.share_roster(node, self.followers_of(node).into_iter());
            self.hand_over_if_unfit(node);
        }
    }

    /// Returns the folders that the newest leader has a server check; `None` if no leader knows the server.
    fn planned_folders(&mut self, process: Process) -> Option<Vec<CheckSubject>> {
        let leaders = self.coordinators.iter().enumerate().filter_map(|(node, it)| Some((it.leads()?, node)));
        let (epoch, node) = leaders.max()?;
        let clock = &self.coordinators[node].life.clock;
        let now = clock.instant(self.now);
        let wall = clock.wall(self.now);
        let leadership = self.coordinators[node].leadership(epoch)?;
        let time = leadership.clock.clone().stamp(now, wall);
        let task_managers = leadership.resource_manager.observe(now);

        let [interval, timeout] = [CHECK_INTERVAL, CHECK_TIMEOUT].map(Duration::from_micros);
        let planner = CheckPlanner::new(self.watch.truth(), time, interval, timeout);
        let checks = if let Process::TaskManager(place) = process {
            planner.of_task_managers(&task_managers).remove(&self.places[place].id)?
        } else {
            planner.of_coordinator(&planner.in_doubt(self.coordinators.iter().map(|it| &it.life.verdicts.health)))
        };
        Some(checks.folders.into_keys().map(CheckSubject::Folder).collect())
    }

    fn checked_subjects(&mut self, process: Process) -> Vec<CheckSubject> {
        self.life(process).iter().flat_map(|life| life.verdicts.health.0.keys()).cloned().collect()
    }

    /// Sends a task manager's verdicts, unless this session has carried the same.
    pub(super) fn report_health(&mut self, place: usize, connection: ConnectionId) {
        let machine = &mut self.places[place];
        let health = machine.life.verdicts.health.clone();
        let report = Some((connection, health.clone()));
        if machine.reported_health != report {
            machine.reported_health = report;
            self.send_up(connection, MessageToCoordinator::Health(health));
        }
    }

    /// Lists the coordinators that answer a leader; none if `node` does not lead.
    fn followers_of(&self, node: Node) -> Vec<Node> {
        let leads = self.coordinators[node].leads().is_some();
        let answers = |other: Node| {
            let life = &self.coordinators[other].life;
            life.up && !life.paused && self.answers(Process::Coordinator(node), Process::Coordinator(other))
        };
        (0..self.coordinators.len()).filter(|other| leads && *other != node && answers(*other)).collect()
    }

    fn hand_over_if_unfit(&mut self, node: Node) {
        let fitness = |node: Node| CoordinatorFitness {
            health: self.coordinators[node].life.verdicts.health.clone(),
            ..CoordinatorFitness::default()
        };
        let mut nodes = 0..self.coordinators.len();
        let followers = self.followers_of(node).into_iter().map(|other| (node_id(other), fitness(other))).collect();
        let own = fitness(node);

        let coordinator = &mut self.coordinators[node];
        let successor = coordinator.succession.successor(coordinator.life.clock.instant(self.now), &own, &followers);
        if let Some(successor) = nodes.find(|other| Some(node_id(*other)) == successor) {
            self.note(&ObservedEvent::LeaderHandsOver { from: node_id(node), to: node_id(successor) });
            self.transfer_leadership(node, successor);
        }
    }
}
