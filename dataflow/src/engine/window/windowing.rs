//! Applies records and timers to a key's windows according to the job's definition.

use std::fmt;
use std::sync::Arc;

use super::assigner::{Assigner, Kind};
use super::key_layouts::PanesByLayout;
use super::key_panes::KeyPanes;
use super::key_state::{KeyWindowStorage, KeyWindows};
use super::key_windows::KeyWindowEntries;
use super::panes::PaneLayout;
use super::{
    AddRecordOutcome, AnyTrigger, Error, TimeDomain, TimeWindow, WatermarkAndProcessingTime, WindowCallbacks,
    WindowLayout,
};

/// Whether windows may share contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PaneSharingMode {
    /// Overlapping windows share panes. Contents must be mergeable and unchanged by firing.
    Panes,
    /// Each window has separate contents, as evictors require.
    Windows,
}

/// Computes the windows that contain a time.
#[derive(Clone)]
pub struct CustomWindows(pub Arc<dyn Fn(i64) -> Vec<TimeWindow> + Send + Sync>);

impl fmt::Debug for CustomWindows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("custom windows")
    }
}

/// A window definition: assigner, trigger and allowed lateness.
#[derive(Debug, Clone)]
pub struct WindowDefinition<T> {
    assigner: Assigner,
    trigger: AnyTrigger<T>,
    lateness: i64,
    /// Pane layout. `None` if the fast path does not apply.
    panes: Option<PaneLayout>,
    sharing: PaneSharingMode,
    /// Windows that end up to this time were discarded under a shorter lateness.
    discarded: i64,
    /// `None` unless the assigner is custom.
    custom: Option<CustomWindows>,
}

impl<T: Clone> WindowDefinition<T> {
    /// Defines windows retained for `lateness` milliseconds of event time after their end. `None` selects the default
    /// trigger.
    pub fn new(
        assigner: Assigner,
        trigger: Option<AnyTrigger<T>>,
        lateness: i64,
        sharing: PaneSharingMode,
    ) -> Result<Self, Error> {
        if lateness < 0 {
            return Err(Error::NegativeLateness { lateness });
        }
        let panes = match (assigner.kind, &trigger) {
            (Kind::Aligned(aligned), None) => {
                let mut panes = PaneLayout::new(aligned, assigner.domain, lateness);
                panes.merges = sharing == PaneSharingMode::Panes;
                Some(panes).filter(|panes| panes.single() || sharing == PaneSharingMode::Panes)
            }
            (Kind::Aligned(_) | Kind::Session { .. } | Kind::Global | Kind::Custom, _) => None,
        };
        let trigger = trigger.unwrap_or_else(|| match assigner.kind {
            Kind::Global => AnyTrigger::Never,
            Kind::Aligned(_) | Kind::Session { .. } | Kind::Custom => AnyTrigger::default_of(assigner.domain),
        });
        trigger.check()?;
        if matches!(assigner.kind, Kind::Session { .. }) && !trigger.can_merge() {
            return Err(Error::TriggerCannotMerge { trigger: trigger.name() });
        }
        Ok(Self { assigner, trigger, lateness, panes, sharing, discarded: i64::MIN, custom: None })
    }

    /// Sets the function of a [custom](Assigner::custom) assigner.
    #[must_use]
    pub fn with_custom(self, custom: Option<CustomWindows>) -> Self {
        Self { custom, ..self }
    }

    /// Keeps the windows that end up to `time` from gaining a longer lateness, because their contents are gone.
    #[must_use]
    pub fn with_discarded(mut self, time: i64) -> Self {
        self.discarded = time;
        self.panes.iter_mut().for_each(|panes| panes.discarded = time);
        self
    }

    /// Creates tumbling windows of `count` records.
    pub fn count(count: u64) -> Result<Self, Error> {
        Self::new(Assigner::global(), Some(AnyTrigger::Count(count).purging()), 0, PaneSharingMode::Windows)
    }

