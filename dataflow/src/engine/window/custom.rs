//! Interface and state of user-defined triggers.

use serde::{Deserialize, Serialize};

use super::{TimeDomain, TimeWindow, TriggerResult, WatermarkAndProcessingTime};

/// A user-defined rule for when windows fire.
///
/// # To ensure correctness
/// Keep all state in the context. One trigger serves all keys and windows, and only the context's state is
/// checkpointed.
pub trait Trigger<T>: Send + Sync {
    /// Handles a record added to the window.
    fn on_element(
        &self,
        value: &T,
        timestamp: i64,
        window: TimeWindow,
        context: &mut TriggerContext<'_>,
    ) -> TriggerResult;

    /// Handles an event-time timer that this trigger set for the window.
    fn on_event_time(&self, _time: i64, _window: TimeWindow, _context: &mut TriggerContext<'_>) -> TriggerResult {
        TriggerResult::Continue
    }

    /// Handles a processing-time timer that this trigger set for the window.
    fn on_processing_time(&self, _time: i64, _window: TimeWindow, _context: &mut TriggerContext<'_>) -> TriggerResult {
        TriggerResult::Continue
    }

    /// Returns whether [`Trigger::on_merge`] supports session windows.
    fn can_merge(&self) -> bool {
        false
    }

    /// Handles a merge. The context holds the earliest window's state, and `others` the rest in order. Their timers are
    /// cancelled.
    fn on_merge(&self, _window: TimeWindow, _others: &[CustomState], _context: &mut TriggerContext<'_>) {}

    /// Handles the removal of the window and its state.
    fn clear(&self, _window: TimeWindow, _context: &mut TriggerContext<'_>) {}
}

/// Per-window state of a user-defined trigger.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct CustomState {
    /// A counter for the trigger's use.
    pub count: u64,
    /// A number for the trigger's use.
    pub number: Option<f64>,
    /// Other state, encoded by the trigger.
    pub bytes: Vec<u8>,
    /// Invariant: sorted and unique.
    timers: Vec<(TimeDomain, i64)>,
}

impl CustomState {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn next_timer(&self, domain: TimeDomain) -> Option<i64> {
        self.timers.iter().find(|timer| timer.0 == domain).map(|timer| timer.1)
    }

    /// Removes and returns the earliest timer up to this time.
    pub(super) fn take_due(&mut self, domain: TimeDomain, time: i64) -> Option<i64> {
        let index = self.timers.iter().position(|timer| timer.0 == domain && timer.1 <= time)?;
        Some(self.timers.remove(index).1)
    }

    /// Removes and returns all timers in this domain, in order.
    pub(super) fn take_all(&mut self, domain: TimeDomain) -> Vec<i64> {
        let taken = self.timers.iter().filter(|timer| timer.0 == domain).map(|timer| timer.1).collect();
        self.timers.retain(|timer| timer.0 != domain);
        taken
    }

    pub(super) fn clear_timers(&mut self) {
        self.timers.clear();
    }
}

/// A trigger's access to state, time and timers.
#[derive(Debug)]
pub struct TriggerContext<'a> {
    /// The trigger's state for this window.
    pub state: &'a mut CustomState,
    pub(super) now: WatermarkAndProcessingTime,
}

impl TriggerContext<'_> {
    /// The current watermark.
    #[must_use]
    pub fn watermark(&self) -> i64 {
        self.now.watermark
    }

    /// The current processing time.
    #[must_use]
    pub fn processing_time(&self) -> i64 {
        self.now.processing_time
    }

    /// Registers a timer for this window.
    pub fn register(&mut self, domain: TimeDomain, time: i64) {
        if let Err(index) = self.state.timers.binary_search(&(domain, time)) {
            self.state.timers.insert(index, (domain, time));
        }
    }

    /// Deletes a timer.
    pub fn delete(&mut self, domain: TimeDomain, time: i64) {
        if let Ok(index) = self.state.timers.binary_search(&(domain, time)) {
            self.state.timers.remove(index);
        }
    }
}
