//! Contexts that give functions access to the key, time, timers, state and side outputs.

use tidemill_model::execution::Failure;
use tidemill_model::key::{Key, KeyHash};

use super::{OperatorListStates, OutputTag, SideOutputs};
use crate::engine::output_watermark::OutputWatermark;
use crate::engine::snapshot::{ExpectedStateType, StateId};
use crate::engine::state_shape::{StateKind, StateShape};
use crate::engine::timers::{TimeDomain, TimerQueue};
use crate::function::StateStore;
use crate::id::{OperatorIndex, Subtask};
use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, Data, END_OF_TIME, NO_TIME, Timestamp};
use crate::state::{freeze_timers, restore_timers};
use crate::support::counter::Counter;
pub use crate::support::counter::LATE_RECORDS_DROPPED;
use crate::task::{OperatorUid, TaskContext, TaskSetup};

/// The context of an unkeyed function.
pub struct ProcessContext<'a> {
    pub(crate) time: Timestamp,
    pub(crate) watermark: Timestamp,
    pub(crate) sides: &'a mut SideOutputs,
    pub(crate) lists: &'a mut OperatorListStates,
    pub(crate) output: &'a mut OutputWatermark,
    pub(crate) task: &'a TaskContext,
}

impl ProcessContext<'_> {
    /// Returns the record's event time, or `None` if none was assigned.
    #[must_use]
    pub fn timestamp(&self) -> Option<Timestamp> {
        (self.time != NO_TIME).then_some(self.time)
    }

    /// Returns the current watermark, or `i64::MIN` before the first watermark.
    #[must_use]
    pub fn watermark(&self) -> Timestamp {
        self.watermark
    }

    /// Returns the processing time in milliseconds since the Unix epoch.
    #[must_use]
    pub fn processing_time(&self) -> Timestamp {
        self.task.processing_time()
    }

    /// Keeps the watermark behind the operator below `time`, so that a record of that time can still be emitted.
    /// The earliest time counts, until [`release_watermark`](Self::release_watermark) or the end of input.
    pub fn hold_watermark(&mut self, time: Timestamp) {
        self.output.hold = Some(self.output.hold.map_or(time, |held| held.min(time)));
    }

    /// Lets the watermark advance again, behind the records that this call of the function emits.
    pub fn release_watermark(&mut self) {
        self.output.hold = None;
    }

    /// Emits a record to a side output, with the current record's event time.
    pub fn output<S: Data>(&mut self, tag: &OutputTag<S>, record: S) {
        self.sides.emit(tag, record, self.time);
    }
}

/// A timer that is firing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timer {
    /// The scheduled time.
    pub time: Timestamp,
    /// Event time or processing time.
    pub domain: TimeDomain,
}

/// The context of a keyed function.
pub struct KeyedContext<'a, K> {
    pub(crate) hash: KeyHash,
    pub(crate) key: &'a K,
    pub(crate) time: Timestamp,
    pub(crate) runtime: &'a mut KeyedOperatorServices<K>,
}

