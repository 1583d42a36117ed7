//! The fused window operator: selects each record's key, calls the window engine, and fires timers.

use std::borrow::Borrow;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::key::{Key, KeyHash};

use super::host::{KeyedWindowCallbacks, WindowOperatorContext};
use super::state::{
    DISCARDED, HAS_SPILLED, RECORDS_KEPT, SPILLED_RECORDS, WindowRepresentation, WindowState, arm, record_structure,
    spilled_types, typed,
};
use super::{SessionGap, Window, WindowFunction};
use crate::engine::snapshot::StateId;
use crate::engine::window::{AddRecordOutcome, KeyWindows, TimeDomain, WatermarkAndProcessingTime, WindowDefinition};
use crate::function::{Collector, OutputTag};
use crate::key_selector::KeySelector;
use crate::operator::deferral::{Deferral, OptionalDeferral};
use crate::operator::process::user_failure;
use crate::operator_name::OperatorName;
use crate::push::{Push, TaskStopped, blame};
use crate::record::{Batch, ControlElement, Data, END_OF_TIME, NO_TIME, Timestamp};
use crate::sink::Subtask;
use crate::state::{KeyedStateSnapshot, KeyedTable, PREFETCH_DISTANCE, SnapshotScope};
use crate::task::TaskSetup;

type WindowDeferral<K, A, T> = OptionalDeferral<K, KeyWindows<A>, T>;

pub(super) struct WindowOperator<T, S: KeySelector<T>, G, F: WindowFunction<S::Key, T>, N> {
    /// Empty unless the path is general.
    pub(super) table: KeyedTable<S::Key, KeyWindows<F::Contents>>,
    pub(super) path: WindowRepresentation<S::Key, F::Contents, T>,
    /// `None` unless the windows can spill in batch mode.
    pub(super) deferral: WindowDeferral<S::Key, F::Contents, T>,
    /// The watermarks that have arrived since the deferral began.
    pub(super) withheld: Vec<Timestamp>,
    state: StateId,
    pub(super) windowing: WindowDefinition<T>,
    pub(super) selector: S,
    pub(super) gap: G,
    late: Option<OutputTag<T>>,
    hashes: Vec<KeyHash>,
    /// Whether the final watermark waits for the end of input.
    withholds_end: bool,
    pub(super) operator: OperatorName,
    pub(super) works: WindowOperatorContext<S::Key, T, F>,
    pub(super) next: N,
}

