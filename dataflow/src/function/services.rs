//! The timers, state, side outputs and watermark of a keyed operator.

mod derived_timers;

use std::cell::Cell;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::key::Key;
use tidemill_model::status::symptoms::LATENESS_MS;

use super::{OutputTag, SideOutputs};
use crate::codec::Loss;
use crate::engine::output_watermark::OutputWatermark;
use crate::engine::snapshot::{ExpectedStateType, FIRED_UNTIL, StateId};
use crate::engine::state_shape::{StateKind, StateShape};
use crate::engine::timers::TimeDomain;
use crate::function::{StateError, StateStore, TableHandle};
use crate::id::OperatorIndex;
use crate::operator_name::OperatorName;
use crate::push::{Push, TaskStopped};
use crate::record::{self, ControlElement, Data, Timestamp};
use crate::state::spill::{self, SpillBudget};
use crate::state::{EncodedKeyGroup, KeyedStateSnapshot, StateBackend, TimerSnapshots, Timers, TimersOrigin};
use crate::support::counter::{Counter, LATE_RECORDS_DROPPED};
use crate::support::instruments::Gauge;
use crate::task::{FiringPause, KeyedRestore, KeyedSnapshot, OperatorUid, TaskContext, TaskSetup};
use crate::user_error::{UserError, failure_kind};

/// A timer that is firing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timer {
    /// The scheduled time.
    pub time: Timestamp,
    /// Event time or processing time.
    pub domain: TimeDomain,
}

pub use tidemill_model::losses::TIMERS_AFTER_END;

/// State name of a function's watermark delay, in milliseconds.
const DELAY: &str = "$watermark-delay";

/// State name of the event-time timers.
pub const EVENT_TIMERS: &str = "$event-timers";
/// State name of the processing-time timers.
pub const PROCESSING_TIMERS: &str = "$processing-timers";
pub(crate) const WATERMARK: &str = "$watermark";

/// A year. In batch mode, a later timer stands for the end of input.
const LONGEST_RUN_MS: i64 = 365 * 24 * 3_600_000;

const TIMERS: [(TimeDomain, &str); 2] =
    [(TimeDomain::Event, EVENT_TIMERS), (TimeDomain::Processing, PROCESSING_TIMERS)];

/// What an operator's snapshots hold of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeUse {
    /// Nothing: the operator neither reads the watermark nor sets timers.
    None,
    /// The watermark. The operator's layout derives the timers from its state.
    DerivedTimers,
    /// The watermark and the timers.
    StoredTimers,
}

