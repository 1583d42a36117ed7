//! What a running sub-task knows of itself, how it learns that it must stop, and how it says why it did.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvError, RecvTimeoutError, TryRecvError};
use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::id::{AttemptNumber, ExecutionAttemptId, SubtaskIndex};
use tidemill_model::job::RuntimeMode;
use tidemill_model::job_graph::{JobEdge, JobVertex};
use tidemill_model::key_group::KeyGroupRange;

use crate::id::OperatorIndex;
use crate::plan::Plan;
use crate::push::Stopped;
use crate::record::Timestamp;
use crate::runtime::async_pool::AsyncPool;
use crate::runtime::checkpoint::{Notices, TaskCheckpoints};
use crate::runtime::clock::ProcessingClock;
use crate::runtime::event::CollectedRecords;
use crate::runtime::mailbox::{Mail, TaskWaker};
use crate::runtime::network::{ChannelId, ConnectionLost};
use crate::runtime::progress::ProgressCounters;
use crate::runtime::watermark_group::AlignedSubtask;
use crate::state::StateBackend;

mod checkpoints;

pub(crate) use checkpoints::OperatorUid;
pub(super) use checkpoints::{COUNTERS, IN_FLIGHT};

/// Why a task stopped before the end of its input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StopReason {
    Canceled,
    Failed(Failure),
}

/// What a sub-task needs from the outside; shared with every thread that it may start.
pub(crate) struct TaskEnvironment {
    pub(crate) attempt: ExecutionAttemptId,
    pub(crate) plan: Arc<Plan>,
    pub(crate) mailbox: Receiver<Mail>,
    pub(crate) progress: Arc<ProgressCounters>,
    pub(crate) clock: ProcessingClock,
    pub(crate) waker: TaskWaker,
    pub(crate) async_pool: Arc<AsyncPool>,
    /// The group that its source is in, in streaming mode.
    pub(crate) aligned: Option<AlignedSubtask>,
    /// The key groups whose keys it has.
    pub(crate) key_groups: KeyGroupRange,
    /// What it is told of checkpoints, and of its end.
    pub(crate) notices: Arc<Notices>,
    /// None: the job takes no checkpoints.
    pub(crate) checkpoints: Option<TaskCheckpoints>,
}

/// A sub-task's view of its job; a handle, cheap to clone, that stays on the sub-task's thread.
#[derive(Clone)]
pub struct TaskContext {
    inner: Rc<Inner>,
}

struct Inner {
    environment: TaskEnvironment,
    stop: RefCell<Option<StopReason>>,
    collected: RefCell<Vec<CollectedRecords>>,
    /// The earliest time by the clock at which an operator of the chain wants to be called.
    wake_at: Cell<Option<Timestamp>>,
    checkpoints: checkpoints::Progress,
    /// Unset until the sub-task is set up.
    backend: OnceCell<StateBackend>,
}

impl TaskContext {
    pub(crate) fn new(environment: TaskEnvironment) -> Self {
        let inner = Inner {
            environment,
            stop: RefCell::default(),
            collected: RefCell::default(),
            wake_at: Cell::new(None),
            checkpoints: checkpoints::Progress::default(),
            backend: OnceCell::new(),
        };
        Self { inner: Rc::new(inner) }
    }

    /// The attempt that runs here.
    #[must_use]
    pub fn attempt(&self) -> ExecutionAttemptId {
        self.inner.environment.attempt
    }

    pub(crate) fn attempt_number(&self) -> AttemptNumber {
        self.attempt().attempt
    }

    pub(crate) fn subtask(&self) -> SubtaskIndex {
        self.attempt().vertex.subtask
    }

    /// How many sub-tasks this one's vertex has.
    pub(crate) fn parallelism(&self) -> u32 {
        let vertex = self.plan().graph.vertex(self.attempt().vertex.vertex);
        vertex.map_or(1, |vertex| vertex.parallelism)
    }

    /// The key groups that this sub-task owns.
    pub(crate) fn key_groups(&self) -> KeyGroupRange {
        self.inner.environment.key_groups.clone()
    }

    /// Among how many key groups the keys of this vertex are distributed.
    pub(crate) fn max_parallelism(&self) -> u32 {
        self.plan().max_parallelism(self.attempt().vertex.vertex)
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.inner.environment.plan
    }

    pub(crate) fn mode(&self) -> RuntimeMode {
        self.plan().mode
    }

    pub(crate) fn operator_name(&self, operator: OperatorIndex) -> Rc<str> {
        self.plan().operator_name(operator).into()
    }

    pub(crate) fn mailbox(&self) -> &Receiver<Mail> {
        &self.inner.environment.mailbox
    }

    /// Looks into the mailbox.
    ///
    /// # Errors
    /// The task was told to stop.
    #[inline]
    pub fn poll(&self) -> Result<(), Stopped> {
        match self.mailbox().try_recv() {
            Ok(mail) => self.on_mail(Ok(mail)),
            Err(TryRecvError::Empty) => Ok(()),
            Err(TryRecvError::Disconnected) => self.on_mail(Err(RecvError)),
        }
    }

    /// Whether mail waits to be looked at.
    #[inline]
    pub(crate) fn has_mail(&self) -> bool {
        !self.mailbox().is_empty()
    }

