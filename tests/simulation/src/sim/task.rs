//! Simulated tasks: sources emit sequence numbers, and sinks count and write them.
//!
//! A sink's state is its record count per split and key, which it writes with each record. The output therefore reveals
//! lost records, duplicates and wrongly restored state, and does not depend on the parallelism.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidemill_model::checkpoint::StateHandle;
use tidemill_model::execution::{ExecutionState, Failure, FailureKind, JobDeployment, TerminalState};
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, ExecutionVertexId, SubtaskIndex};
use tidemill_model::job::JobSpec;
use tidemill_model::job_graph::{JobGraph, Partitioning};
use tidemill_taskmanager::engine::ExecutorId;

use super::clock::Time;
use super::fact::ObservedEvent;
use super::plan::{Job, SINKS, SOURCES};
use super::program::{Flaw, Version};
use super::storage::{Transaction, WrittenRecord};
use super::world::World;

/// Capacity of a channel, in records.
const CHANNEL: usize = 32;

const RECORDS_PER_STEP: u64 = 12;
/// Keys per split, if records are repartitioned.
const KEYS: u64 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Element {
    Record(WrittenRecord),
    Barrier(CheckpointId),
    End,
}

/// All channels between attempts.
#[derive(Debug, Default)]
pub(crate) struct DataPlane {
    channels: BTreeMap<(ExecutionAttemptId, ExecutionAttemptId), VecDeque<Element>>,
    /// Attempts that failed or lost their executor. Their peers eventually notice.
    lost: BTreeSet<ExecutionAttemptId>,
}

impl DataPlane {
    /// Marks attempts as lost and discards their channels.
    pub(crate) fn lose(&mut self, attempts: &BTreeSet<ExecutionAttemptId>) {
        self.channels.retain(|(producer, consumer), _| !attempts.contains(producer) && !attempts.contains(consumer));
        self.lost.extend(attempts);
    }

    fn channel(&mut self, producer: ExecutionAttemptId, consumer: ExecutionAttemptId) -> &mut VecDeque<Element> {
        self.channels.entry((producer, consumer)).or_default()
    }
}

#[derive(Debug, Default)]
pub(super) struct SinkState {
    pub(super) counts: BTreeMap<(u32, u32), u64>,
    pub(super) ended: BTreeSet<ExecutionAttemptId>,
    /// Number of the transaction being written.
    pub(super) current: u64,
    /// Transactions that wait for their checkpoint.
    pub(super) open: Vec<(Transaction, CheckpointId)>,
    /// The checkpoint being aligned, if any, and the channels blocked after its barrier.
    pub(super) aligning: Option<(CheckpointId, BTreeSet<ExecutionAttemptId>)>,
    /// Barriers up to this id are ignored.
    pub(super) aborted: CheckpointId,
}

#[derive(Debug)]
pub(super) enum SourceOrSinkState {
    Source { next: BTreeMap<u32, u64>, partitioning: Partitioning, records: Option<u64>, poison: Option<u64> },
    Sink(SinkState),
}

#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) attempt: ExecutionAttemptId,
    /// A source's consumers, or a sink's producers.
    pub(super) peers: Vec<ExecutionAttemptId>,
    pub(crate) running: bool,
    pub(crate) ended: bool,
    /// Base files for incremental snapshots, from the newest notified checkpoint.
    pub(super) base: Vec<StateHandle>,
    /// Snapshots that may become the base.
    pub(super) written: Vec<(CheckpointId, StateHandle)>,
    pub(super) work: SourceOrSinkState,
    pub(super) version: Version,
    /// Whether the task has restored a checkpoint.
    pub(super) is_restored: bool,
    /// Whether the task has seen a checkpoint complete.
    pub(super) is_notified: bool,
    pub(super) hold: HoldState,
}

#[derive(Debug, Default)]
pub(super) struct HoldState {
    /// The checkpoint behind whose barrier the task waits, if any.
    pub(super) at: Option<CheckpointId>,
    /// The last hold, until the task reads past it or its task manager has long been without a leader.
    pub(super) unpassed: Option<CheckpointId>,
    /// Time since which no hand-over can follow the hold; `None` while one can.
    pub(super) vain_since: Option<Time>,
}