impl<T, S, G, F, N> WindowOperator<T, S, G, F, N>
where
    T: Data,
    S: KeySelector<T>,
    G: SessionGap<T>,
    F: WindowFunction<S::Key, T>,
    N: Push<F::Out>,
{
    pub(super) fn new(window: &Window<T, S, G, F>, next: N, setup: &TaskSetup) -> Result<Self, Failure> {
        let context = setup.context();
        let mut function = window.function.clone();
        let operator = context.operator_name(window.operator);
        let subtask = Subtask { index: context.subtask().0, parallelism: context.parallelism() };
        blame(&operator, || function.open(subtask)).map_err(|error| user_failure(context, &operator, &error))?;
        let mut merge = |into: &mut F::Contents, from| function.merge(into, from);
        let (WindowState { table, state, runtime, path }, windowing) =
            WindowState::open(window, setup, Some(&mut merge))?;
        Ok(Self {
            table,
            path,
            deferral: Deferral::of::<F::Contents>(setup)
                .filter(|_| windowing.domain() == TimeDomain::Event && !windowing.has_custom_trigger()),
            withheld: Vec::new(),
            state,
            windowing,
            selector: window.selector.clone(),
            gap: window.gap.clone(),
            late: window.late.clone(),
            hashes: Vec::new(),
            withholds_end: false,
            operator,
            works: WindowOperatorContext { function, runtime, out: Collector::default(), fired: false, error: None },
            next,
        })
    }

    #[inline(always)]
    pub(super) fn hash(&mut self, record: &T) -> KeyHash {
        let selector = &mut self.selector;
        blame(&self.operator, || Borrow::<S::Key>::borrow(&selector.select(record)).key_hash())
    }

    pub(super) fn hash_all(&mut self, batch: &Batch<T>, hashes: &mut Vec<KeyHash>) {
        hashes.clear();
        hashes.extend(batch.records.iter().map(|record| self.hash(record)));
    }

    fn push_general(&mut self, batch: &mut Batch<T>, hashes: &mut Vec<KeyHash>) -> Result<(), TaskStopped> {
        self.hash_all(batch, hashes);
        // Batches are short, so one clock reading suffices.
        let clock = self.works.runtime.task.processing_time();
        self.table.prepare(hashes);
        let (records, times) = batch.take();
        for (index, record) in records.enumerate() {
            self.table.look_ahead(hashes, index);
            let time = times.get(index).copied().unwrap_or(NO_TIME);
            self.push_hashed(hashes[index], record, time, clock)?;
        }
        self.settle()
    }

    /// Adds a record with its event time. `clock` is the processing time.
    #[inline(always)]
    fn push_hashed(&mut self, hash: KeyHash, record: T, time: Timestamp, clock: Timestamp) -> Result<(), TaskStopped> {
        let selector = &mut self.selector;
        let gap = &mut self.gap;
        let works = &mut self.works;
        let now = WatermarkAndProcessingTime { watermark: works.runtime.watermark, processing_time: clock };
        let group = self.table.group(hash);
        let windowing = &self.windowing;
        let added = blame(&self.operator, || {
            let gap = gap.gap(&record);
            let found = selector.select(&record);
            let (key, windows) = match group.find(hash, |key| key == Borrow::<S::Key>::borrow(&found)) {
                Some(slot) => {
                    drop(found);
                    group.entry(slot)
                }
                None => group.add(hash, S::into_key(found), KeyWindows::default()),
            };
            let added = windowing.add_with_gap(
                windows,
                record,
                time,
                gap,
                now,
                &mut KeyedWindowCallbacks { hash, key, time, works },
            );
            if windows.is_empty() {
                let key = key.clone();
                group.remove(hash, |other| *other == key);
            }
            added
        });
        if self.works.fired {
            self.send_results()?;
        }
        self.on_added(added, time)
    }

    /// Handles a record that no window has taken.
    #[inline(always)]
    pub(super) fn on_added(&mut self, added: AddRecordOutcome<T>, time: Timestamp) -> Result<(), TaskStopped> {
        match added {
            AddRecordOutcome::Kept | AddRecordOutcome::NoWindow(_) => Ok(()),
            AddRecordOutcome::Late(record) => self.on_late(record, time),
            AddRecordOutcome::NoTimestamp(_) => Err(self.refuse_untimed()),
            AddRecordOutcome::BadGap(_) => Err(self.refuse(
                "cannot put a record into a session: the computed gap is under a millisecond; return a longer gap",
            )),
            AddRecordOutcome::BadWindow(_) => Err(self.refuse(&format!(
                "cannot put a record into a window: the computed window does not contain the record's time {time}; \
                 times are milliseconds, and a window includes its start, and excludes its end"
            ))),
            AddRecordOutcome::Foreign(_) => {
                Err(self
                    .refuse("cannot put a record into a window: the key's state was made by windows of another kind"))
            }
        }
    }

    pub(super) fn send_results(&mut self) -> Result<(), TaskStopped> {
        self.works.send_results(&self.operator, &mut self.next)
    }

    #[cold]
    #[inline(never)]
    pub(super) fn on_late(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        let runtime = &mut self.works.runtime;
        runtime.divert_late(self.late.as_ref(), record, time)
    }

    #[cold]
    pub(super) fn refuse_untimed(&self) -> TaskStopped {
        self.refuse(
            "cannot put a record into a window of event time: the record has no event time; call \
             assign_timestamps_and_watermarks first, or use windows in processing time",
        )
    }

    #[cold]
    fn refuse(&self, message: &str) -> TaskStopped {
        let task = &self.works.runtime.task;
        task.fail(task.failure(FailureKind::InvalidInput, Some(&self.operator), message.to_owned()))
    }

    /// Fails the task if any state read or write has failed since the last call.
    #[inline]
    fn settle(&mut self) -> Result<(), TaskStopped> {
        let settled = self.table.settle().and_then(|()| self.works.runtime.settle_timers());
        let task = &self.works.runtime.task;
        settled.map_err(|error| task.fail(user_failure(task, &self.operator, &error)))
    }

    /// Returns a snapshot of the windows. Adds the logs of spilled panes to the current barrier's snapshot.
    pub(super) fn freeze(&mut self, scope: SnapshotScope) -> Result<Box<dyn KeyedStateSnapshot>, TaskStopped> {
        let Self { path, table, state, operator, works: WindowOperatorContext { runtime, .. }, .. } = self;
        Ok(match path {
            WindowRepresentation::Panes(panes) => {
                let frozen = panes.flush_spilled(true, &|| runtime.task.poll()).and_then(|()| panes.freeze(scope));
                let (frozen, logs) = frozen.map_err(|error| runtime.task.spill_failure(operator, &error))?;
                if let Some(logs) = logs {
                    spilled_types::<S::Key, F::Contents, T, _>(|of| runtime.task.keep_spilled(state, of, logs));
                }
                if panes.spilling.as_ref().is_some_and(|spilling| spilling.has_spilled) {
                    runtime.task.keep_value(runtime.state(HAS_SPILLED), true);
                    runtime.task.keep_value(runtime.state(SPILLED_RECORDS), record_structure::<T>());
                }
                frozen
            }
            WindowRepresentation::Sessions(sessions) => sessions.freeze(runtime.watermark, scope),
            WindowRepresentation::General => table.freeze(),
        })
    }

    /// Adds the windows to the current barrier's snapshot.
    fn keep(&mut self) -> Result<(), TaskStopped> {
        let frozen = self.freeze(self.works.runtime.task.snapshot_scope())?;
        let runtime = &self.works.runtime;
        typed::<S::Key, T, F, _>(&self.windowing, &self.works.function, |of| {
            runtime.task.keep_keyed(self.state.clone(), of, frozen)
        });
        runtime.keep_watermark();
        if let Some(records) = self.works.function.records_kept() {
            runtime.task.keep_value(runtime.state(RECORDS_KEPT), records);
        }
        if self.windowing.discarded() > Timestamp::MIN {
            runtime.task.keep_value(runtime.state(DISCARDED), self.windowing.discarded());
        }
        Ok(())
    }

    #[inline]
    fn is_deferring(&self) -> bool {
        self.deferral.as_ref().is_some_and(|deferral| deferral.has_begun())
    }

    /// Fires the windows that a watermark ends.
    pub(super) fn advance(&mut self, watermark: Timestamp) -> Result<(), TaskStopped> {
        let watermark = self.works.runtime.advance(watermark);
        let mut path = std::mem::replace(&mut self.path, WindowRepresentation::General);
        match &mut path {
            WindowRepresentation::Panes(panes) => self.advance_panes(panes, watermark)?,
            WindowRepresentation::Sessions(sessions) => self.advance_sessions(sessions, watermark)?,
            WindowRepresentation::General => self.fire_timers(TimeDomain::Event, watermark)?,
        }
        self.path = path;
        Ok(())
    }

    /// Fires the timers of a domain up to this time.
    pub(super) fn fire_timers(&mut self, domain: TimeDomain, until: Timestamp) -> Result<(), TaskStopped> {
        let clock = self.works.runtime.task.processing_time();
        if until == END_OF_TIME && self.ends_at_once(domain) {
            let mut due = std::mem::take(self.works.runtime.queue(domain));
            while let Some((_, hash, key)) = due.pop_due(until) {
                self.on_timer((domain, until), (hash, &key), clock)?;
            }
            let task = &self.works.runtime.task;
            return due.settle().map_err(|error| task.fail(user_failure(task, &self.operator, &error)));
        }
        while let Some((time, hash, key)) = self.works.runtime.queue(domain).pop_due(until) {
            if let Some(ahead) = self.works.runtime.queue(domain).ahead(PREFETCH_DISTANCE) {
                self.table.prefetch(ahead);
            }
            self.on_timer((domain, time), (hash, &key), clock)?;
        }
        Ok(())
    }

    /// Returns whether only existing timers fire at the end of a domain's time, because new timers might never stop.
    ///
    /// In an unbounded window, a trigger can always set a later timer. A processing-time window would fire for every
    /// interval of time that never elapses. Custom triggers of bounded windows still receive every timer that they set.
    fn ends_at_once(&self, domain: TimeDomain) -> bool {
        let windowing = &self.windowing;
        windowing.is_endless() || (domain == TimeDomain::Processing && !windowing.has_custom_trigger())
    }

    fn on_timer(
        &mut self,
        (domain, time): (TimeDomain, Timestamp),
        (hash, key): (KeyHash, &S::Key),
        clock: Timestamp,
    ) -> Result<(), TaskStopped> {
        self.works.runtime.task.poll()?;
        let group = self.table.group(hash);
        let works = &mut self.works;
        let windowing = &self.windowing;
        let Some(windows) = group.get_mut(hash, |other| other == key) else { return Ok(()) };
        let now = WatermarkAndProcessingTime { watermark: works.runtime.watermark, processing_time: clock };
        blame(&self.operator, || {
            windowing.on_timer(
                windows,
                domain,
                time,
                now,
                &mut KeyedWindowCallbacks { hash, key, time: NO_TIME, works },
            );
        });
        if windows.is_empty() {
            group.remove(hash, |other| other == key);
        }
        if self.works.fired { self.send_results() } else { Ok(()) }
    }
}