    /// Puts a record into its windows and emits those that fire at once.
    ///
    /// In processing time the clock decides on the windows, not the timestamp.
    #[inline]
    pub fn add<A: Clone>(
        &self,
        keys: &mut KeyWindows<A>,
        value: T,
        timestamp: i64,
        now: WatermarkAndProcessingTime,
        host: &mut impl WindowCallbacks<T, A>,
    ) -> AddRecordOutcome<T> {
        self.add_with_gap(keys, value, timestamp, 0, now, host)
    }

    /// Adds a record with its own gap, which only dynamic sessions use.
    #[inline]
    pub fn add_with_gap<A: Clone>(
        &self,
        keys: &mut KeyWindows<A>,
        value: T,
        timestamp: i64,
        gap: i64,
        now: WatermarkAndProcessingTime,
        host: &mut impl WindowCallbacks<T, A>,
    ) -> AddRecordOutcome<T> {
        let time = match self.assigner.domain {
            TimeDomain::Event => timestamp,
            TimeDomain::Processing => now.processing_time,
        };
        let Some(panes) = &self.panes else {
            return self.add_to_entries(keys, value, (time, timestamp, gap), now, host);
        };
        if time == i64::MIN {
            return AddRecordOutcome::NoTimestamp(value);
        }
        if matches!(keys.form, KeyWindowStorage::Nothing) {
            keys.form = KeyWindowStorage::Panes(KeyPanes::default());
        }
        match &mut keys.form {
            KeyWindowStorage::Panes(state) => state.add(panes, value, time, now.watermark, host),
            KeyWindowStorage::PanesOfChangedWindows(state) => state.add(panes, value, time, now.watermark, host),
            KeyWindowStorage::Entries(_) | KeyWindowStorage::Nothing => AddRecordOutcome::Foreign(value),
        }
    }

    /// Handles a key's timer: emits due windows and discards expired ones.
    pub fn on_timer<A: Clone>(
        &self,
        keys: &mut KeyWindows<A>,
        domain: TimeDomain,
        time: i64,
        now: WatermarkAndProcessingTime,
        host: &mut impl WindowCallbacks<T, A>,
    ) {
        match (&self.panes, &mut keys.form) {
            (Some(panes), KeyWindowStorage::Panes(state)) if panes.domain == domain => {
                state.on_timer(panes, time, host)
            }
            (Some(panes), KeyWindowStorage::PanesOfChangedWindows(state)) if panes.domain == domain => {
                state.on_timer(panes, time, host);
                if let Some(only) = state.take_only() {
                    keys.form = KeyWindowStorage::Panes(only);
                }
            }
            (None, KeyWindowStorage::Entries(state)) => state.on_timer(self, (domain, time), now, host),
            (
                Some(_),
                KeyWindowStorage::Panes(_) | KeyWindowStorage::PanesOfChangedWindows(_) | KeyWindowStorage::Entries(_),
            )
            | (None, KeyWindowStorage::Panes(_) | KeyWindowStorage::PanesOfChangedWindows(_))
            | (_, KeyWindowStorage::Nothing) => {}
        }
    }

