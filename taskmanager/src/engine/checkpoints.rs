//! Forwards checkpoint commands to executors and checkpoint reports to the leader.

use std::collections::BTreeMap;

use tidemill_model::checkpoint::{CheckpointAction, CheckpointCommand, CheckpointOutcome, CheckpointReport};
use tidemill_model::id::{CheckpointId, ExecutionAttemptId};
use tidemill_model::protocol::{ExecutorCommand, TaskManagerMessage};

use super::action::Action;
use super::agent::Agent;
use super::commands::by_generation;
use super::generation::ExecutorGeneration;
use super::outbox::Outbox;

/// Unconfirmed acknowledgements retained per attempt; more than a leader has pending checkpoints. Discarding an
/// acknowledgement only costs a new leader that checkpoint.
const UNCONFIRMED_LIMIT: usize = 16;

impl Agent {
    /// Forwards a command to the attempts' executors. Declines a trigger that cannot be answered, so that the leader
    /// does not wait. A trigger that races with an attempt's termination is not declined: the terminal state answers
    /// it.
    pub(super) fn checkpoint(&mut self, command: &CheckpointCommand, outbox: &mut Outbox) {
        for (name, attempts) in by_generation(&command.attempts) {
            let part = |attempts| CheckpointCommand { attempts, ..command.clone() };
            let Some(generation) = self.generation(name) else {
                decline(&part(attempts), "no such attempt is here", outbox);
                continue;
            };
            if command.action == CheckpointAction::Resume {
                generation.resume(outbox);
                continue;
            }
            generation.confirm(command.action, command.checkpoint, &attempts);
            // `no-zombie`: only running attempts with this exact attempt number are triggered.
            let takes_part = |id: &ExecutionAttemptId| command.action.snapshot().is_none() || generation.runs(id);
            let attempts: Vec<ExecutionAttemptId> = attempts.into_iter().filter(takes_part).collect();
            if attempts.is_empty() {
                continue;
            }
            match generation.phase.ready() {
                Some(executor) => {
                    if command.action.snapshot().is_some() {
                        let trigger = (command.checkpoint, command.action);
                        generation.triggers.extend(attempts.iter().map(|id| (id.vertex, trigger)));
                    }
                    let command = part(attempts);
                    generation.note_hold(&command);
                    outbox.push(Action::SendToExecutor { executor, command: ExecutorCommand::Checkpoint(command) });
                }
                None => decline(&part(attempts), "its executor is not ready", outbox),
            }
        }
    }
}

fn decline(command: &CheckpointCommand, reason: &str, outbox: &mut Outbox) {
    for report in command.declined(reason) {
        outbox.tell(TaskManagerMessage::Checkpoint(report));
    }
}

impl ExecutorGeneration {
    /// Remembers the attempts that a command may slow or hold.
    fn note_hold(&mut self, command: &CheckpointCommand) {
        if command.action.snapshot().is_some_and(|kind| command.action != CheckpointAction::Trigger(kind)) {
            self.held.clone_from(&command.attempts);
        }
    }

    /// Ends a hold, if there may be one.
    pub(super) fn resume(&mut self, outbox: &mut Outbox) {
        let attempts = std::mem::take(&mut self.held);
        if let Some(executor) = self.phase.ready().filter(|_| !attempts.is_empty()) {
            let command = CheckpointCommand {
                action: CheckpointAction::Resume,
                checkpoint: CheckpointId::default(),
                attempts,
                suspends: false,
            };
            outbox.push(Action::SendToExecutor { executor, command: ExecutorCommand::Checkpoint(command) });
        }
    }

    /// Forwards an executor's checkpoint report. Retains an acknowledgement for the next leader until the checkpoint is
    /// completed or aborted.
    pub(super) fn checkpoint_reported(&mut self, report: CheckpointReport, outbox: &mut Outbox) {
        let vertex = report.attempt.vertex;
        if report.attempt != self.id(vertex) {
            return;
        }
        if self.triggers.get(&vertex).is_some_and(|(id, _)| *id <= report.checkpoint) {
            self.triggers.remove(&vertex);
        }
        if let CheckpointOutcome::Acknowledged(state) = &report.outcome
            && Some(report.checkpoint) > self.aborted
        {
            self.acknowledged.insert((vertex, report.checkpoint), state.clone());
            let own: Vec<_> = self.acknowledged.keys().filter(|(of, _)| *of == vertex).copied().collect();
            for oldest in own.iter().take(own.len().saturating_sub(UNCONFIRMED_LIMIT)) {
                self.acknowledged.remove(oldest);
            }
        }
        outbox.tell(TaskManagerMessage::Checkpoint(report));
    }

    /// Discards triggers and acknowledgements up to `checkpoint` once the leader has completed or aborted it.
    fn confirm(&mut self, action: CheckpointAction, checkpoint: CheckpointId, attempts: &[ExecutionAttemptId]) {
        if action == CheckpointAction::Abort {
            self.aborted = self.aborted.max(Some(checkpoint));
        }
        match action {
            CheckpointAction::Trigger(_)
            | CheckpointAction::Drain
            | CheckpointAction::Hold(_)
            | CheckpointAction::Round { .. }
            | CheckpointAction::Aligned
            | CheckpointAction::Resume => {}
            CheckpointAction::NotifyComplete | CheckpointAction::Abort => {
                let named = |vertex| attempts.iter().any(|id| id.vertex == vertex);
                self.acknowledged.retain(|(vertex, id), _| *id > checkpoint || !named(*vertex));
                self.triggers.retain(|vertex, (id, _)| *id > checkpoint || !named(*vertex));
            }
        }
    }

    /// Returns the triggers that running attempts are going to answer, so that a new leader can wait for them.
    pub(super) fn open_triggers(&self) -> impl Iterator<Item = CheckpointCommand> + use<> {
        let mut open: BTreeMap<CheckpointId, CheckpointCommand> = BTreeMap::new();
        for (&vertex, &(checkpoint, action)) in self.triggers.iter().filter(|(vertex, _)| self.runs(&self.id(**vertex)))
        {
            let empty = CheckpointCommand { action, checkpoint, attempts: Vec::new(), suspends: false };
            open.entry(checkpoint).or_insert(empty).attempts.push(self.id(vertex));
        }
        open.into_values()
    }

    /// Returns the acknowledgements to report to a new leader.
    pub(super) fn unconfirmed(&self) -> impl Iterator<Item = CheckpointReport> + '_ {
        self.acknowledged.iter().map(|(&(vertex, checkpoint), state)| CheckpointReport {
            attempt: self.id(vertex),
            checkpoint,
            outcome: CheckpointOutcome::Acknowledged(state.clone()),
        })
    }
}