impl<T, S, G, F, N> Push<T> for WindowOperator<T, S, G, F, N>
where
    T: Data,
    S: KeySelector<T>,
    G: SessionGap<T>,
    F: WindowFunction<S::Key, T>,
    N: Push<F::Out>,
{
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        self.push_batch(&mut Batch::new(vec![record], vec![time]))
    }

    fn push_batch(&mut self, batch: &mut Batch<T>) -> Result<(), TaskStopped> {
        let mut hashes = std::mem::take(&mut self.hashes);
        if self.is_deferring() {
            self.defer(batch, &mut hashes)?;
            self.hashes = hashes;
            return Ok(());
        }
        let count = batch.records.len();
        let mut path = std::mem::replace(&mut self.path, WindowRepresentation::General);
        match &mut path {
            WindowRepresentation::Panes(panes) => self.push_by_pane(panes, batch, &mut hashes)?,
            WindowRepresentation::Sessions(sessions) => self.push_by_session(sessions, batch, &mut hashes)?,
            WindowRepresentation::General => self.push_general(batch, &mut hashes)?,
        }
        self.hashes = hashes;
        let has_too_many =
            if let WindowRepresentation::Panes(panes) = &mut path { panes.has_too_many() } else { false };
        match path {
            WindowRepresentation::Panes(panes) if has_too_many => {
                if panes.spilling.as_ref().is_some_and(|spilling| spilling.has_spilled) {
                    let operator: &str = &self.operator;
                    tracing::warn!(
                        operator,
                        "too many small windows are open to spill them; see why the watermark stands"
                    );
                }
                panes.leave(&mut self.table).map_err(|error| self.spill_failure(&error))?;
                arm(&self.windowing, &mut self.table, &mut self.works.runtime);
            }
            WindowRepresentation::Panes(_) | WindowRepresentation::Sessions(_) | WindowRepresentation::General => {
                self.path = path
            }
        }
        self.watch_batch_memory(count)
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        // Records without event time may follow the final watermark, and belong to a window over the whole input.
        if self.windowing.is_endless() && !self.windowing.has_custom_trigger() {
            if control == ControlElement::Watermark(END_OF_TIME) && !std::mem::replace(&mut self.withholds_end, true) {
                return Ok(());
            } else if control == ControlElement::EndOfInput && self.withholds_end {
                self.control(ControlElement::Watermark(END_OF_TIME))?;
            }
        }
        if self.is_deferring() {
            if let ControlElement::Watermark(time) = control {
                self.withheld.push(time);
                return Ok(());
            } else if control == ControlElement::EndOfInput {
                self.catch_up()?;
            }
        }
        match control {
            ControlElement::Watermark(time) => self.advance(time)?,
            ControlElement::ProcessingTime(time) => {
                self.fire_timers(TimeDomain::Processing, time)?;
                self.works.runtime.report_size(|| self.path.memory_bytes(&self.table));
            }
            ControlElement::EndOfInput => self.fire_timers(TimeDomain::Processing, END_OF_TIME)?,
            ControlElement::Barrier(_) if self.works.runtime.task.takes_checkpoints() => self.keep()?,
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
            | ControlElement::FinishedBefore => {}
        }
        self.settle()?;
        self.works.runtime.forward(control, &mut self.next)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.works.runtime.sides.flush()?;
        self.next.flush()
    }
}