    /// Migrates a key's state from a [compatible](WindowLayout::becomes) layout.
    /// Open windows retain their bounds, unless every new window that they touch contains them. The caller then
    /// registers the [armed](Self::armed) timers.
    pub fn take_over<A: Clone>(
        &self,
        keys: &mut KeyWindows<A>,
        before: &WindowLayout,
        now: WatermarkAndProcessingTime,
        merge: &mut dyn FnMut(&mut A, A),
    ) {
        let old = match before.assigner.kind {
            Kind::Aligned(windows) => Some(PaneLayout::new(windows, before.assigner.domain, before.lateness)),
            Kind::Session { .. } | Kind::Global | Kind::Custom => None,
        };
        let passed = if self.domain() == TimeDomain::Event { now.watermark } else { i64::MIN };
        keys.form =
            match (std::mem::replace(&mut keys.form, KeyWindowStorage::Nothing).into_layouts(), old, &self.panes) {
                (Ok(mut state), Some(old), Some(panes)) if old.windows() != panes.windows() => {
                    state.change(old.windows(), panes, now.watermark, merge);
                    KeyWindowStorage::of_layouts(state)
                }
                (Ok(state), Some(mut old), None) => {
                    old.discarded = self.discarded;
                    KeyWindowStorage::Entries(KeyWindowEntries::of_windows(
                        self,
                        state.windows(&old, passed, merge),
                        now,
                        merge,
                    ))
                }
                (Ok(state), ..) => KeyWindowStorage::of_layouts(state),
                (Err(KeyWindowStorage::Entries(state)), _, Some(panes)) => {
                    KeyWindowStorage::of_layouts(PanesByLayout::of_windows(state.into_windows(), panes, passed, merge))
                }
                (Err(KeyWindowStorage::Entries(mut state)), _, None) => {
                    if let (Kind::Session { gap: Some(old) }, Kind::Session { gap: Some(new) }) =
                        (before.assigner.kind, self.kind())
                        && old != new
                    {
                        state.change_gap(self, new - old, now, merge);
                    } else if before.trigger != self.layout().trigger {
                        state.change_trigger(self, now);
                    }
                    KeyWindowStorage::Entries(state)
                }
                (Err(form), ..) => form,
            };
    }

    /// Resets a key's event time, discarding windows that had ended at `watermark`.
    pub fn begin_anew<A: Clone>(&self, keys: &mut KeyWindows<A>, watermark: i64, merge: &mut dyn FnMut(&mut A, A)) {
        if self.assigner.domain == TimeDomain::Processing {
            return;
        }
        keys.form = match (std::mem::replace(&mut keys.form, KeyWindowStorage::Nothing).into_layouts(), &self.panes) {
            (Ok(mut state), panes) => {
                panes.iter().for_each(|panes| state.begin_anew(panes, watermark, merge));
                KeyWindowStorage::of_layouts(state)
            }
            (Err(KeyWindowStorage::Entries(mut state)), _) => {
                state.begin_anew(self, watermark);
                KeyWindowStorage::Entries(state)
            }
            (Err(form), _) => form,
        };
    }

    /// Returns whether the state matches this definition. Call after a restore.
    #[must_use]
    pub fn fits<A>(&self, keys: &KeyWindows<A>) -> bool {
        match &keys.form {
            KeyWindowStorage::Nothing => true,
            KeyWindowStorage::Panes(state) => self.panes.as_ref().is_some_and(|panes| state.fits(panes)),
            KeyWindowStorage::PanesOfChangedWindows(state) => {
                self.panes.as_ref().is_some_and(|panes| state.fits(panes))
            }
            KeyWindowStorage::Entries(_) => self.panes.is_none(),
        }
    }

    /// Returns the pending timers, to register again after a restore.
    #[must_use]
    pub fn armed<A>(&self, keys: &KeyWindows<A>) -> Vec<(TimeDomain, i64)> {
        match &keys.form {
            KeyWindowStorage::Nothing => Vec::new(),
            KeyWindowStorage::Panes(state) => state.armed().map(|time| (self.assigner.domain, time)).collect(),
            KeyWindowStorage::PanesOfChangedWindows(state) => {
                state.armed().map(|time| (self.assigner.domain, time)).collect()
            }
            KeyWindowStorage::Entries(state) => state.armed().collect(),
        }
    }

