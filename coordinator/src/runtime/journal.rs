//! Each job's recent checkpoints and takeovers, which the replicated state does not retain.
//!
//! Every replica notes them as it applies the log, so they survive a change of leader. A restarted replica knows only
//! those since its last snapshot, and only the leader that saw a checkpoint fail knows of that.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidemill_model::checkpoint::{CheckpointKind, CompletedCheckpoint, SubtaskState};
use tidemill_model::id::{CheckpointId, JobId, LeaderEpoch, NodeId};
use tidemill_model::job::{HistoryEntry, JobStatus};
use tidemill_model::job_graph::JobGraph;
use tidemill_model::time::Timestamp;
use tokio::sync::mpsc;

use crate::engine::replicated::{ClusterState, CommandBody, JobState, Response};

/// Number of entries of each kind that a job retains.
const ENTRIES_KEPT: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointEntry {
    pub id: CheckpointId,
    pub kind: CheckpointKind,
    pub triggered: Timestamp,
    pub completed: Timestamp,
    /// The graph that wrote the checkpoint. A reshape may have replaced it since.
    pub graph: Arc<JobGraph>,
    /// The state's size for each subtask, in the graph's order.
    pub sizes: Arc<[u64]>,
}

impl CheckpointEntry {
    /// Shares the graph with an entry of `journal`, if possible.
    fn new(checkpoint: &CompletedCheckpoint, job: &JobState, journal: &JobJournal) -> Self {
        let CompletedCheckpoint { id, kind, triggered, completed, ref states } = *checkpoint;
        let writer = &job.writer_of(id).graph;
        let known = journal.checkpoints.iter().rfind(|entry| *entry.graph == *writer);
        let graph = known.map_or_else(|| Arc::new(writer.clone()), |entry| Arc::clone(&entry.graph));
        Self { id, kind, triggered, completed, graph, sizes: states.values().map(SubtaskState::size_bytes).collect() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailureEntry {
    pub id: CheckpointId,
    pub at: Timestamp,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TakeoverEntry {
    pub at: Timestamp,
    pub leader: Option<NodeId>,
    pub adopted: u32,
    pub restarted: u32,
}

/// One job's entries, oldest first.
#[derive(Debug, Clone, Default)]
pub struct JobJournal {
    pub checkpoints: VecDeque<CheckpointEntry>,
    pub failures: VecDeque<FailureEntry>,
    pub takeovers: VecDeque<TakeoverEntry>,
}

/// A completed step in a job's life, for traces.
#[derive(Debug, Clone)]
pub struct JobTraceSpan {
    pub job: JobId,
    pub job_name: String,
    /// The leadership that has decided the step.
    pub epoch: LeaderEpoch,
    pub name: &'static str,
    pub times: (Timestamp, Timestamp),
    pub attributes: Vec<(&'static str, String)>,
    /// The cause, if the step has ended the job as failed.
    pub failure: Option<String>,
}

#[derive(Debug, Default)]
struct JournalState {
    jobs: BTreeMap<JobId, JobJournal>,
    leader_started: Option<Timestamp>,
    /// `None` unless traces are exported.
    steps: Option<mpsc::Sender<JobTraceSpan>>,
}

#[derive(Debug, Clone, Default)]
pub struct Journal(Arc<Mutex<JournalState>>);

fn keep<T>(entries: &mut VecDeque<T>, entry: T) {
    if entries.len() == ENTRIES_KEPT {
        entries.pop_front();
    }
    entries.push_back(entry);
}

impl Journal {
    fn entries(&self) -> MutexGuard<'_, JournalState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a job's entries, with all checkpoints that it retains.
    pub fn of(&self, job: &JobState) -> JobJournal {
        let mut journal = self.entries().jobs.get(&job.spec.id).cloned().unwrap_or_default();
        for retained in job.checkpoints.completed.values() {
            if let Err(place) = journal.checkpoints.binary_search_by_key(&retained.id, |entry| entry.id) {
                journal.checkpoints.insert(place, CheckpointEntry::new(retained, job, &journal));
            }
        }
        journal
    }

    /// Subscribes to later steps. Steps beyond `capacity` are dropped.
    pub fn steps(&self, capacity: usize) -> mpsc::Receiver<JobTraceSpan> {
        let (sender, receiver) = mpsc::channel(capacity);
        self.entries().steps = Some(sender);
        receiver
    }

    pub fn checkpoint_failed(&self, job: JobId, id: CheckpointId, at: Timestamp, reason: String) {
        keep(&mut self.entries().jobs.entry(job).or_default().failures, FailureEntry { id, at, reason });
    }

    /// Notes a command that has resulted in `state`.
    pub(super) fn applied(&self, body: &CommandBody, response: &Response, state: &ClusterState) {
        let mut entries = self.entries();
        if let Response::Started(_) = response {
            entries.leader_started = Some(state.now);
        }
        let took_effect = matches!(response, Response::Done | Response::Submitted { created: true });
        let Some(job) = body.job().filter(|_| took_effect).and_then(|job| state.jobs.get(&job)) else { return };
        if let CommandBody::CompleteCheckpoint { id, .. } = body
            && let Some(completed) = job.checkpoints.completed.get(id)
        {
            let journal = entries.jobs.entry(job.spec.id).or_default();
            let entry = CheckpointEntry::new(completed, job, journal);
            keep(&mut journal.checkpoints, entry);
        } else if let CommandBody::RecordTakeover { adopted, restarted, .. } = *body {
            let takeover = TakeoverEntry { at: state.now, leader: state.leader, adopted, restarted };
            keep(&mut entries.jobs.entry(job.spec.id).or_default().takeovers, takeover);
        } else if job.status.is_terminal() && entries.jobs.len() > state.jobs.len() {
            entries.jobs.retain(|job, _| state.jobs.contains_key(job));
        }
        if let Some(steps) = &entries.steps
            && let Some((name, began, attributes)) = step(body, job, entries.leader_started, state.now)
        {
            let failure = if let JobStatus::Failed(cause) = &job.status { Some(cause.to_string()) } else { None };
            let (job, job_name) = (job.spec.id, job.spec.name.clone());
            drop(steps.try_send(JobTraceSpan {
                job,
                job_name,
                epoch: state.epoch,
                name,
                times: (began, state.now),
                attributes,
                failure,
            }));
        }
    }
}

type Attributes = Vec<(&'static str, String)>;

#[expect(clippy::wildcard_enum_match_arm, reason = "few commands complete a step")]
fn step(
    body: &CommandBody,
    job: &JobState,
    leader_started: Option<Timestamp>,
    now: Timestamp,
) -> Option<(&'static str, Timestamp, Attributes)> {
    let before: Option<&HistoryEntry> = job.history.iter().rev().nth(1);
    Some(match body {
        CommandBody::SubmitJob { .. } | CommandBody::SubmitKeyedJob { .. } => ("submission", now, Vec::new()),
        CommandBody::RecordSchedule { schedule, .. } => {
            let mut attributes = vec![("subtasks", schedule.attempts.len().to_string())];
            attributes.extend(before?.cause.as_ref().map(|cause| ("cause", cause.to_string())));
            (
                if before?.status == JobStatus::Created.name() { "deployment" } else { "failover" },
                before?.at,
                attributes,
            )
        }
        CommandBody::CompleteCheckpoint { id, .. } => {
            let completed = job.checkpoints.completed.get(id)?;
            (
                "checkpoint",
                completed.triggered,
                vec![("checkpoint", id.to_string()), ("size_bytes", completed.size_bytes().to_string())],
            )
        }
        CommandBody::RecordTakeover { adopted, restarted, .. } => {
            let attributes = vec![("tasks_adopted", adopted.to_string()), ("tasks_restarted", restarted.to_string())];
            ("takeover", leader_started.unwrap_or(now), attributes)
        }
        CommandBody::EndJob { .. } | CommandBody::EndUnpublished { .. } => {
            ("end", before?.at, vec![("status", job.status.to_string())])
        }
        _ => return None,
    })
}