impl<K: Key> KeyedContext<'_, K> {
    /// Returns the key of the current record or timer.
    #[must_use]
    pub fn key(&self) -> &K {
        self.key
    }

    /// Returns the time of the current record or event-time timer, or `None` if there is no event time.
    #[must_use]
    pub fn timestamp(&self) -> Option<Timestamp> {
        (self.time != NO_TIME).then_some(self.time)
    }

    /// Returns the current watermark, or `i64::MIN` before the first watermark.
    #[must_use]
    pub fn watermark(&self) -> Timestamp {
        self.runtime.watermark
    }

    /// Returns the processing time in milliseconds since the Unix epoch.
    #[must_use]
    pub fn processing_time(&self) -> Timestamp {
        self.runtime.task.processing_time()
    }

    /// Returns the subtask's index and its operator's parallelism.
    #[must_use]
    pub fn subtask(&self) -> Subtask {
        Subtask { index: self.runtime.task.subtask().0, parallelism: self.runtime.task.parallelism() }
    }

    /// Sets a timer that fires when the watermark reaches `time`. A timer in the past fires with the next watermark.
    /// Duplicate timers fire once. After the final watermark, new timers are ignored and counted in
    /// `timers-after-end-of-input`.
    pub fn set_event_timer(&mut self, time: Timestamp) {
        if self.runtime.watermark == END_OF_TIME {
            return self.runtime.ignore_timer();
        }
        self.runtime.event_timers.set(time, self.hash, self.key.clone());
    }

    /// Deletes a timer set by [`set_event_timer`](Self::set_event_timer).
    pub fn delete_event_timer(&mut self, time: Timestamp) {
        self.runtime.event_timers.delete(time, self.hash, self.key);
    }

    /// Sets a timer that fires when the clock reaches `time`, or at the end of input. Duplicate timers fire once. After
    /// the end of input, new timers are ignored and counted in `timers-after-end-of-input`.
    pub fn set_processing_timer(&mut self, time: Timestamp) {
        if self.runtime.ended {
            return self.runtime.ignore_timer();
        }
        self.runtime.processing_timers.set(time, self.hash, self.key.clone());
        self.runtime.task.wake_at(time);
    }

    /// Deletes a timer set by [`set_processing_timer`](Self::set_processing_timer).
    pub fn delete_processing_timer(&mut self, time: Timestamp) {
        self.runtime.processing_timers.delete(time, self.hash, self.key);
    }

    /// Emits a record to a side output, with the event time of the current record or timer.
    pub fn output<S: Data>(&mut self, tag: &OutputTag<S>, record: S) {
        self.runtime.sides.emit(tag, record, self.time);
    }
}

/// Name of the counter of timers that were set too late to fire.
pub const TIMERS_AFTER_END: &str = "timers-after-end-of-input";

/// State name of a function's watermark delay, in milliseconds.
const DELAY: &str = "$watermark-delay";

/// State name of the event-time timers.
pub const EVENT_TIMERS: &str = "$event-timers";
/// State name of the processing-time timers.
pub const PROCESSING_TIMERS: &str = "$processing-timers";
pub(crate) const WATERMARK: &str = "$watermark";

fn timer_types<K>() -> [&'static str; 1] {
    [std::any::type_name::<K>()]
}

/// The timers, state, side outputs and watermark that a keyed operator provides to its function.
pub(crate) struct KeyedOperatorServices<K> {
    pub(crate) event_timers: TimerQueue<K>,
    pub(crate) processing_timers: TimerQueue<K>,
    pub(crate) states: StateStore<K>,
    pub(crate) sides: SideOutputs,
    pub(crate) watermark: Timestamp,
    pub(crate) output: OutputWatermark,
    /// Whether the input has ended.
    ended: bool,
    uid: OperatorUid,
    /// Number of timer snapshots taken.
    timers_kept: u64,
    /// Counts timers that were set too late to fire.
    ignored: Option<Counter>,
    /// `None` until the first late record is dropped.
    dropped: Option<Counter>,
    pub(crate) task: TaskContext,
}

/// The timers and states that a standby has preloaded.
pub(crate) struct ParkedServices<K> {
    event_timers: TimerQueue<K>,
    processing_timers: TimerQueue<K>,
    states: StateStore<K>,
    watermark: Timestamp,
}

impl<K: Key> KeyedOperatorServices<K> {
    pub(crate) fn new(operator: OperatorIndex, setup: &TaskSetup) -> Result<Self, Failure> {
        let uid = setup.context().operator_uid(operator);
        Ok(Self {
            event_timers: TimerQueue::default(),
            processing_timers: TimerQueue::default(),
            states: StateStore::new(setup, &uid),
            sides: SideOutputs::open(operator, setup)?,
            watermark: setup.restored_watermark(&uid.state(WATERMARK))?,
            output: OutputWatermark::default(),
            ended: false,
            uid,
            timers_kept: 0,
            ignored: None,
            dropped: None,
            task: setup.context().clone(),
        })
    }

