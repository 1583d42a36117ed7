//! A key's windows with separate contents, supporting any trigger and assigner.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::assigner::Kind;
use super::timer::Armed;
use super::trigger_state::TriggerState;
use super::windowing::Windowing;
use super::{Added, Contents, Host, Now, OpenSessions, Session, TimeDomain, TimeWindow, TriggerResult};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct KeyEntries<A> {
    /// Invariant: windows are sorted and unique, and sessions do not overlap.
    pub(super) entries: Vec<Entry<A>>,
    event: Armed,
    processing: Armed,
    /// Event time reached by this key. Survives the watermark's reset on restart.
    passed: i64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry<A> {
    pub(super) window: TimeWindow,
    /// Absent after a purge.
    pub(super) contents: Option<A>,
    pub(super) trigger: TriggerState,
}

impl<A> Default for KeyEntries<A> {
    fn default() -> Self {
        Self { entries: Vec::new(), event: Armed::NONE, processing: Armed::NONE, passed: i64::MIN }
    }
}

impl<A> KeyEntries<A> {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Converts sessions at the watermark `passed`.
    pub(super) fn of_sessions(sessions: &OpenSessions<A>, passed: i64) -> Self
    where
        A: Clone,
    {
        let entry =
            |Session { window, contents }| Entry { window, contents: Some(contents), trigger: TriggerState::Empty };
        let mut entries = Vec::with_capacity(sessions.0.len());
        entries.extend(sessions.iter().cloned().map(entry));
        let event = Armed::at(entries.first().map(|first| first.window.max_timestamp()));
        Self { entries, event, processing: Armed::NONE, passed }
    }

    /// Checks that no window has fired or been purged, as one may have under an earlier trigger or lateness.
    pub(super) fn are_all_open(&self, watermark: i64) -> bool {
        let is_open = |entry: &Entry<A>| entry.contents.is_some() && entry.window.max_timestamp() > watermark;
        self.passed <= watermark && self.entries.iter().all(is_open)
    }

    pub(super) fn into_sessions(self) -> OpenSessions<A> {
        let session = |entry: Entry<A>| Some(Session { window: entry.window, contents: entry.contents? });
        OpenSessions(self.entries.into_iter().filter_map(session).collect::<VecDeque<_>>().into())
    }

    /// Returns the pending timers.
    pub(super) fn armed(&self) -> impl Iterator<Item = (TimeDomain, i64)> {
        let armed = [(TimeDomain::Event, self.event), (TimeDomain::Processing, self.processing)];
        armed.into_iter().filter_map(|(domain, armed)| Some((domain, armed.time()?)))
    }

    #[cfg(test)]
    pub(super) fn check_invariants(&self, sessions: bool) {
        let mut pairs = self.entries.windows(2).map(|pair| (pair[0].window, pair[1].window));
        assert!(pairs.all(|(one, next)| one < next && !(sessions && one.overlaps(next))), "windows are in order");
    }

    /// Puts a value into its windows, or with a gap into its session.
    pub(super) fn add<T: Clone>(
        &mut self,
        windowing: &Windowing<T>,
        value: T,
        (time, timestamp, gap): (i64, i64, i64),
        now: Now,
        host: &mut impl Host<T, A>,
    ) -> Added<T> {
        self.passed = self.passed.max(now.watermark);
        let now = Now { watermark: self.passed, ..now };
        match windowing.kind() {
            Kind::Global => self.add_to(windowing, TimeWindow::GLOBAL, value, timestamp, now, host),
            Kind::Session { .. } => return self.add_to_session(windowing, value, (time, timestamp, gap), now, host),
            Kind::Aligned(aligned) => {
                let mut windows = aligned.windows(time).peekable();
                if windows.peek().is_none() {
                    return Added::NoWindow(value);
                }
                // A window that starts later expires later.
                let mut windows = windows.skip_while(|window| windowing.is_late(*window, now)).peekable();
                let Some(mut window) = windows.next() else { return Added::Late(value) };
                for next in windows {
                    self.add_to(windowing, window, value.clone(), timestamp, now, host);
                    window = next;
                }
                self.add_to(windowing, window, value, timestamp, now, host);
            }
        }
        self.disarm_if_empty(host);
        Added::Kept
    }

    /// Puts a value into one window.
    fn add_to<T>(
        &mut self,
        windowing: &Windowing<T>,
        window: TimeWindow,
        value: T,
        timestamp: i64,
        now: Now,
        host: &mut impl Host<T, A>,
    ) {
        let index = self.entries.partition_point(|entry| entry.window < window);
        if self.entries.get(index).is_none_or(|entry| entry.window != window) {
            self.insert(index, window);
        }
        self.add_at(windowing, index, value, timestamp, now, host);
    }

    pub(super) fn insert(&mut self, index: usize, window: TimeWindow) {
        if self.entries.is_empty() {
            // Most keys have one window at a time.
            self.entries.reserve_exact(1);
        }
        self.entries.insert(index, Entry { window, contents: None, trigger: TriggerState::Empty });
    }

    /// Adds a value to the window at `index`, which may remove that window.
    pub(super) fn add_at<T>(
        &mut self,
        windowing: &Windowing<T>,
        index: usize,
        value: T,
        timestamp: i64,
        now: Now,
        host: &mut impl Host<T, A>,
    ) {
        let entry = &mut self.entries[index];
        let result = windowing.trigger().on_element(&value, timestamp, entry.window, &mut entry.trigger, now);
        host.fold(&mut entry.contents, value);
        entry.settle(result, false, host);
        if entry.is_spent(windowing) {
            self.entries.remove(index);
            return;
        }
        let event = entry.next_timer(windowing, TimeDomain::Event, self.passed);
        let processing = entry.next_timer(windowing, TimeDomain::Processing, self.passed);
        self.event.advance(TimeDomain::Event, event, host);
        self.processing.advance(TimeDomain::Processing, processing, host);
    }

    /// Runs due triggers and removes expired windows.
    pub(super) fn on_timer<T>(
        &mut self,
        windowing: &Windowing<T>,
        (domain, time): (TimeDomain, i64),
        now: Now,
        host: &mut impl Host<T, A>,
    ) {
        let passed = self.passed;
        if domain == TimeDomain::Event {
            self.passed = passed.max(time);
        }
        self.entries.retain_mut(|entry| {
            let trigger = windowing.trigger();
            let result = trigger.on_timer((domain, time), passed, entry.window, &mut entry.trigger, now);
            let forgotten =
                domain == windowing.domain() && windowing.forgets(entry.window).is_some_and(|at| at <= time);
            entry.settle(result, forgotten, host);
            if forgotten {
                trigger.clear(entry.window, &mut entry.trigger, now);
            }
            !forgotten && !entry.is_spent(windowing)
        });
        // A trigger may have set timers in both domains.
        self.rearm(windowing, TimeDomain::Event, (domain, time), host);
        self.rearm(windowing, TimeDomain::Processing, (domain, time), host);
        self.disarm_if_empty(host);
    }

    /// Sets a domain's next timer after handling `due`.
    fn rearm<T>(
        &mut self,
        windowing: &Windowing<T>,
        domain: TimeDomain,
        due: (TimeDomain, i64),
        host: &mut impl Host<T, A>,
    ) {
        let next = self.entries.iter().filter_map(|entry| entry.next_timer(windowing, domain, self.passed)).min();
        let armed = match domain {
            TimeDomain::Event => &mut self.event,
            TimeDomain::Processing => &mut self.processing,
        };
        if due.0 == domain && armed.time().is_some_and(|armed| armed <= due.1) {
            armed.replace(domain, next, host);
        } else {
            armed.advance(domain, next, host);
        }
    }

    /// Migrates the windows to a new trigger.
    pub(super) fn change_trigger<T>(&mut self, windowing: &Windowing<T>, now: Now) {
        self.passed = self.passed.max(now.watermark);
        for Entry { window, trigger, .. } in &mut self.entries {
            windowing.trigger().take_over(*window, trigger, now);
        }
        self.wait_anew(windowing);
    }

    /// Resets event time, discarding ended windows and retaining open ones.
    pub(super) fn begin_anew<T>(&mut self, windowing: &Windowing<T>, watermark: i64) {
        let passed = watermark.max(std::mem::replace(&mut self.passed, i64::MIN));
        self.entries.retain(|entry| entry.window.max_timestamp() > passed);
        self.wait_anew(windowing);
    }

    /// Recomputes the timers, which the caller must register.
    fn wait_anew<T>(&mut self, windowing: &Windowing<T>) {
        let next = |domain| {
            let timers = self.entries.iter().filter_map(|entry| entry.next_timer(windowing, domain, self.passed));
            Armed::at(timers.min())
        };
        self.event = next(TimeDomain::Event);
        self.processing = next(TimeDomain::Processing);
    }

    pub(super) fn disarm_if_empty<T>(&mut self, host: &mut impl Host<T, A>) {
        if self.entries.is_empty() {
            self.event.disarm(TimeDomain::Event, host);
            self.processing.disarm(TimeDomain::Processing, host);
        }
    }
}

impl<A> Entry<A> {
    /// Applies a trigger result.
    fn settle<T>(&mut self, result: TriggerResult, last_use: bool, host: &mut impl Host<T, A>) {
        if result.fires() {
            if result.purges() || last_use {
                if let Some(contents) = self.contents.take() {
                    host.emit(self.window, Contents::Given(contents));
                }
            } else if let Some(contents) = &mut self.contents {
                host.emit(self.window, Contents::Kept(contents));
            }
        }
        if result.purges() {
            self.contents = None;
        }
    }

    /// Returns whether the entry can be removed. Sessions retain their bounds for later records.
    fn is_spent<T>(&self, windowing: &Windowing<T>) -> bool {
        let session = matches!(windowing.kind(), Kind::Session { .. });
        self.contents.is_none() && self.trigger.is_empty() && !session
    }

    /// Returns the next trigger or expiry time, if any.
    fn next_timer<T>(&self, windowing: &Windowing<T>, domain: TimeDomain, passed: i64) -> Option<i64> {
        let forget = windowing.forgets(self.window).filter(|_| domain == windowing.domain());
        let trigger = windowing.trigger().next_timer(domain, self.window, &self.trigger, passed);
        trigger.into_iter().chain(forget).min()
    }
}
