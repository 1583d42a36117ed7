//! What a sub-task keeps in checkpoints and starts from, and what it is told of them.

use std::cell::{Cell, RefCell};

use tidemill_model::checkpoint::{CheckpointOutcome, CheckpointReport, CheckpointingMode, SubtaskState};
use tidemill_model::execution::Failure;
use tidemill_model::id::CheckpointId;

use super::TaskContext;
use crate::engine::snapshot::{StateId, StateType};
use crate::id::OperatorIndex;
use crate::push::Stopped;
use crate::record::{Data, Timestamp};
use crate::runtime::checkpoint::{Content, Error, FileText, Message, Notices, StatePart, TaskCheckpoints};
use crate::state::{Frozen, FrozenState, StateBackend};

/// The name of the state that says what a sub-task has counted, in the operator that begins its chain. Another job counts
/// anew.
pub(in crate::runtime::task) const COUNTERS: &str = "$counters";

/// How the names of states begin that are what was in flight on an edge.
pub(in crate::runtime::task) const IN_FLIGHT: &str = "in flight from ";

/// By what an operator's state is found again: its uid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OperatorUid(String);

impl OperatorUid {
    pub(crate) fn state(&self, name: &str) -> StateId {
        StateId { operator: self.0.clone(), name: name.to_owned() }
    }
}

/// How far a sub-task is with the checkpoints that it has been told of.
#[derive(Default)]
pub(super) struct Progress {
    /// Whether there may be something new.
    looked_for: Cell<bool>,
    /// The newest whose barrier went through the chain.
    passed: Cell<u64>,
    /// The newest whose completion was acted upon.
    confirmed: Cell<u64>,
    /// Whether the sub-task had finished before the checkpoint that it starts from.
    had_finished: Cell<bool>,
    /// What operators have left since the last barrier.
    parts: RefCell<Vec<StatePart>>,
}

impl Progress {
    /// There may be something new.
    pub(super) fn look(&self) {
        self.looked_for.set(true);
    }
}

impl TaskContext {
    fn checkpoints(&self) -> Option<&TaskCheckpoints> {
        self.inner.environment.checkpoints.as_ref()
    }

    fn notices(&self) -> &Notices {
        &self.inner.environment.notices
    }

    /// Whether sources are to end as if they had no more input.
    pub(crate) fn is_draining(&self) -> bool {
        self.notices().draining()
    }

    /// Whether operators are to leave their state at barriers.
    pub(crate) fn takes_checkpoints(&self) -> bool {
        self.checkpoints().is_some()
    }

    /// How often records are reflected in state; marks of tests are aligned, too.
    pub(crate) fn checkpointing_mode(&self) -> CheckpointingMode {
        self.checkpoints().map_or(CheckpointingMode::ExactlyOnce, |checkpoints| checkpoints.checkpointing.settings.mode)
    }

    /// The uid of an operator.
    pub(crate) fn operator_uid(&self, operator: OperatorIndex) -> OperatorUid {
        OperatorUid(self.plan().operator_uid(operator).to_owned())
    }

    /// The uid of the operator that begins this sub-task's chain.
    pub(crate) fn first_uid(&self) -> OperatorUid {
        let vertex = self.plan().graph.vertex(self.attempt().vertex.vertex);
        let first = vertex.and_then(|vertex| vertex.operators.first());
        OperatorUid(first.map(|operator| operator.uid.clone()).unwrap_or_default())
    }

    /// Whether there may be news of checkpoints; asks once.
    #[inline]
    pub(crate) fn has_checkpoint_news(&self) -> bool {
        self.inner.checkpoints.looked_for.replace(false)
    }

    /// A checkpoint whose barrier this task, which begins the flow, is to send now.
    pub(crate) fn wanted_trigger(&self) -> Option<u64> {
        let wanted = self.notices().wanted();
        (wanted > self.inner.checkpoints.passed.get()).then_some(wanted)
    }

    /// Whether snapshots may overtake barriers.
    pub(crate) fn takes_unaligned_checkpoints(&self) -> bool {
        self.checkpoints().is_some_and(|checkpoints| checkpoints.checkpointing.settings.unaligned_after.is_some())
    }

    /// Returns when the snapshot of a checkpoint triggered now overtakes missing barriers; `None`: never.
    pub(crate) fn overtaking_time(&self, checkpoint: u64) -> Option<Timestamp> {
        let after = self.checkpoints()?.checkpointing.settings.unaligned_after?;
        let after = Timestamp::try_from(after.as_millis()).unwrap_or(Timestamp::MAX);
        // What is in flight belongs to channels, and another job may have others: savepoints have none.
        (!self.notices().is_savepoint(checkpoint)).then(|| self.processing_time().saturating_add(after))
    }

    /// The newest checkpoint that was completed since this was last asked: sinks are to commit.
    pub(crate) fn take_completed(&self) -> Option<u64> {
        let completed = self.notices().completed();
        (completed > self.inner.checkpoints.confirmed.replace(completed)).then_some(completed)
    }

    /// The newest checkpoint that came to nothing; 0: none.
    pub(crate) fn aborted(&self) -> u64 {
        self.notices().aborted()
    }

    /// Every operator of the chain has acted upon the completion.
    pub(crate) fn confirm(&self, checkpoint: u64) {
        if let Some(checkpoints) = self.checkpoints() {
            checkpoints.report(CheckpointReport {
                attempt: self.attempt(),
                checkpoint: CheckpointId(checkpoint),
                outcome: CheckpointOutcome::Notified,
            });
        }
    }