    /// Returns the timers to fire before `control` is forwarded.
    ///
    /// At the end of time or of input, only existing timers fire. Otherwise a function that always sets another timer
    /// would never finish.
    pub(crate) fn due(&mut self, control: ControlElement) -> DueTimerCursor<K> {
        let (domain, now) = match control {
            ControlElement::Watermark(time) => (TimeDomain::Event, self.advance(time)),
            ControlElement::ProcessingTime(time) => (TimeDomain::Processing, time),
            ControlElement::EndOfInput => {
                self.ended = true;
                (TimeDomain::Processing, END_OF_TIME)
            }
            ControlElement::Barrier(_)
            | ControlElement::Idle
            | ControlElement::Vacant
            | ControlElement::Active
            | ControlElement::SplitBegins
            | ControlElement::SplitTurn(..)
            | ControlElement::SplitsWait(_)
            | ControlElement::Round(_)
            | ControlElement::Ending
            | ControlElement::Completed(_)
            | ControlElement::FinishedBefore => return DueTimerCursor::none(),
        };
        let left = if now == END_OF_TIME { Some(self.queue(domain).len()) } else { None };
        DueTimerCursor { domain, now, left, key: std::marker::PhantomData }
    }

    /// Counts a timer that can never fire.
    #[cold]
    fn ignore_timer(&mut self) {
        let counters = &self.task.plan().counters;
        self.ignored.get_or_insert_with(|| counters.counter(TIMERS_AFTER_END)).add(1);
    }

    /// Sends a late record to its side output. If the program reads none, drops and counts it.
    pub(crate) fn divert_late<T: Data>(
        &mut self,
        tag: Option<&OutputTag<T>>,
        record: T,
        time: Timestamp,
    ) -> Result<(), TaskStopped> {
        self.note_late(tag, record, time);
        self.sides.check()
    }

    /// Works like `divert_late` within a function, whose host checks the side outputs.
    pub(crate) fn note_late<T: Data>(&mut self, tag: Option<&OutputTag<T>>, record: T, time: Timestamp) {
        match tag.filter(|tag| self.sides.is_connected(tag)) {
            Some(tag) => self.sides.emit(tag, record, time),
            None => self.dropped.get_or_insert_with(|| self.task.plan().counters.counter(LATE_RECORDS_DROPPED)).add(1),
        }
    }

    /// Advances the watermark and returns it. Ignores lower values, which sources may send after a restart.
    pub(crate) fn advance(&mut self, watermark: Timestamp) -> Timestamp {
        self.watermark = self.watermark.max(watermark);
        self.watermark
    }

    /// Adds the watermark to the current barrier's snapshot.
    pub(crate) fn keep_watermark(&self) {
        self.task.keep_value(self.uid.state(WATERMARK), self.watermark);
        if self.output.current_delay() > 0 {
            self.task.keep_value(self.uid.state(DELAY), self.output.current_delay());
        }
    }

    /// Sets the function's watermark delay. Restored timers keep the delay under which they were set.
    pub(crate) fn set_delay(&mut self, delay: i64, setup: &TaskSetup) -> Result<(), Failure> {
        let former = setup.restored_latest(&self.uid.state(DELAY))?.max(0);
        (self.output.delay, self.output.former_delay) = (delay, (former, self.watermark.saturating_add(former)));
        Ok(())
    }

    /// Returns the watermark in the restored snapshot, even if event time is being reset.
    pub(crate) fn stored_watermark(&self, setup: &TaskSetup) -> Result<Timestamp, Failure> {
        setup.stored_watermark(&self.uid.state(WATERMARK))
    }

    /// Returns the id of this operator's state `name`, in the same namespace as user states.
    pub(crate) fn state(&self, name: &str) -> StateId {
        self.uid.state(name)
    }

