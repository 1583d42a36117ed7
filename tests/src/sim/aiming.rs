//! Injects faults right after the steps of reshapes.

use tidemill_coordinator::engine::replicated::{CommandBody, ReshapeCommand};
use tidemill_model::id::{JobId, LeaderEpoch};
use tidemill_model::job::StopMode;

use super::clock::{MILLISECOND, SECOND};
use super::coordinator::Proposer;
use super::event::Event;
use super::fact::ObservedEvent;
use super::network::Process;
use super::plan::FaultScope;
use super::raft::Node;
use super::scenario::Scenario;
use super::strike::{ReshapeStep, Strike};
use super::world::World;

impl World {
    /// May schedule a fault. A scenario strikes its first reshape at the first step, its second at the second, and so on.
    pub(super) fn aim(&mut self, node: Node, epoch: LeaderEpoch, job: JobId, number: u32, step: ReshapeStep) {
        let is_next = u64::from(number) > self.watch.totals.faults
            && ReshapeStep::OF_SUCCESS.get(number as usize - 1) == Some(&step);
        let (strike, delay) = match self.plan.scenario {
            Some(Scenario::AtEachStep(strike)) if is_next => (strike, 0),
            None if self.nemesis.active && self.random.chance(70) => {
                let strikes: &[Strike] = match self.random.below(10) {
                    0 => &Strike::ENDING,
                    1..=4 if self.plan.profile == FaultScope::Everything => &Strike::AT_WORKERS,
                    _ => &Strike::SPARING_WORKERS,
                };
                let longest = if self.random.chance(700) { 3 * MILLISECOND } else { 100 * MILLISECOND };
                (self.random.pick(strikes).expect("not empty"), self.random.below(longest))
            }
            Some(_) | None => return,
        };
        self.watch.fault(self.now, &format!("{} after {step:?} of job {job}", strike.name()));
        self.after(delay, Event::Strike { node, epoch, job, strike });
    }

    pub(super) fn strike(&mut self, node: Node, epoch: LeaderEpoch, job: JobId, strike: Strike) {
        if !self.nemesis.active || self.coordinators[node].leads() != Some(epoch) {
            return;
        }
        if matches!(strike, Strike::LeaderDies | Strike::StreamBreaks | Strike::TaskManagerDies) {
            self.note(&ObservedEvent::StreamsDisturbed);
        }
        if Strike::AT_WORKERS.contains(&strike) {
            self.note(&ObservedEvent::WorkersDisturbed { job: None });
        }
        let executors = self.places.iter().enumerate().flat_map(|(place, machine)| {
            machine.executors.iter().filter(|(_, executor)| executor.spec.id == job).map(move |(id, _)| (place, *id))
        });
        let Some((place, executor)) = self.random.pick(&executors.collect::<Vec<_>>()) else { return };
        let number = self.watch.truth().jobs[&job].reshaping.history.back().map_or(0, |reshape| reshape.number);
        let user = Proposer::Operator { epoch };
        match strike {
            Strike::LeaderDies => self.crash_for(Process::Coordinator(node), SECOND),
            Strike::MasterPanics => {
                self.panic_master(node, epoch, job, 1);
            }
            Strike::StreamBreaks => self.places[place].handle.into_iter().for_each(|id| self.break_connection(id, 0)),
            Strike::ChangeIsCancelled => self.propose(
                node,
                epoch,
                CommandBody::Reshape { job, command: ReshapeCommand::Cancel { number } },
                user,
            ),
            Strike::JobIsCancelled => self.propose(node, epoch, CommandBody::CancelJob { job }, user),
            Strike::JobIsSuspended => {
                self.propose(node, epoch, CommandBody::StopJob { job, how: StopMode::Suspend }, user)
            }
            Strike::TaskFails => self.fail_some_task(place),
            Strike::ExecutorDies => self.kill_executor(place, executor, 9),
            Strike::TaskManagerDies => self.crash_for(Process::TaskManager(place), 3 * SECOND),
        }
    }
}
