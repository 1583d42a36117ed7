//! Loses whole zones, and checks where jobs and their copies are.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::id::{ExecutionVertexId, JobId};

use super::clock::{SECOND, Time};
use super::coordinator::LeadershipLoop;
use super::event::Event;
use super::fact::ObservedEvent;
use super::fault::Fault;
use super::network::Process;
use super::outage::{Outage, ZoneContent, ZoneFault};
use super::raft::Node;
use super::scenario::Scenario;
use super::world::World;
use crate::invariants::{Violation, apart, resumes};

/// Time for which a scenario's zone is away.
const ABSENCE: Time = 8 * SECOND;

impl World {
    /// Hits a zone's task managers and a coordinator, until they return after `length`.
    pub(super) fn lose_zone(&mut self, zone: usize, node: Node, fault: ZoneFault, length: Time) {
        let places = (0..self.places.len()).map(Process::TaskManager);
        let all = places.chain((0..self.coordinators.len()).map(Process::Coordinator));
        let (inside, outside): (Vec<Process>, Vec<Process>) = all.partition(|process| match *process {
            Process::TaskManager(place) => self.plan.zone_of(place) == zone,
            Process::Coordinator(other) => other == node,
            Process::Client(_) => false,
        });
        for process in inside {
            match fault {
                ZoneFault::Killed => {
                    self.crash(process, false);
                    self.after(length, Event::Restart(process));
                }
                ZoneFault::Frozen => {
                    self.pause(process);
                    self.after(length, Event::Resume(process));
                }
                ZoneFault::CutOff => {
                    let cuts = outside.iter().flat_map(|other| [(process, *other), (*other, process)]);
                    self.open_fault(Fault::Cut(cuts.collect()), length);
                }
            }
        }
    }

    pub(super) fn enact_outage(&mut self, outage: Outage) {
        let job = self.plan.jobs[0].spec.id;
        let zone = match self.zone_to_lose(job, outage.content) {
            Ok(zone) => zone,
            Err(violation) => return self.watch.wrong(violation),
        };
        let leader = self.leader().expect("nothing has disturbed the leader");
        let node = if outage.has_leader { leader } else { (leader + 1) % self.coordinators.len() };
        self.watch.fault(self.now, &outage.to_string());
        self.watch.restart_deadlines(false);
        self.note(&ObservedEvent::StreamsDisturbed);
        if outage.content != ZoneContent::Mirrors {
            self.note(&ObservedEvent::WorkersDisturbed { job: None });
        }
        self.lose_zone(zone, node, outage.fault, ABSENCE);
    }

    /// Checks that the job is packed into one zone, and its copies into another.
    fn zone_to_lose(&self, job: JobId, content: ZoneContent) -> Result<usize, apart::Violation> {
        let running: BTreeSet<usize> = self.hosts_of(job).map(|(_, place)| self.plan.zone_of(place)).collect();
        let copies = self.storage.copies.iter().filter(|(copied, ..)| *copied == job);
        let copies: BTreeSet<usize> = copies.map(|(.., place)| self.plan.zone_of(*place)).collect();
        let is_mirrored = content == ZoneContent::Job || (copies.len() == 1 && copies != running);
        let zones = if content == ZoneContent::Mirrors { &copies } else { &running };
        let zone = zones.first().copied().filter(|_| running.len() == 1 && is_mirrored);
        zone.ok_or(apart::Violation::NotPacked { job, running, copies })
    }

    /// Lists the job's scheduled subtasks that have not ended, each with its machine.
    pub(super) fn hosts_of(&self, job: JobId) -> impl Iterator<Item = (ExecutionVertexId, usize)> + '_ {
        let state = &self.watch.truth().jobs[&job];
        let attempts = state.schedule.iter().flat_map(|schedule| &schedule.attempts);
        attempts.filter(|(subtask, _)| !state.terminal.contains_key(subtask)).filter_map(|(subtask, at)| {
            Some((*subtask, self.places.iter().position(|place| place.id == at.slot.task_manager)?))
        })
    }

    pub(super) fn audit_zones(&self) -> Result<(), Violation> {
        self.protected_jobs_are_apart()?;
        if let (Some(Scenario::Outage(outage)), Some(struck_at)) = (self.plan.scenario, self.watch.struck_at)
            && outage.content != ZoneContent::Mirrors
            && Duration::from_micros(self.now - struck_at) >= outage.deadline()
        {
            self.job_has_resumed(outage)?;
        }
        Ok(())
    }

    fn protected_jobs_are_apart(&self) -> Result<(), apart::Violation> {
        let Some(leader) = self.leader() else { return Ok(()) };
        let LeadershipLoop::Leading(leadership) = &self.coordinators[leader].shell else { return Ok(()) };
        for (&job, master) in leadership.jobs() {
            let is_current = self.watch.truth().jobs.get(&job) == Some(master.job());
            if !is_current || !master.observe_zones().is_some_and(|zones| zones.is_protected) {
                continue;
            }
            let live: BTreeSet<ExecutionVertexId> = master
                .observe()
                .iter()
                .filter(|observed| !observed.report.state.is_terminal())
                .map(|observed| observed.report.attempt.vertex)
                .collect();
            for (subtask, host) in self.hosts_of(job).filter(|(subtask, _)| live.contains(subtask)) {
                let mut elsewhere =
                    (0..self.places.len()).filter(|place| self.plan.zone_of(*place) != self.plan.zone_of(host));
                if !elsewhere.any(|place| self.storage.copies.contains(&(job, subtask, place))) {
                    return Err(apart::Violation::NoCopyElsewhere { job, subtask });
                }
            }
        }
        Ok(())
    }

    fn job_has_resumed(&self, outage: Outage) -> Result<(), resumes::Violation> {
        let job = self.plan.jobs[0].spec.id;
        let state = &self.watch.truth().jobs[&job];
        let overdue = resumes::Violation::Overdue { job, deadline: outage.deadline() };
        let schedule =
            state.schedule.as_ref().filter(|schedule| !schedule.attempts.is_empty()).ok_or(overdue.clone())?;
        let running = self.running();
        if schedule.attempt_ids(job).any(|(attempt, _)| attempt.attempt.0 == 0 || !running.contains(&attempt)) {
            return Err(overdue);
        }
        let is_cold =
            |(subtask, place): &(ExecutionVertexId, usize)| !self.storage.copies.contains(&(job, *subtask, *place));
        match self.hosts_of(job).find(is_cold).filter(|_| outage.content == ZoneContent::MirroredJob) {
            Some((subtask, _)) => Err(resumes::Violation::Cold { job, subtask }),
            None => Ok(()),
        }
    }

    pub(super) fn shrink_both_zones(&mut self, scenario: Scenario) {
        self.watch.fault(self.now, &scenario.to_string());
        self.note(&ObservedEvent::StreamsDisturbed);
        self.note(&ObservedEvent::WorkersDisturbed { job: None });
        for place in [0, 2] {
            self.crash_for(Process::TaskManager(place), ABSENCE);
        }
    }

    /// Kills the leader for a while, beside a job that must notice nothing.
    pub(super) fn lose_leader(&mut self, scenario: Scenario) {
        let leader = self.leader().expect("nothing has disturbed the leader");
        self.watch.fault(self.now, &scenario.to_string());
        self.watch.restart_deadlines(false);
        self.note(&ObservedEvent::StreamsDisturbed);
        self.crash_for(Process::Coordinator(leader), ABSENCE);
    }
}