    /// Waits for mail, at most this long.
    pub(crate) fn wait(&self, duration: Duration) -> Result<(), Stopped> {
        match self.mailbox().recv_timeout(duration) {
            Ok(mail) => self.on_mail(Ok(mail)),
            Err(RecvTimeoutError::Timeout) => Ok(()),
            Err(RecvTimeoutError::Disconnected) => self.on_mail(Err(RecvError)),
        }
    }

    /// Waits for mail.
    pub(crate) fn wait_for_mail(&self) -> Result<(), Stopped> {
        self.on_mail(self.mailbox().recv())
    }

    /// Wakes this task from another thread.
    pub(crate) fn waker(&self) -> TaskWaker {
        self.inner.environment.waker.clone()
    }

    /// The threads for asynchronous calls.
    pub(crate) fn async_pool(&self) -> &AsyncPool {
        &self.inner.environment.async_pool
    }

    /// The group that the watermarks of its source are kept close to.
    pub(crate) fn aligned(&self) -> Option<&AlignedSubtask> {
        self.inner.environment.aligned.as_ref()
    }

    /// Obeys mail; an executor that is gone has cancelled everything.
    #[cold]
    pub(crate) fn on_mail(&self, mail: Result<Mail, RecvError>) -> Result<(), Stopped> {
        match mail {
            Ok(Mail::Cancel) | Err(RecvError) => Err(self.stop(StopReason::Canceled)),
            Ok(Mail::Wake) => {
                self.inner.environment.waker.woken();
                self.inner.checkpoints.look();
                self.wake_at(Timestamp::MIN);
                Ok(())
            }
        }
    }

    /// A neighbour in this process ended without finishing its output: it reports the cause itself, so this
    /// task adds no failure of its own but waits for the cancellation that follows.
    #[cold]
    pub(crate) fn abandoned(&self) -> Stopped {
        loop {
            if let Err(stopped) = self.on_mail(self.mailbox().recv()) {
                return stopped;
            }
        }
    }

    /// Fails the task.
    #[cold]
    pub(crate) fn fail(&self, failure: Failure) -> Stopped {
        self.stop(StopReason::Failed(failure))
    }

    /// The failure of an operator of this sub-task.
    #[cold]
    pub(crate) fn failure(&self, kind: FailureKind, operator: Option<&str>, message: String) -> Failure {
        Failure { kind, vertex: Some(self.attempt().vertex), operator: operator.map(str::to_owned), message }
    }

    /// A channel for people: its edge by the vertices' names, and both sub-tasks.
    #[cold]
    pub(crate) fn describe(&self, channel: ChannelId) -> String {
        let name = |vertex| self.plan().graph.vertex(vertex).map(JobVertex::name).unwrap_or_default();
        let JobEdge { source, target, .. } = self.plan().edge(channel.edge);
        format!("{channel}, from {:?} #{} to {:?} #{}", name(source), channel.from, name(target), channel.to)
    }

    /// The failure of a data connection.
    #[cold]
    pub(crate) fn connection_failure(&self, lost: &ConnectionLost) -> Failure {
        self.failure(FailureKind::ConnectionLost, None, lost.to_string())
    }

    /// The first reason stays.
    fn stop(&self, reason: StopReason) -> Stopped {
        self.inner.stop.borrow_mut().get_or_insert(reason);
        Stopped
    }

    pub(crate) fn take_stop_reason(&self) -> Option<StopReason> {
        self.inner.stop.borrow_mut().take()
    }

    /// A source of this task emitted so many more records.
    #[inline]
    pub(crate) fn count_in(&self, records: u64) {
        self.inner.environment.progress.count_in(records);
    }

    /// A sink of this task took so many more records.
    #[inline]
    pub(crate) fn count_out(&self, records: u64) {
        self.inner.environment.progress.count_out(records);
    }

    pub(crate) fn hand_out(&self, collected: CollectedRecords) {
        self.inner.collected.borrow_mut().push(collected);
    }

    pub(crate) fn take_collected(&self) -> Vec<CollectedRecords> {
        std::mem::take(&mut self.inner.collected.borrow_mut())
    }

    /// The time by the clock that this task goes by.
    pub(crate) fn processing_time(&self) -> Timestamp {
        self.inner.environment.clock.now()
    }

    /// The clock that this task goes by.
    pub(crate) fn clock(&self) -> ProcessingClock {
        self.inner.environment.clock.clone()
    }

    /// Has [`Control::ProcessingTime`](crate::record::Control::ProcessingTime) sent through the chain at `time` or
    /// soon after; an operator asks again whenever it is called too early.
    pub(crate) fn wake_at(&self, time: Timestamp) {
        let earliest = self.inner.wake_at.get().map_or(time, |other| other.min(time));
        self.inner.wake_at.set(Some(earliest));
    }

    /// The time by the clock, when it is late enough for an operator that asked to be called.
    #[inline]
    pub(crate) fn take_due(&self) -> Option<Timestamp> {
        let wake_at = self.inner.wake_at.get()?;
        let now = self.processing_time();
        if now < wake_at {
            return None;
        }
        self.inner.wake_at.set(None);
        Some(now)
    }

    /// How long the task may sleep; none: until there is input.
    pub(crate) fn until_due(&self) -> Option<Duration> {
        self.inner.environment.clock.until(self.inner.wake_at.get()?)
    }
}
