//! Fast path for event-time sessions that fire once. A key's session is stored in its slot, and its timer in a wheel.

use std::any::Any;
use std::borrow::Borrow;

use tidemill_model::key::{Key, KeyHash};

use super::call::WindowCall;
use super::{SessionGap, WindowFunction};
use crate::engine::timer_wheel::TimerWheel;
use crate::engine::window::{
    AddRecordOutcome, FiredWindowContents, KeyWindows, OpenSessions, Session, SessionTimerOutcome, TimeWindow,
};
use crate::function::KeyedOperatorServices;
use crate::key_selector::KeySelector;
use crate::push::{Push, TaskStopped, blame};
use crate::record::{self, Batch, Data, NO_TIME, Timestamp};
use crate::state::{EncodedKeyGroup, KeyedStateSnapshot, KeyedTable, SessionTables, SnapshotScope};

/// Invariant: each session has a timer within its window and after the time up to which sessions have fired.
pub(super) struct SessionWindowState<K, A> {
    tables: SessionTables<K, A>,
    timers: TimerWheel,
    /// Scratch space for the timers of one millisecond.
    due: Vec<KeyHash>,
}

/// Sessions as the code for all kinds of windows knows them. Other windows thus do not compile their tables.
pub(super) trait AnySessions: Any {
    fn memory_bytes(&self) -> usize;

    fn freeze(&mut self, watermark: Timestamp, scope: SnapshotScope) -> Box<dyn KeyedStateSnapshot>;

    /// Applies a section's layers to preloaded sessions. Returns false if a key needs the general form.
    fn apply_section(
        &mut self,
        section: &EncodedKeyGroup,
        fired_until: Timestamp,
        watermark: Timestamp,
    ) -> Result<bool, record::Error>;

    /// Discards the timers that the predecessor has fired. Each preloaded session has a timer at its end.
    fn skip_to(&mut self, watermark: Timestamp);
}

impl<K: Key, A: Data> SessionWindowState<K, A> {
    pub(super) fn of(sessions: &mut dyn AnySessions) -> &mut Self {
        (sessions as &mut dyn Any).downcast_mut().expect("sessions have the types of their operator")
    }

    /// Moves all sessions out of the general table. Returns `None` if any key needs the general form.
    pub(super) fn take_over(
        table: &mut KeyedTable<K, KeyWindows<A>>,
        services: &KeyedOperatorServices<K>,
    ) -> Option<Box<dyn AnySessions>> {
        let context = &services.task;
        let are_open = |windows: &KeyWindows<A>| windows.are_open_sessions(services.fired_until(), services.watermark);
        table.revise(|_, _, windows| if are_open(windows) { Ok(false) } else { Err(()) }).ok()?;
        let mut timers = TimerWheel::default();
        let tables =
            SessionTables::take_over(table, &context.key_groups(), context.max_parallelism(), |hash, sessions| {
                sessions.iter().for_each(|session| timers.set(session.window.max_timestamp(), hash));
            });
        Some(Box::new(Self { tables, timers, due: Vec::new() }))
    }
}

impl<K: Key, A: Data> AnySessions for SessionWindowState<K, A> {
    fn memory_bytes(&self) -> usize {
        self.tables.memory_bytes()
    }

    fn freeze(&mut self, watermark: Timestamp, scope: SnapshotScope) -> Box<dyn KeyedStateSnapshot> {
        self.tables.freeze(watermark, scope)
    }

    fn apply_section(
        &mut self,
        section: &EncodedKeyGroup,
        fired_until: Timestamp,
        watermark: Timestamp,
    ) -> Result<bool, record::Error> {
        self.tables.apply_section(section, fired_until, watermark, |hash, sessions| {
            sessions.iter().for_each(|session| self.timers.set(session.window.max_timestamp(), hash));
        })
    }

    fn skip_to(&mut self, watermark: Timestamp) {
        while self.timers.pop_due(watermark, &mut self.due).is_some() {}
    }
}