    fn add_to_entries<A>(
        &self,
        keys: &mut KeyWindows<A>,
        value: T,
        (time, timestamp, gap): (i64, i64, i64),
        now: WatermarkAndProcessingTime,
        host: &mut impl WindowCallbacks<T, A>,
    ) -> AddRecordOutcome<T> {
        let gap = self.gap(gap);
        if gap <= 0 {
            return AddRecordOutcome::BadGap(value);
        }
        if time == i64::MIN && self.assigner.kind != Kind::Global {
            return AddRecordOutcome::NoTimestamp(value);
        }
        if matches!(keys.form, KeyWindowStorage::Nothing) {
            keys.form = KeyWindowStorage::Entries(KeyWindowEntries::default());
        }
        match &mut keys.form {
            KeyWindowStorage::Entries(state) => state.add(self, value, (time, timestamp, gap), now, host),
            KeyWindowStorage::Panes(_) | KeyWindowStorage::PanesOfChangedWindows(_) | KeyWindowStorage::Nothing => {
                AddRecordOutcome::Foreign(value)
            }
        }
    }
}

impl<T> WindowDefinition<T> {
    /// Returns the time domain that ends the windows.
    #[must_use]
    pub fn domain(&self) -> TimeDomain {
        self.assigner.domain
    }

    /// Returns the definition to store with the state.
    #[must_use]
    pub fn layout(&self) -> WindowLayout {
        let trigger = self.panes.is_none().then(|| format!("{:?}", self.trigger));
        WindowLayout { assigner: self.assigner, lateness: self.lateness, trigger }
    }

    /// Returns the pane layout, if these are event-time windows that use panes.
    pub(crate) fn panes(&self) -> Option<PaneLayout> {
        self.panes.filter(|panes| panes.domain == TimeDomain::Event)
    }

    /// Whether these are sessions of event time that fire once, at their end.
    pub(crate) fn has_plain_sessions(&self) -> bool {
        let fires_once = matches!(self.trigger, AnyTrigger::EventTime) && self.lateness == 0;
        matches!(self.assigner.kind, Kind::Session { .. }) && self.domain() == TimeDomain::Event && fires_once
    }

    /// Returns the effective session gap for a record with the gap `own`.
    #[inline(always)]
    pub(crate) fn gap(&self, own: i64) -> i64 {
        match self.assigner.kind {
            Kind::Session { gap: fixed } => fixed.unwrap_or(own),
            Kind::Aligned(_) | Kind::Global | Kind::Custom => 1,
        }
    }

    /// Returns whether the window is global, so that triggers may fire indefinitely.
    #[must_use]
    pub fn is_endless(&self) -> bool {
        self.assigner.kind == Kind::Global
    }

    /// Returns whether the trigger is user-defined.
    #[must_use]
    pub fn has_custom_trigger(&self) -> bool {
        self.trigger.is_custom()
    }

    pub(crate) fn discarded(&self) -> i64 {
        self.discarded
    }

    /// Returns whether the contents of equal windows can be merged.
    pub(super) fn merges(&self) -> bool {
        self.sharing == PaneSharingMode::Panes
    }

    /// Returns a time's custom windows, or `None` if one of them does not contain it.
    pub(super) fn custom_windows(&self, time: i64) -> Option<Vec<TimeWindow>> {
        let windows = (self.custom.as_ref()?.0)(time);
        windows
            .iter()
            .all(|window| window.start <= time && (time < window.end || window.end == i64::MAX))
            .then_some(windows)
    }

    pub(super) fn kind(&self) -> Kind {
        self.assigner.kind
    }

    pub(super) fn trigger(&self) -> &AnyTrigger<T> {
        &self.trigger
    }

    /// Returns a window's expiry, or `None` for never.
    pub(super) fn forgets(&self, window: TimeWindow) -> Option<i64> {
        let lateness = match self.assigner.domain {
            TimeDomain::Event if window.max_timestamp() > self.discarded => self.lateness,
            TimeDomain::Event | TimeDomain::Processing => 0,
        };
        Some(window.max_timestamp().saturating_add(lateness)).filter(|time| *time < i64::MAX)
    }

    /// Returns whether an event-time window has expired and accepts no more records.
    pub(super) fn is_late(&self, window: TimeWindow, now: WatermarkAndProcessingTime) -> bool {
        self.assigner.domain == TimeDomain::Event && self.forgets(window).unwrap_or(i64::MAX) <= now.watermark
    }
}