/// Calls `show` with the type description of timers.
fn typed_timers<K: Key, R>(show: impl FnOnce(ExpectedStateType<'_>) -> R) -> R {
    show(ExpectedStateType::keyed::<K, Timestamp>(&[std::any::type_name::<K>()], &StateShape::of(StateKind::Timers)))
}

/// The timers, state, side outputs and watermark that the host provides to a keyed operator and its function.
pub(crate) struct KeyedOperatorServices<K> {
    pub(crate) event_timers: Timers<K>,
    pub(crate) processing_timers: Timers<K>,
    pub(crate) states: StateStore<K>,
    pub(crate) sides: SideOutputs,
    pub(crate) watermark: Timestamp,
    pub(crate) output: OutputWatermark,
    /// Whether the input has ended.
    pub(crate) ended: bool,
    /// Whether the function has asked for the processing time.
    pub(crate) has_read_clock: Cell<bool>,
    /// The input's last `Active`, `Vacant` or `Idle`.
    pub(crate) activity: ControlElement,
    pub(crate) name: OperatorName,
    pub(crate) backend: StateBackend,
    pub(crate) budget: SpillBudget,
    pub(crate) pause: FiringPause,
    time: TimeUse,
    uid: OperatorUid,
    /// Number of timer snapshots taken.
    timers_kept: u64,
    /// Counts timers that were set too late to fire.
    ignored: Option<Counter>,
    /// The number of late records, and the last one's lateness; `None` until the first is dropped.
    dropped: Option<(Counter, Gauge)>,
    pub(crate) task: TaskContext,
}

/// The timers and states that a standby has preloaded.
pub(crate) struct ParkedServices<K> {
    event_timers: Timers<K>,
    processing_timers: Timers<K>,
    states: StateStore<K>,
    watermark: Timestamp,
}

impl<K: Key> KeyedOperatorServices<K> {
    pub(crate) fn open(operator: OperatorIndex, time: TimeUse, setup: &TaskSetup) -> Result<Self, Failure> {
        let task = setup.context();
        let uid = task.operator_uid(operator);
        let mut services = Self {
            event_timers: Timers::default(),
            processing_timers: Timers::default(),
            states: StateStore::new(setup, &uid),
            sides: SideOutputs::open(operator, setup)?,
            watermark: Timestamp::MIN,
            output: OutputWatermark::default(),
            ended: false,
            has_read_clock: Cell::new(false),
            activity: ControlElement::Active,
            name: task.operator_name(operator),
            backend: setup.backend().clone(),
            budget: setup.spill_budget(),
            pause: FiringPause::new(task),
            time,
            uid,
            timers_kept: 0,
            ignored: None,
            dropped: None,
            task: task.clone(),
        };
        if time != TimeUse::None {
            services.watermark = setup.restored_watermark(&services.state(WATERMARK))?;
            let paused = services.stored_pauses(setup)?.into_iter().min();
            services.output.fired_until = paused.filter(|time| *time < services.watermark);
        }
        services.open_timers();
        Ok(services)
    }

    fn open_timers(&mut self) {
        for (domain, name) in TIMERS {
            let is_stored = self.time == TimeUse::StoredTimers;
            let origin = if is_stored { TimersOrigin::State(self.state(name)) } else { TimersOrigin::Derived };
            *self.queue(domain) = self.backend.timers(&origin, self.budget.clone());
        }
    }

    fn stored_timers(&self) -> &'static [(TimeDomain, &'static str)] {
        if self.time == TimeUse::StoredTimers { &TIMERS } else { &[] }
    }

    /// Registers a table with a `V` for each key. The shape says what the values mean, and restores compare it.
    pub(crate) fn declare_table<V: Data>(&mut self, name: &str, shape: StateShape) -> Result<TableHandle<V>, Failure> {
        self.states.declare_table(name, shape).map_err(|error| self.refusal(&error))
    }

    /// Declares that the operator's layout stores keys and values of the type `V`.
    pub(crate) fn declare_type<V: Data>(&mut self) -> Result<(), Failure> {
        let key = record::check::<K>().map_err(StateError::from);
        key.and_then(|()| self.states.admit::<V>()).map_err(|error| self.refusal(&error))
    }

    /// Returns the loss because of which the operator's state must not go to disk.
    pub(crate) fn holding_loss(&self) -> Option<&'static Loss> {
        self.budget.holding_loss(self.states.types())
    }

    /// Returns whether the passing of processing time changes the state.
    pub(crate) fn depends_on_clock(&self) -> bool {
        let horizon = self.task.processing_time().saturating_add(LONGEST_RUN_MS);
        self.states.has_time_to_live() || self.processing_timers.next_time().is_some_and(|time| time < horizon)
    }

    fn refusal(&self, error: &StateError) -> Failure {
        self.task.failure(FailureKind::InvalidInput, Some(&self.name), error.to_string())
    }

    #[cold]
    pub(crate) fn failure(&self, error: &UserError) -> Failure {
        self.task.failure(failure_kind(error.as_ref()), Some(&self.name), error.to_string())
    }

    #[cold]
    pub(crate) fn fail(&self, error: &UserError) -> TaskStopped {
        self.task.fail(self.failure(error))
    }

    #[cold]
    pub(crate) fn spill_failure(&self, error: &spill::Error) -> TaskStopped {
        self.task.spill_failure(&self.name, error)
    }

    /// Counts a timer that can never fire.
    #[cold]
    pub(super) fn ignore_timer(&mut self) {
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
            None => self.count_late(1, time),
        }
    }

    pub(crate) fn count_late(&mut self, records: u32, time: Timestamp) {
        let counters = &self.task.plan().counters;
        let (count, lateness) =
            self.dropped.get_or_insert_with(|| (counters.counter(LATE_RECORDS_DROPPED), counters.gauge(LATENESS_MS)));
        count.add(records.into());
        lateness.set(self.watermark.saturating_sub(time) as f64);
    }

    /// Advances the watermark and returns it. Ignores lower values, which sources may send after a restart.
    pub(crate) fn advance(&mut self, watermark: Timestamp) -> Timestamp {
        self.watermark = self.watermark.max(watermark);
        self.watermark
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

    /// Returns how far each restored subtask had fired, of those that were in the midst of it.
    pub(crate) fn stored_pauses(&self, setup: &TaskSetup) -> Result<Vec<Timestamp>, Failure> {
        setup.union_values(&self.state(FIRED_UNTIL))
    }

    /// Returns the event time up to which all timers and windows have fired.
    pub(crate) fn fired_until(&self) -> Timestamp {
        self.output.fired_until.unwrap_or(self.watermark)
    }

    /// Returns the id of this operator's state `name`, in the same namespace as user states.
    pub(crate) fn state(&self, name: &str) -> StateId {
        self.uid.state(name)
    }

    fn freeze_timers(&mut self, domain: TimeDomain) -> TimerSnapshots {
        self.timers_kept += 1;
        let version = self.timers_kept;
        let scope = self.backend.scope();
        let groups = (self.task.key_groups().0, self.task.max_parallelism());
        self.queue(domain).freeze(scope, version, groups)
    }

    /// Adds timers, watermark and states to a snapshot.
    pub(crate) fn snapshot(&mut self, into: &KeyedSnapshot<'_>) {
        for &(domain, name) in self.stored_timers() {
            let TimerSnapshots { resident, stored } = self.freeze_timers(domain);
            typed_timers::<K, _>(|of| {
                into.add(self.state(name), of, resident);
                if let Some(stored) = stored {
                    into.add(self.state(name).stored_timers(), of, stored);
                }
            });
        }
        if self.time == TimeUse::DerivedTimers {
            self.snapshot_derived_timers(into);
        }
        if self.time != TimeUse::None {
            into.add_value(self.state(WATERMARK), self.watermark);
        }
        if let Some(time) = self.output.fired_until {
            into.add_value(self.state(FIRED_UNTIL), time);
        }
        if self.output.current_delay() > 0 {
            into.add_value(self.state(DELAY), self.output.current_delay());
        }
        self.states.snapshot(&self.uid, into);
    }

    /// Restores timers and states.
    pub(crate) fn restore(&mut self, from: &KeyedRestore<'_>) -> Result<(), Failure> {
        if self.time == TimeUse::DerivedTimers {
            // Release 0.1.0 has stored the timers of its interval join.
            for (_, name) in TIMERS {
                from.setup.note_superseded(&self.state(name));
                from.setup.note_superseded(&self.state(name).stored_timers());
            }
        }
        // A standby's timers must stay where the later layers expect them.
        let starts = !from.setup.is_preloading();
        for &(domain, name) in self.stored_timers() {
            let id = self.state(name);
            let queue = self.queue(domain);
            typed_timers::<K, _>(|of| {
                from.sections(&id.stored_timers(), of, |_| Ok(()))?;
                from.sections(&id, of, |section| {
                    queue.restore(section)?;
                    if starts {
                        queue.make_room();
                    }
                    from.watch(section, &|| queue.memory_bytes());
                    Ok(())
                })
            })?;
            from.charge(queue.memory_bytes());
        }
        if starts {
            self.resume_timers();
        }
        self.states.restore(&self.uid, from)
    }

    /// Ends a restore of timers.
    pub(crate) fn resume_timers(&mut self) {
        if let Some(delay) = self.states.timer_delay_max {
            self.processing_timers.bring_forward(self.task.processing_time().saturating_add(delay));
        }
        for &(domain, _) in self.stored_timers() {
            self.queue(domain).resume();
        }
    }

    /// Counts the parts that [`take`](Self::take) returns.
    pub(crate) fn parts(&self) -> usize {
        self.states.count() + self.stored_timers().len()
    }

    /// Returns the states and stored timers on the heap, and starts again with empty ones of the current backend.
    pub(crate) fn take(&mut self) -> Vec<Box<dyn KeyedStateSnapshot>> {
        let mut parts = self.states.take();
        for &(domain, _) in self.stored_timers() {
            parts.push(self.freeze_timers(domain).resident);
        }
        self.open_timers();
        parts
    }

    /// Adds one key group of a part that [`take`](Self::take) has returned.
    pub(crate) fn add(&mut self, part: usize, section: &EncodedKeyGroup) -> Result<(), record::Error> {
        let Some(index) = part.checked_sub(self.states.count()) else { return self.states.add(part, section) };
        let (domain, _) = TIMERS[index];
        let queue = self.queue(domain);
        queue.restore(section)?;
        queue.make_room();
        Ok(())
    }

    /// Estimates the memory of the function's states and of the timers.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.states.memory_bytes() + self.event_timers.memory_bytes() + self.processing_timers.memory_bytes()
    }

    pub(crate) fn park(self) -> ParkedServices<K> {
        let Self { event_timers, processing_timers, states, watermark, .. } = self;
        ParkedServices { event_timers, processing_timers, states, watermark }
    }

    pub(crate) fn unpark(&mut self, parked: ParkedServices<K>, setup: &TaskSetup) -> Result<(), Failure> {
        if self.watermark < parked.watermark
            || self.time != TimeUse::None && setup.discards_time(self.stored_watermark(setup)?)
        {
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

    pub(crate) fn queue(&mut self, domain: TimeDomain) -> &mut Timers<K> {
        match domain {
            TimeDomain::Event => &mut self.event_timers,
            TimeDomain::Processing => &mut self.processing_timers,
        }
    }

    /// Takes a step in the search for expired values, and plans the next.
    pub(crate) fn sweep_at(&mut self, now: Timestamp) {
        if let Some(next) = self.states.sweep_at(now).filter(|next| *next > now) {
            self.task.wake_at(next);
        }
    }

    pub(crate) fn wake_for_timers(&self) {
        if let Some(time) = self.processing_timers.next_time() {
            self.task.wake_at(time);
        }
    }

    /// Forwards the watermarks and the idleness that the operator no longer holds back.
    pub(crate) fn forward_released<T>(&mut self, next: &mut impl Push<T>) -> Result<(), TaskStopped> {
        self.forward(self.activity, next)
    }

    /// Forwards a handled control element to all outputs.
    pub(crate) fn forward<T>(&mut self, control: ControlElement, next: &mut impl Push<T>) -> Result<(), TaskStopped> {
        self.output.has_timers = self.event_timers.next_time().is_some();
        self.output
            .pass(control)
            .try_for_each(|control| self.sides.control(control).and_then(|()| next.control(control)))
    }
}