impl Task {
    pub(crate) fn new(attempt: ExecutionAttemptId, job: &Job, spec: &JobSpec, deployment: &JobDeployment) -> Self {
        let subtask = attempt.vertex.subtask;
        let (sources, sinks, partitioning) = shape(&spec.graph);
        let is_source = attempt.vertex.vertex == SOURCES;
        let (vertex, peers) = match is_source {
            true => (SINKS, partitioning.consumers(subtask, sources, sinks)),
            false => (SOURCES, partitioning.producers(subtask, sources, sinks)),
        };
        let peer = |index| {
            let vertex = ExecutionVertexId { vertex, subtask: SubtaskIndex(index) };
            let attempt_number = deployment.schedule.attempts[&vertex].attempt;
            ExecutionAttemptId { job: attempt.job, vertex, attempt: attempt_number }
        };
        let poison = job.poison.filter(|_| subtask.0 == 0);
        let next = splits(job).filter(|split| split % sources == subtask.0).map(|split| (split, 0)).collect();
        let work = match is_source {
            true => SourceOrSinkState::Source { next, partitioning, records: job.records, poison },
            false => SourceOrSinkState::Sink(SinkState::default()),
        };
        let peers = peers.map(peer).collect();
        Self {
            attempt,
            peers,
            running: false,
            ended: false,
            base: Vec::new(),
            written: Vec::new(),
            work,
            version: Version::of(spec),
            is_restored: false,
            is_notified: false,
            hold: HoldState::default(),
        }
    }

    pub(super) fn is_held(&self) -> bool {
        self.hold.at.is_some_and(|checkpoint| match &self.work {
            SourceOrSinkState::Source { .. } => true,
            SourceOrSinkState::Sink(sink) => sink.aborted >= checkpoint,
        })
    }

    /// Returns the failure that the program's flaw causes now, if any.
    fn own_failure(&self, has_faults: bool) -> Option<FailureKind> {
        match self.version.flaw {
            Flaw::PanicsAtStart => Some(FailureKind::Panic),
            Flaw::PanicsAfterCheckpoint => self.is_notified.then_some(FailureKind::Panic),
            Flaw::RestartsInLoop => (has_faults && (self.is_restored || self.is_notified)).then_some(FailureKind::Io),
            Flaw::None | Flaw::RefusesToPlan | Flaw::HangsInPlanning | Flaw::ExitsAtStart => None,
        }
    }
}

/// Returns the source parallelism, sink parallelism and partitioning.
fn shape(graph: &JobGraph) -> (u32, u32, Partitioning) {
    let parallelism = |id| graph.vertex(id).map_or(0, |vertex| vertex.parallelism);
    (parallelism(SOURCES), parallelism(SINKS), graph.edges[0].partitioning)
}

/// Returns the input's splits, one for each source of the submitted job.
fn splits(job: &Job) -> std::ops::Range<u32> {
    0..shape(&job.spec.graph).0
}

/// Returns a record with its correct count. Its key, modulo the parallelism, is its sink's index.
fn record(split: u32, offset: u64, partitioning: Partitioning) -> WrittenRecord {
    let keys = if partitioning == Partitioning::Forward { 1 } else { KEYS };
    let position = offset / keys + 1;
    WrittenRecord { split, key: split + u32::try_from(offset % keys).expect("small"), position, count: position }
}

/// Returns the output of a failure-free run.
pub(crate) fn expected_output(job: &Job) -> Vec<WrittenRecord> {
    let (_, _, partitioning) = shape(&job.spec.graph);
    let records = |split| (0..job.records.unwrap_or(0)).map(move |offset| record(split, offset, partitioning));
    let mut output: Vec<WrittenRecord> = splits(job).flat_map(records).collect();
    output.sort_unstable();
    output
}

pub(super) type TaskLocation = (usize, ExecutorId);

/// A task's state after a step; `None` if unchanged.
pub(super) type Change = Option<ExecutionState>;

impl World {
    pub(crate) fn step_task(&mut self, at: TaskLocation, task: &mut Task) -> Change {
        if let Some(kind) = task.own_failure(self.nemesis.active) {
            self.note(&ObservedEvent::WorkersDisturbed { job: Some(task.attempt.job) });
            return Some(failed(task.attempt, kind, "the program is flawed"));
        }
        if task.attempt.vertex.vertex == SINKS && self.operator_fails(at.0, task.attempt.job) {
            return Some(failed(task.attempt, FailureKind::Io, "the sink cannot write on this machine"));
        }
        if task.is_held() {
            self.check_hold(task);
            return None;
        }
        if !task.running {
            task.running = true;
            return Some(ExecutionState::Running);
        }
        let budget = 1 + self.random.below(RECORDS_PER_STEP);
        match &task.work {
            SourceOrSinkState::Source { .. } => self.step_source(at, task, budget),
            SourceOrSinkState::Sink(_) => self.step_sink(at, task, budget),
        }
    }

