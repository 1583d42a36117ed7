//! A run's trace: a hash for checking determinism, and optional readable output.

use std::fmt;

use super::clock::Time;
use super::event::Event;
use super::fact::ObservedEvent;
use super::random::mix;

/// A running hash of events and facts. Also prints facts if `verbose` is set.
#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) hash: u64,
    pub(crate) events: u64,
    verbose: bool,
}

impl Trace {
    pub(crate) fn new(verbose: bool) -> Self {
        Self { hash: 0, events: 0, verbose }
    }

    fn add(&mut self, bits: u64) {
        self.hash = mix(self.hash ^ bits).wrapping_add(self.hash.rotate_left(23));
    }

    pub(crate) fn event(&mut self, now: Time, event: &Event) {
        self.events += 1;
        self.add(now);
        self.add(tag(event));
    }

    pub(crate) fn fault(&mut self, now: Time, what: &str) {
        what.bytes().for_each(|byte| self.add(u64::from(byte)));
        if self.verbose {
            println!("{} fault: {what}", seconds(now));
        }
    }

    /// Prints a line that does not count for the hash.
    pub(crate) fn note(&self, now: Time, line: fmt::Arguments<'_>) {
        if self.verbose {
            println!("{} {line}", seconds(now));
        }
    }

    pub(crate) fn fact(&mut self, now: Time, fact: &ObservedEvent<'_>) {
        self.add(weight(fact));
        if self.verbose
            && let Some(line) = line(fact)
        {
            println!("{} {line}", seconds(now));
        }
    }
}

pub(crate) fn seconds(now: Time) -> String {
    format!("{:>4}.{:06}", now / 1_000_000, now % 1_000_000)
}

/// Encodes an event's kind and target for the hash.
fn tag(event: &Event) -> u64 {
    let process = |kind: u64, number: usize| (kind << 32) | number as u64;
    match event {
        Event::Raft { to, from, .. } => process(1, to * 16 + from),
        Event::RaftTick { node, .. } => process(2, *node),
        Event::Append { node, .. } => process(3, *node),
        Event::Mail { node, .. } => process(4, *node),
        Event::ActorWakes { node, .. } => process(5, *node),
        Event::ActorTick { node, .. } => process(6, *node),
        Event::AskStorage { node, .. } => process(24, *node),
        Event::MasterPanics { node, .. } => process(25, *node),
        Event::MasterBeginsAgain { node, .. } => process(26, *node),
        Event::PingArrives(ping) => process(30, ping.place),
        Event::PingEnds(ping, _) => process(7, ping.node),
        Event::Pump { connection, .. } => (8 << 32) | connection.0,
        Event::Gone { connection, .. } => (9 << 32) | connection.0,
        Event::AgentTick { place, .. } => process(10, *place),
        Event::Agent { place, .. } => process(11, *place),
        Event::Session { place, .. } => process(12, *place),
        Event::Executor { place, executor, .. } => process(13, *place) | (executor.0 << 8),
        Event::Late { place, .. } => process(14, *place),
        Event::Request { to, .. } => process(15, *to),
        Event::Reply { client, .. } => process(16, *client),
        Event::ClientTimer { client, .. } => process(17, *client),
        Event::ClientCancels { client } => process(18, *client),
        Event::Declarer { client, .. } => process(32, *client),
        Event::Fault => 19 << 32,
        Event::Strike { node, .. } => process(27, *node),
        Event::Heal(_) => 20 << 32,
        Event::Restart(_) => 21 << 32,
        Event::Resume(_) => 22 << 32,
        Event::Operator => 25 << 32,
        Event::Priorities => 31 << 32,
        Event::HealthCheck { .. } => 28 << 32,
        Event::Audit => 29 << 32,
        Event::Look => 23 << 32,
    }
}