impl<T, S, G, F, N> WindowCall<'_, T, S, G, F, N>
where
    T: Data,
    S: KeySelector<T>,
    G: SessionGap<T>,
    F: WindowFunction<S::Key, T>,
    N: Push<F::Out>,
{
    pub(super) fn push_by_session(
        &mut self,
        sessions: &mut SessionWindowState<S::Key, F::Contents>,
        batch: &mut Batch<T>,
        hashes: &mut Vec<KeyHash>,
    ) -> Result<(), TaskStopped> {
        self.hash_all(batch, hashes);
        if self.works.runtime.output.fired_until.is_some() {
            self.end_sessions_of_late(sessions, hashes, &batch.times)?;
        }
        let (records, times) = batch.take();
        for (index, record) in records.enumerate() {
            let time = times.get(index).copied().unwrap_or(NO_TIME);
            let added = self.add_to_session(sessions, hashes, index, record, time);
            self.on_added(added, time)?;
        }
        Ok(())
    }

    #[inline(always)]
    fn add_to_session(
        &mut self,
        SessionWindowState { tables, timers, .. }: &mut SessionWindowState<S::Key, F::Contents>,
        hashes: &[KeyHash],
        index: usize,
        record: T,
        time: Timestamp,
    ) -> AddRecordOutcome<T> {
        let Self { selector, gap, windowing, works, operator, .. } = self;
        let hash = hashes[index];
        let (table, guess) = tables.table_at(hashes, index);
        blame(
            operator,
            #[inline(always)]
            || {
                let gap = windowing.gap(gap.gap(&record));
                if gap <= 0 {
                    return AddRecordOutcome::BadGap(record);
                }
                if time == NO_TIME {
                    return AddRecordOutcome::NoTimestamp(record);
                }
                let window = TimeWindow::session(time, gap);
                let is_late = window.max_timestamp() <= works.runtime.watermark;
                let function = &mut works.function;
                let found = selector.select(&record);
                match table.find_guessed(hash, guess, |key| key == Borrow::<S::Key>::borrow(&found)) {
                    Some(slot) => {
                        drop(found);
                        let (_, sessions) = table.entry(slot);
                        if let Some(contents) = sessions.extend(window, |into, from| function.merge(into, from)) {
                            function.add(contents, record, time);
                            return AddRecordOutcome::Kept;
                        }
                        if is_late {
                            return AddRecordOutcome::Late(record);
                        }
                        sessions.insert(Session { window, contents: function.first(record, time) });
                    }
                    None => {
                        let key = S::into_key(found);
                        if is_late {
                            return AddRecordOutcome::Late(record);
                        }
                        let first = Session { window, contents: function.first(record, time) };
                        table.add(hash, key, OpenSessions::new(first));
                    }
                }
                timers.set(window.max_timestamp(), hash);
                AddRecordOutcome::Kept
            },
        )
    }

    /// Fires the due sessions of late records' keys while the firing pauses. Only such records could extend them.
    #[cold]
    fn end_sessions_of_late(
        &mut self,
        sessions: &mut SessionWindowState<S::Key, F::Contents>,
        hashes: &[KeyHash],
        times: &[Timestamp],
    ) -> Result<(), TaskStopped> {
        let watermark = self.works.runtime.watermark;
        for (&hash, _) in hashes.iter().zip(times).filter(|(_, time)| **time <= watermark) {
            let (table, _) = sessions.tables.table_at(&[hash], 0);
            table.retain_hash(hash, |key, open| {
                while let SessionTimerOutcome::Ended(Session { window, contents }) = open.on_timer(watermark) {
                    blame(self.operator, || self.works.fire(key, window, FiredWindowContents::Given(contents)));
                }
                !open.is_empty()
            });
            self.send_results()?;
        }
        Ok(())
    }

    /// Fires the sessions that end up to a watermark, in the order of their ends and then of their keys' hashes.
    pub(super) fn advance_sessions(
        &mut self,
        SessionWindowState { tables, timers, due }: &mut SessionWindowState<S::Key, F::Contents>,
        watermark: Timestamp,
    ) -> Result<(), TaskStopped> {
        while let Some(time) = timers.pop_due(watermark, due) {
            // Merged sessions leave duplicate timers.
            due.sort_unstable();
            due.dedup();
            for (index, &hash) in due.iter().enumerate() {
                let (table, _) = tables.table_at(due, index);
                let mut has_ended = false;
                table.retain_hash(hash, |key, sessions| {
                    match sessions.on_timer(time) {
                        SessionTimerOutcome::Ended(Session { window, contents }) => {
                            has_ended = true;
                            blame(self.operator, || self.works.fire(key, window, FiredWindowContents::Given(contents)));
                        }
                        SessionTimerOutcome::Later(end) => timers.set(end, hash),
                        SessionTimerOutcome::Nothing => {}
                    }
                    !sessions.is_empty()
                });
                if has_ended && self.works.after_result(self.operator, self.next)? {
                    for &later in &due[index + 1..] {
                        timers.set(time, later);
                    }
                    self.works.runtime.pause.fired_until = Some(time.saturating_sub(1));
                    return Ok(());
                }
            }
        }
        self.send_results()
    }
}