    /// Adds timers, watermark and states to the current barrier's snapshot.
    pub(crate) fn keep(&mut self) {
        if !self.task.takes_checkpoints() {
            return;
        }
        self.timers_kept += 1;
        let timers = StateShape::of(StateKind::Timers);
        for (name, queue) in [(EVENT_TIMERS, &mut self.event_timers), (PROCESSING_TIMERS, &mut self.processing_timers)]
        {
            let frozen = freeze_timers(
                queue,
                self.task.snapshot_scope(),
                self.timers_kept,
                (self.task.key_groups().0, self.task.max_parallelism()),
            );
            let types = timer_types::<K>();
            let of = ExpectedStateType::keyed::<K, Timestamp>(&types, &timers);
            self.task.keep_keyed(self.uid.state(name), of, frozen);
        }
        self.keep_watermark();
        self.states.keep(&self.uid, &self.task);
    }

    /// Restores timers and states from the task's checkpoint.
    pub(crate) fn restore(&mut self, setup: &TaskSetup) -> Result<(), Failure> {
        let timers = StateShape::of(StateKind::Timers);
        for (name, queue) in [(EVENT_TIMERS, &mut self.event_timers), (PROCESSING_TIMERS, &mut self.processing_timers)]
        {
            let types = timer_types::<K>();
            let of = ExpectedStateType::keyed::<K, Timestamp>(&types, &timers);
            setup.restore_keyed(&self.uid.state(name), of, |section| restore_timers(queue, section))?;
        }
        if let Some(time) = self.processing_timers.next_time() {
            self.task.wake_at(time);
        }
        self.states.restore(&self.uid, setup)
    }

    pub(crate) fn park(self) -> ParkedServices<K> {
        let Self { event_timers, processing_timers, states, watermark, .. } = self;
        ParkedServices { event_timers, processing_timers, states, watermark }
    }

    pub(crate) fn unpark(&mut self, parked: ParkedServices<K>, setup: &TaskSetup) -> Result<(), Failure> {
        if self.watermark < parked.watermark || setup.discards_time(self.stored_watermark(setup)?) {
            return Err(setup.obstacle(&self.uid.state(WATERMARK), "event time has started again"));
        }
        self.event_timers = parked.event_timers;
        self.processing_timers = parked.processing_timers;
        self.states = parked.states;
        Ok(())
    }

    /// Returns whether all restored subtasks had reached exactly this subtask's watermark.
    pub(crate) fn has_common_watermark(&self, setup: &TaskSetup) -> Result<bool, Failure> {
        Ok(setup.union_values::<Timestamp>(&self.uid.state(WATERMARK))?.iter().all(|time| *time == self.watermark))
    }

    pub(crate) fn queue(&mut self, domain: TimeDomain) -> &mut TimerQueue<K> {
        match domain {
            TimeDomain::Event => &mut self.event_timers,
            TimeDomain::Processing => &mut self.processing_timers,
        }
    }

    /// Forwards a handled control element to all outputs, and schedules a wake-up for the next processing-time timer.
    pub(crate) fn forward<T>(&mut self, control: ControlElement, next: &mut impl Push<T>) -> Result<(), TaskStopped> {
        if let Some(time) = self.processing_timers.next_time() {
            self.task.wake_at(time);
        }
        self.output.has_timers = !self.queue(TimeDomain::Event).is_empty();
        self.output
            .pass(control)
            .try_for_each(|control| self.sides.control(control).and_then(|()| next.control(control)))
    }
}

/// A cursor over due timers.
pub(crate) struct DueTimerCursor<K> {
    domain: TimeDomain,
    now: Timestamp,
    /// Number of timers that may still fire; `None`: unlimited.
    left: Option<usize>,
    key: std::marker::PhantomData<K>,
}

impl<K: Key> DueTimerCursor<K> {
    fn none() -> Self {
        Self { domain: TimeDomain::Event, now: Timestamp::MIN, left: Some(0), key: std::marker::PhantomData }
    }

    /// Removes and returns the next due timer, including timers set during the iteration.
    pub(crate) fn next(&mut self, runtime: &mut KeyedOperatorServices<K>) -> Option<(Timer, KeyHash, K)> {
        if let Some(left) = &mut self.left {
            *left = left.checked_sub(1)?;
        }
        let (time, hash, key) = runtime.queue(self.domain).pop_due(self.now)?;
        Some((Timer { time, domain: self.domain }, hash, key))
    }
}
