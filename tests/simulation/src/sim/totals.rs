//! Counters that show which situations the simulations covered.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

use tidemill_coordinator::engine::replicated::{CommandBody, Response};
use tidemill_model::id::LeaderEpoch;
use tidemill_model::protocol::TaskManagerCommand;

use super::fact::ObservedEvent;
use super::reshape_paths;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SimulationStats {
    pub seeds: u64,
    pub events: u64,
    /// Simulated time, in seconds.
    pub seconds: u64,
    pub faults: u64,
    pub leaderships: u64,
    /// Leaderships that an unfit leader gave up.
    pub transfers: u64,
    /// Applied entries by command name, each counted once.
    pub applied: BTreeMap<&'static str, u64>,
    /// Commands that were refused at apply because another leadership had begun, by name.
    pub stale: BTreeMap<&'static str, u64>,
    /// `LeaderStarted` entries refused because they were appended in a later term.
    pub lingered: u64,
    /// Commands and welcomes that task managers refused, by kind.
    pub refused: BTreeMap<&'static str, u64>,
    /// Reports of task managers.
    pub reports: u64,
    /// Tasks adopted by a new leader.
    pub adopted: u64,
    pub tasks: u64,
    /// Jobs whose output was published.
    pub published: u64,
    /// Status reads by clients.
    pub reads: u64,
    /// Pairs of replicas whose states were compared.
    pub comparisons: u64,
    /// Steps and answers of declarations, by name.
    pub declared: BTreeMap<&'static str, u64>,

    /// Paths and outcomes of reshapes, by name.
    reshapes: BTreeMap<&'static str, u64>,
    highest: u64,
    epoch: LeaderEpoch,
}

impl SimulationStats {
    pub(crate) fn observe(&mut self, fact: &ObservedEvent<'_>) {
        match fact {
            ObservedEvent::Applied { index, command, response, before, after, .. } if *index > self.highest => {
                self.highest = *index;
                if let (Some(job), Response::Done) = (command.body.job(), response)
                    && let (Some(before), Some(after)) = (before.jobs.get(&job), after.jobs.get(&job))
                {
                    reshape_paths::taken(&command.body, before, after).into_iter().for_each(|path| self.reach(path));
                }
                *self.applied.entry(command.body.name()).or_default() += 1;
                if let Response::Stale { .. } = response {
                    *self.stale.entry(command.body.name()).or_default() += 1;
                }
                self.lingered += u64::from(**response == Response::Lingered);
                if let (CommandBody::RecordTakeover { adopted, .. }, Response::Done) = (&command.body, response) {
                    self.adopted += u64::from(*adopted);
                }
            }
            ObservedEvent::LeadershipBegan { .. } => self.leaderships += 1,
            ObservedEvent::LeaderHandsOver { .. } => self.transfers += 1,
            ObservedEvent::Directed { refused: true, command, .. } => {
                *self.refused.entry(command.map_or("Welcome", command_name)).or_default() += 1;
            }
            ObservedEvent::Reported { .. } => self.reports += 1,
            ObservedEvent::TaskStarted { .. } => self.tasks += 1,
            ObservedEvent::Published { .. } => self.published += 1,
            ObservedEvent::StatusRead { .. } => self.reads += 1,
            ObservedEvent::Applied { .. }
            | ObservedEvent::Sent { .. }
            | ObservedEvent::Directed { .. }
            | ObservedEvent::TaskStopped { .. }
            | ObservedEvent::Committed { .. }
            | ObservedEvent::Deleted { .. }
            | ObservedEvent::Told { .. }
            | ObservedEvent::SubmissionAcknowledged { .. }
            | ObservedEvent::CancellationAcknowledged { .. }
            | ObservedEvent::CommitUnwanted { .. }
            | ObservedEvent::StepProposed { .. }
            | ObservedEvent::MasterPanicked { .. }
            | ObservedEvent::CheckpointAborted { .. }
            | ObservedEvent::StreamsDisturbed
            | ObservedEvent::HoldPassed { .. }
            | ObservedEvent::Notified { .. }
            | ObservedEvent::Finalizing { .. }
            | ObservedEvent::WorkersDisturbed { .. } => {}
        }
    }

