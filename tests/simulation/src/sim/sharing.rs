//! Priorities: the operator's changes to them, and the check that the slots follow them.

use std::collections::BTreeSet;

use tidemill_coordinator::engine::replicated::{CommandBody, JobState, SharingCommand};
use tidemill_model::job::JobStatus;
use tidemill_model::sharing::Priority;

use super::clock::{SECOND, Time};
use super::event::Event;
use super::fact::ObservedEvent;
use super::network::Process;
use super::scenario::Scenario;
use super::world::World;
use crate::invariants::entitled;

/// Time after a loss from which the slots must be dealt by priority.
const DEALT_WITHIN: Time = 6 * SECOND;

impl World {
    /// Changes a priority now and then, under random faults.
    pub(super) fn set_priorities(&mut self) {
        if !self.nemesis.active {
            return;
        }
        self.after(SECOND / 2, Event::Priorities);
        if self.plan.scenario.is_none() && self.random.chance(300) {
            let job = self.plan.jobs[self.random.index(self.plan.jobs.len())].spec.id;
            let priority = self.random.pick(&[Priority::Low, Priority::Normal, Priority::High]).expect("not empty");
            self.propose_as_operator(CommandBody::Sharing(SharingCommand::SetPriority { job, priority }));
        }
    }

    /// Kills the task managers of the job with the high priority, until the faults end.
    pub(super) fn lose_important_slots(&mut self, scenario: Scenario) {
        self.watch.fault(self.now, &scenario.to_string());
        self.watch.restart_deadlines(false);
        self.note(&ObservedEvent::StreamsDisturbed);
        self.note(&ObservedEvent::WorkersDisturbed { job: None });
        let important = self.watch.truth().jobs.values().filter(|job| job.spec.priority() == Priority::High);
        let schedules = important.filter_map(|job| job.schedule.as_ref());
        let hosts: BTreeSet<_> = schedules.flat_map(|schedule| schedule.task_managers.keys().copied()).collect();
        for place in 0..self.places.len() {
            if hosts.contains(&self.places[place].id) {
                self.crash(Process::TaskManager(place), false);
            }
        }
    }

    /// Checks that no job waits while one of a lower priority runs. All jobs of the scenario have the same size.
    pub(super) fn audit_priorities(&self) -> Result<(), entitled::Violation> {
        let is_due = self.watch.struck_at.is_some_and(|at| self.now >= at + DEALT_WITHIN);
        if self.plan.scenario != Some(Scenario::PrioritiesAfterLoss) || !is_due {
            return Ok(());
        }
        let (running, waiting): (Vec<&JobState>, Vec<&JobState>) =
            self.watch.truth().jobs.values().partition(|job| job.status == JobStatus::Running);
        for job in waiting {
            if let Some(lower) = running.iter().find(|other| other.spec.priority() < job.spec.priority()) {
                return Err(entitled::Violation { job: job.spec.id, lower: lower.spec.id });
            }
        }
        Ok(())
    }
}