    fn step_source(&mut self, at: TaskLocation, task: &mut Task, budget: u64) -> Change {
        let attempt = task.attempt;
        if task.peers.iter().any(|peer| self.plane.lost.contains(peer)) && self.random.chance(300) {
            return Some(failed(attempt, FailureKind::ConnectionLost, "a consumer is gone"));
        }
        let SourceOrSinkState::Source { next, partitioning, records, poison } = &mut task.work else { return None };
        for _ in 0..budget {
            let lowest = next.iter().map(|(split, offset)| (*offset, *split)).min();
            if lowest.is_some_and(|(offset, _)| *poison == Some(offset)) {
                self.watch.observe(&ObservedEvent::WorkersDisturbed { job: Some(attempt.job) });
                return Some(failed(attempt, FailureKind::Panic, "poison"));
            }
            if records.is_some_and(|records| lowest.is_none_or(|(offset, _)| offset == records)) {
                for &peer in &task.peers {
                    self.plane.channel(attempt, peer).push_back(Element::End);
                }
                let accumulators =
                    [("emitted".to_owned(), i64::try_from(next.values().sum::<u64>()).unwrap_or(i64::MAX))].into();
                return Some(self.finish(at, task, accumulators));
            }
            let (offset, split) = lowest?;
            let record = record(split, offset, *partitioning);
            let peer = task.peers[record.key as usize % task.peers.len()];
            let channel = self.plane.channel(attempt, peer);
            if channel.len() >= CHANNEL {
                return None;
            }
            channel.push_back(Element::Record(record));
            next.insert(split, offset + 1);
            if let Some(checkpoint) = task.hold.unpassed.take() {
                self.note(&ObservedEvent::HoldPassed { attempt, checkpoint });
            }
        }
        None
    }

    fn step_sink(&mut self, at: TaskLocation, task: &mut Task, budget: u64) -> Change {
        let attempt = task.attempt;
        for peer in task.peers.clone() {
            let SourceOrSinkState::Sink(sink) = &task.work else { return None };
            if !sink.ended.contains(&peer) && self.plane.lost.contains(&peer) && self.random.chance(300) {
                return Some(failed(attempt, FailureKind::ConnectionLost, "a producer is gone"));
            }
            for _ in 0..budget {
                let SourceOrSinkState::Sink(sink) = &mut task.work else { return None };
                let held = sink.aligning.as_ref().is_some_and(|(_, arrived)| arrived.contains(&peer));
                if held || sink.ended.contains(&peer) {
                    break;
                }
                match self.plane.channel(peer, attempt).pop_front() {
                    None => break,
                    Some(Element::End) => {
                        sink.ended.insert(peer);
                    }
                    Some(Element::Barrier(checkpoint)) => sink.arrived(checkpoint, peer),
                    Some(Element::Record(record)) => {
                        let count = sink.counts.entry((record.split, record.key)).or_default();
                        *count += 1;
                        let written = WrittenRecord { count: *count, ..record };
                        self.storage.write(Transaction { sink: attempt, number: sink.current }, written);
                    }
                }
                self.snapshot_if_aligned(at, task);
            }
        }
        let SourceOrSinkState::Sink(sink) = &task.work else { return None };
        if sink.ended.len() < task.peers.len() {
            return None;
        }
        let total = sink.counts.values().sum::<u64>();
        let accumulators = [("written".to_owned(), i64::try_from(total).unwrap_or(i64::MAX))].into();
        Some(self.finish(at, task, accumulators))
    }

    fn finish(&mut self, at: TaskLocation, task: &mut Task, accumulators: BTreeMap<String, i64>) -> ExecutionState {
        match self.last_snapshot(at, task) {
            Ok(state) => {
                ExecutionState::Terminal(TerminalState::Finished { accumulators, collected: Vec::new(), state })
            }
            Err(reason) => failed(task.attempt, FailureKind::Io, &reason),
        }
    }

    /// Appends a barrier to all of a source's channels, even full ones.
    pub(super) fn inject(&mut self, task: &Task, checkpoint: CheckpointId) {
        for &peer in &task.peers {
            self.plane.channel(task.attempt, peer).push_back(Element::Barrier(checkpoint));
        }
    }
}

impl SinkState {
    /// Handles a barrier. A newer checkpoint's barrier replaces the current alignment.
    fn arrived(&mut self, checkpoint: CheckpointId, peer: ExecutionAttemptId) {
        if checkpoint <= self.aborted {
            return;
        }
        match &mut self.aligning {
            Some((aligned, arrived)) if *aligned == checkpoint => {
                arrived.insert(peer);
            }
            Some((aligned, _)) if *aligned > checkpoint => {}
            Some(_) | None => self.aligning = Some((checkpoint, BTreeSet::from([peer]))),
        }
    }

    /// Returns the checkpoint whose barrier has arrived on every open channel, if any.
    pub(super) fn aligned(&self, peers: &[ExecutionAttemptId]) -> Option<CheckpointId> {
        let (checkpoint, arrived) = self.aligning.as_ref()?;
        peers.iter().all(|peer| arrived.contains(peer) || self.ended.contains(peer)).then_some(*checkpoint)
    }
}

fn failed(attempt: ExecutionAttemptId, kind: FailureKind, message: &str) -> ExecutionState {
    let vertex = Some(attempt.vertex);
    let message = message.to_owned();
    ExecutionState::Terminal(TerminalState::Failed(Failure { vertex, ..Failure::new(kind, message) }))
}