/// Returns a fact's contribution to the hash.
fn weight(fact: &ObservedEvent<'_>) -> u64 {
    match fact {
        ObservedEvent::Applied { node, index, term, command, .. } => {
            mix(node.0 ^ (index << 8) ^ (term << 40)) ^ command.body.name().len() as u64 ^ (command.epoch.0 << 16)
        }
        ObservedEvent::LeadershipBegan { epoch, .. } => mix(epoch.0),
        ObservedEvent::Sent { epoch, .. } => epoch.0 << 3,
        ObservedEvent::Directed { epoch, after, .. } => (epoch.0 << 5) ^ after.0,
        ObservedEvent::Reported { epoch, .. } => epoch.0 << 7,
        ObservedEvent::TaskStarted { attempt, .. }
        | ObservedEvent::TaskStopped { attempt, .. }
        | ObservedEvent::Told { attempt, .. } => {
            u64::from(attempt.attempt.0) << 20
                | u64::from(attempt.vertex.vertex.0) << 10
                | u64::from(attempt.vertex.subtask.0)
        }
        ObservedEvent::Published { attempts, .. } => attempts.len() as u64,
        ObservedEvent::Committed { records, .. } => (records.len() as u64) << 9,
        ObservedEvent::Deleted { paths, .. } => (paths.len() as u64) << 11,
        ObservedEvent::SubmissionAcknowledged { .. } => 11,
        ObservedEvent::CancellationAcknowledged { .. } => 12,
        ObservedEvent::CommitUnwanted { .. } => 15,
        ObservedEvent::StatusRead { status, .. } => status.map_or(13, |status| status.name().len() as u64),
        ObservedEvent::WorkersDisturbed { .. } => 14,
        ObservedEvent::MasterPanicked { .. } => 16,
        ObservedEvent::CheckpointAborted { .. } => 17,
        ObservedEvent::StreamsDisturbed => 18,
        ObservedEvent::HoldPassed { checkpoint, .. } | ObservedEvent::Notified { checkpoint, .. } => checkpoint.0 << 13,
        ObservedEvent::Finalizing { .. } => 19,
        ObservedEvent::StepProposed { .. } => 21,
        ObservedEvent::LeaderHandsOver { to, .. } => to.0 << 15,
    }
}

/// Formats a fact, or returns `None` for facts too noisy to print.
fn line(fact: &ObservedEvent<'_>) -> Option<String> {
    Some(match fact {
        ObservedEvent::Applied { node, index, term, command, response, .. } => {
            format!("node {node}: applied {index} (term {term}) {command} -> {response}")
        }
        ObservedEvent::LeadershipBegan { node, epoch } => format!("node {node}: leads, epoch {epoch}"),
        ObservedEvent::LeaderHandsOver { from, to } => format!("node {from}: hands over to node {to}"),
        ObservedEvent::Sent {
            command: tidemill_model::protocol::TaskManagerCommand::HeartbeatAnswer { .. }, ..
        } => {
            return None;
        }
        ObservedEvent::Sent { epoch, task_manager, command, .. } => {
            format!("epoch {epoch}: to {task_manager}: {command}")
        }
        ObservedEvent::Directed { task_manager, epoch, refused: true, .. } => {
            format!("task manager {task_manager}: refused a command of epoch {epoch}")
        }
        ObservedEvent::Directed { .. } => return None,
        ObservedEvent::Reported { task_manager, epoch, .. } => {
            format!("task manager {task_manager}: reported to epoch {epoch}")
        }
        ObservedEvent::TaskStarted { attempt, task_manager, .. } => {
            format!("task manager {task_manager}: started {attempt}")
        }
        ObservedEvent::TaskStopped { attempt, task_manager } => {
            format!("task manager {task_manager}: stopped {attempt}")
        }
        ObservedEvent::Told { attempt, state } => format!("{attempt} is {}", state.name()),
        ObservedEvent::Published { job, .. } => format!("job {job}: output published"),
        ObservedEvent::Committed { sink, records } => format!("{sink}: {} records are visible", records.len()),
        ObservedEvent::Deleted { job, paths } => format!("job {job}: deleted {}", paths.join(" ")),
        ObservedEvent::SubmissionAcknowledged { job } => format!("client of {job}: accepted"),
        ObservedEvent::CancellationAcknowledged { job } => format!("client of {job}: cancellation accepted"),
        ObservedEvent::CommitUnwanted { job } => format!("client of {job}: wants no more tries to publish"),
        ObservedEvent::StatusRead { job, status } => {
            format!("client of {job}: read {}", status.map_or("nothing", |status| status.name()))
        }
        ObservedEvent::StepProposed { body, .. } => format!("a declaration's step is proposed: {}", body.name()),
        ObservedEvent::MasterPanicked { job } => format!("job {job}: its master panicked"),
        ObservedEvent::CheckpointAborted { job, reason } => format!("job {job}: checkpoint aborted: {reason}"),
        ObservedEvent::HoldPassed { attempt, checkpoint } => format!("{attempt} reads past the hold at {checkpoint}"),
        ObservedEvent::Notified { .. }
        | ObservedEvent::Finalizing { .. }
        | ObservedEvent::WorkersDisturbed { .. }
        | ObservedEvent::StreamsDisturbed => return None,
    })
}
