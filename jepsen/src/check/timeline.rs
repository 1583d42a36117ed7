//! The history of one job's checkpoints and attempts, in log order.

use std::collections::BTreeMap;

use tidemill_model::event::{Event, EventRecord, LoggedAttempt};
use tidemill_model::id::JobId;

/// Response of a command that was applied successfully.
const DONE: &str = "done";

#[derive(Debug, Default)]
pub struct Timeline<'a> {
    /// Completed checkpoints by log index.
    pub completed: BTreeMap<u64, CheckpointCompletion<'a>>,
    /// Attempt numbers, by the log index at which they were scheduled.
    pub scheduled: BTreeMap<u64, u32>,
    /// The checkpoint of each hand-over, by log index; `None`: not logged.
    pub hand_overs: BTreeMap<u64, Option<u64>>,
    /// Time of the first deployment, by attempt number.
    pub deployed: BTreeMap<u32, u64>,
    /// Time and epoch of each trigger, by checkpoint id.
    pub triggered: BTreeMap<u64, Vec<(u64, u64)>>,
    /// Logged manifest hashes, by id of the completed checkpoint.
    pub manifests: BTreeMap<u64, Vec<&'a str>>,
    /// Acknowledgements: attempt, checkpoint id and state hash.
    pub acknowledged: Vec<(LoggedAttempt, u64, &'a str)>,
    pub restored: Vec<RestoredAttempt<'a>>,
    pub started: Vec<LoggedAttempt>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckpointCompletion<'a> {
    pub id: u64,
    /// Earliest time at which a replica applied the completion.
    pub at: u64,
    /// Manifest hash; `None`: not logged.
    pub sha: Option<&'a str>,
}

#[derive(Debug, Clone, Copy)]
pub struct RestoredAttempt<'a> {
    pub attempt: LoggedAttempt,
    pub checkpoint: u64,
    /// Hash of the restored state; `None`: not logged.
    pub sha: Option<&'a str>,
    pub at: u64,
}

impl<'a> Timeline<'a> {
    pub fn of(events: &'a [EventRecord], job: JobId) -> Self {
        let mut timeline = Self::default();
        for record in events {
            timeline.see(record, job);
        }
        timeline
    }

    fn see(&mut self, record: &'a EventRecord, of: JobId) {
        let at = record.mono_ns;
        match &record.event {
            Event::ProposalApplied { index, kind, job: Some(job), decided, response, effective: true, .. }
                if *job == of && response == DONE =>
            {
                if let (Some(id), "CompleteCheckpoint" | "StartCommitting") = (decided.ckpt, kind.as_str()) {
                    let sha = decided.manifest_sha.as_deref();
                    let completion = self.completed.entry(*index).or_insert(CheckpointCompletion { id, at, sha });
                    completion.at = completion.at.min(at);
                    self.manifests.entry(id).or_default().extend(sha);
                }
                if kind == "HandOver" {
                    self.hand_overs.insert(*index, decided.ckpt);
                }
                if let Some(attempt) = decided.attempt {
                    self.scheduled.insert(*index, attempt.0);
                }
            }
            Event::RpcAccept { call } if call.job == Some(of) && call.kind == "deploy" => {
                if let Some(attempt) = call.attempt {
                    let first = self.deployed.entry(attempt.0).or_insert(at);
                    *first = (*first).min(at);
                }
            }
            Event::CkptTrigger { job, id, term } if *job == of => {
                self.triggered.entry(*id).or_default().push((at, term.0));
            }
            Event::CkptComplete { job, id, manifest_sha: Some(sha), .. } if *job == of => {
                self.manifests.entry(*id).or_default().push(sha);
            }
            Event::CkptAck { attempt, id, state_sha: Some(sha) } if attempt.job == of => {
                self.acknowledged.push((*attempt, *id, sha));
            }
            Event::Restore { attempt, ckpt, state_sha } if attempt.job == of => {
                let attempt = *attempt;
                let sha = state_sha.as_deref();
                self.restored.push(RestoredAttempt { attempt, checkpoint: *ckpt, sha, at });
            }
            Event::TaskStart { attempt, .. } if attempt.job == of => self.started.push(*attempt),
            Event::ProposalApplied { .. }
            | Event::RpcAccept { .. }
            | Event::CkptTrigger { .. }
            | Event::CkptComplete { .. }
            | Event::CkptAck { .. }
            | Event::Restore { .. }
            | Event::TaskStart { .. }
            | Event::TaskStop { .. }
            | Event::TmRegister { .. }
            | Event::RpcReject { .. }
            | Event::ProcessStart { .. }
            | Event::EventsLost { .. }
            | Event::LeaderStart { .. }
            | Event::LeaderStop { .. }
            | Event::CkptAbort { .. }
            | Event::SinkCommit { .. }
            | Event::GcDelete { .. } => {}
        }
    }

    /// Returns the newest checkpoint completed before an attempt number was scheduled. `Some(None)`: no checkpoint
    /// existed. `None`: the scheduling was not logged.
    pub fn base(&self, attempt: u32) -> Option<Option<CheckpointCompletion<'a>>> {
        // A repeated proposal schedules nothing new, so the first entry counts.
        let (index, _) = self.scheduled.iter().find(|(_, number)| **number == attempt)?;
        Some(self.completed.range(..*index).next_back().map(|(_, completion)| *completion))
    }

    /// Returns the highest attempt number deployed by the time `at`.
    pub fn attempt_at(&self, at: u64) -> Option<u32> {
        self.deployed.iter().filter(|(_, deployed)| **deployed <= at).map(|(number, _)| *number).max()
    }

    /// Counts the attempt numbers that restored a checkpoint.
    pub fn restores(&self) -> usize {
        let mut numbers: Vec<u32> = self.restored.iter().map(|restored| restored.attempt.attempt.0).collect();
        numbers.sort_unstable();
        numbers.dedup();
        numbers.len()
    }
}