    /// Leaves a state by key for the snapshot of the barrier that is passing.
    pub(crate) fn keep_keyed(
        &self,
        id: StateId,
        StateType { types, shape }: StateType<'_>,
        frozen: Box<dyn FrozenState>,
    ) {
        self.keep(StatePart { id, types: owned(types), shape: shape.cloned(), content: Content::Keyed(frozen) });
    }

    /// Leaves a value of the whole sub-task for the snapshot of the barrier that is passing, or for its last one.
    pub(crate) fn keep_value<T: Data>(&self, id: StateId, value: T) {
        let content = Content::Value(Box::new(Frozen(value)));
        self.keep(StatePart { id, types: owned(&[std::any::type_name::<T>()]), shape: None, content });
    }

    /// Leaves a value that names a file of the job, and what the file begins with, for the same.
    pub(crate) fn keep_file<T: Data>(&self, id: StateId, value: T, text: FileText) {
        let content = Content::File(Box::new(Frozen(value)), text, None);
        self.keep(StatePart { id, types: owned(&[std::any::type_name::<T>()]), shape: None, content });
    }

    fn keep(&self, part: StatePart) {
        if self.takes_checkpoints() {
            self.inner.checkpoints.parts.borrow_mut().push(part);
        }
    }

    /// The barrier went through the whole chain: what the operators left is written beside the task.
    pub(crate) fn barrier_passed(&self, checkpoint: u64) {
        let parts = self.begin_snapshot(checkpoint);
        self.leave_snapshot(checkpoint, parts);
    }

    /// Leaves what the sub-task has counted, behind what its operators have left.
    fn keep_counters(&self) {
        if self.takes_checkpoints() {
            let counted = self.plan().counters.so_far(self.attempt());
            if !counted.is_empty() {
                self.keep_value(self.first_uid().state(COUNTERS), counted);
            }
        }
    }

    /// The barrier went through the whole chain: what the operators left, for [`leave_snapshot`](Self::leave_snapshot).
    pub(crate) fn begin_snapshot(&self, checkpoint: u64) -> Vec<StatePart> {
        self.inner.checkpoints.passed.set(checkpoint);
        self.keep_counters();
        if let Some(backend) = self.inner.backend.get() {
            backend.set_aside();
        }
        self.inner.checkpoints.parts.take()
    }

    /// Has a snapshot written beside the task.
    pub(crate) fn leave_snapshot(&self, checkpoint: u64, parts: Vec<StatePart>) {
        let Some(checkpoints) = self.checkpoints() else { return };
        let message = Message::Snapshot { attempt: self.attempt(), checkpoint: CheckpointId(checkpoint), parts };
        if checkpoints.writer.tell(message).is_err() {
            self.decline(checkpoint, "the writer of snapshots is far behind; take checkpoints less often".to_owned());
        }
    }

    /// There is no snapshot for this checkpoint.
    pub(crate) fn decline(&self, checkpoint: u64, reason: String) {
        if let Some(checkpoints) = self.checkpoints() {
            checkpoints.report(CheckpointReport {
                attempt: self.attempt(),
                checkpoint: CheckpointId(checkpoint),
                outcome: CheckpointOutcome::Declined(reason),
            });
        }
    }

    /// What the operators left at the end of input, durable: it is the sub-task's part of every later checkpoint.
    pub(crate) fn last_snapshot(&self) -> Result<SubtaskState, Stopped> {
        let Some(checkpoints) = self.checkpoints() else { return Ok(SubtaskState::default()) };
        self.keep_counters();
        let parts = self.inner.checkpoints.parts.take();
        let state = checkpoints.writer.write_last(self.attempt(), parts, || self.poll().is_ok());
        state.map_err(|error| self.fail(self.failure(error.kind(), None, format!("leave the last snapshot: {error}"))))
    }

    /// The sub-task has ended otherwise than by finishing.
    pub(crate) fn leave_checkpoints(&self) {
        if let Some(checkpoints) = self.checkpoints() {
            checkpoints.writer.tell_waiting(Message::Ended(self.attempt()));
        }
    }

    /// The name of what is in flight on an edge to this sub-task: it says where the edge comes from, which outlives
    /// changes of the program elsewhere.
    pub(crate) fn in_flight_state(&self, edge: u32) -> StateId {
        let plan = self.plan();
        let origin = |index: u32| (plan.edge(index).source, plan.port(index));
        let before = plan.input_edges(self.attempt().vertex.vertex).take_while(|index| *index < edge);
        let number = before.filter(|index| origin(*index) == origin(edge)).count();
        let (source, port) = origin(edge);
        let last = plan.graph.vertex(source).and_then(|vertex| vertex.operators.last());
        let uid = last.map(|operator| operator.uid.as_str()).unwrap_or_default();
        self.first_uid().state(&format!("{IN_FLIGHT}{uid:?}, output {}, edge {number}", port.0))
    }

    /// Records what snapshots need to know of the setup.
    pub(in crate::runtime::task) fn start(&self, backend: &StateBackend, had_finished: bool) {
        self.inner.backend.get_or_init(|| backend.clone());
        self.inner.checkpoints.had_finished.set(had_finished);
    }

    /// Whether the sub-task had come to the end of its input in the checkpoint that it starts from.
    pub(crate) fn had_finished(&self) -> bool {
        self.inner.checkpoints.had_finished.get()
    }

    #[cold]
    pub(crate) fn restore_failure(&self, error: &Error) -> Failure {
        self.failure(error.kind(), None, format!("restore from checkpoint: {error}"))
    }
}

fn owned(types: &[&str]) -> Vec<String> {
    types.iter().map(|name| (*name).to_owned()).collect()
}