    pub(crate) fn reach(&mut self, path: &'static str) {
        *self.reshapes.entry(path).or_default() += 1;
    }

    pub(crate) fn count_declared(&mut self, kind: &'static str) {
        *self.declared.entry(kind).or_default() += 1;
    }

    /// Counts the paths of reshapes whose names start with `prefix`.
    pub fn reached(&self, prefix: &str) -> u64 {
        self.reshapes.iter().filter(|(path, _)| path.starts_with(prefix)).map(|(_, count)| count).sum()
    }

    /// Returns the number of applied commands with this name.
    pub fn applied(&self, name: &str) -> u64 {
        self.applied.get(name).copied().unwrap_or(0)
    }
}

fn command_name(command: &TaskManagerCommand) -> &'static str {
    match command {
        TaskManagerCommand::Deploy { .. } => "Deploy",
        TaskManagerCommand::Cancel { .. } => "Cancel",
        TaskManagerCommand::Acknowledge { .. } => "Acknowledge",
        TaskManagerCommand::Welcome => "Welcome",
        TaskManagerCommand::HeartbeatAnswer { .. } => "HeartbeatAnswer",
        TaskManagerCommand::Finalize { .. } => "Finalize",
        TaskManagerCommand::Release { .. } => "Release",
        TaskManagerCommand::Checkpoint(_) => "Checkpoint",
        TaskManagerCommand::ReportJob { .. } => "ReportJob",
        TaskManagerCommand::Prepare(_) => "Prepare",
        TaskManagerCommand::Preload(_) => "Preload",
        TaskManagerCommand::Mirror(_) => "Mirror",
        TaskManagerCommand::Watermarks(_) => "Watermarks",
        TaskManagerCommand::Dismiss { .. } => "Dismiss",
    }
}

impl AddAssign<&SimulationStats> for SimulationStats {
    fn add_assign(&mut self, other: &Self) {
        let add = |into: &mut BTreeMap<&'static str, u64>, from: &BTreeMap<&'static str, u64>| {
            for (name, count) in from {
                *into.entry(name).or_default() += count;
            }
        };
        self.seeds += other.seeds;
        self.events += other.events;
        self.seconds += other.seconds;
        self.faults += other.faults;
        self.leaderships += other.leaderships;
        self.transfers += other.transfers;
        add(&mut self.applied, &other.applied);
        add(&mut self.stale, &other.stale);
        add(&mut self.reshapes, &other.reshapes);
        add(&mut self.declared, &other.declared);
        self.lingered += other.lingered;
        add(&mut self.refused, &other.refused);
        self.reports += other.reports;
        self.adopted += other.adopted;
        self.tasks += other.tasks;
        self.published += other.published;
        self.reads += other.reads;
        self.comparisons += other.comparisons;
    }
}

impl fmt::Display for SimulationStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |counts: &BTreeMap<&'static str, u64>| {
            let texts: Vec<String> = counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
            if texts.is_empty() { "none".to_owned() } else { texts.join(", ") }
        };
        writeln!(
            f,
            "{} seeds, {} events, {} s of simulated time, {} faults",
            self.seeds, self.events, self.seconds, self.faults
        )?;
        writeln!(
            f,
            "leaderships: {}, {} transferred; reports of task managers: {}",
            self.leaderships, self.transfers, self.reports
        )?;
        writeln!(f, "applied: {}", list(&self.applied))?;
        writeln!(f, "reshapes: {}", list(&self.reshapes))?;
        writeln!(f, "declarations: {}", list(&self.declared))?;
        writeln!(f, "stale at apply: {}; lingered leaderships: {}", list(&self.stale), self.lingered)?;
        writeln!(f, "refused by task managers: {}", list(&self.refused))?;
        writeln!(f, "tasks: {} started, {} adopted; outputs published: {}", self.tasks, self.adopted, self.published)?;
        write!(f, "reads of clients: {}; replicas compared: {}", self.reads, self.comparisons)
    }
}
