//! Timer registration for one key's windows.

use serde::{Deserialize, Serialize};

pub use crate::engine::timers::TimeDomain;

/// Current event time and processing time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatermarkAndProcessingTime {
    /// The operator's current watermark; `i64::MIN` when there was none yet.
    pub watermark: i64,
    /// The current processing time.
    pub processing_time: i64,
}

/// Registers timers for the current key.
///
/// # To ensure correctness
/// Duplicate registrations fire once, and delivery consumes a timer. A timer in the past is due when its clock next
/// advances. A registration must live as long as the key's state.
pub trait TimerRegistrar {
    /// Requests a call of `on_timer` at `time`.
    fn register(&mut self, domain: TimeDomain, time: i64);

    /// Deletes a timer. Delivering it anyway is harmless.
    fn delete(&mut self, domain: TimeDomain, time: i64);
}

/// A key's earliest window timer in one domain.
///
/// One timer suffices, because each firing sets the next. A record registers a timer only for an earlier time, so a
/// growing session registers none. `i64::MIN` is reserved for "unset".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EarliestTimer(i64);

impl EarliestTimer {
    pub(super) const NONE: Self = Self(i64::MIN);

    /// Creates a timer that the caller must register.
    pub(super) fn at(wanted: Option<i64>) -> Self {
        wanted.map_or(Self::NONE, |time| Self(time.max(i64::MIN + 1)))
    }

    pub(super) fn time(self) -> Option<i64> {
        (self != Self::NONE).then_some(self.0)
    }

    /// Sets the timer if it is earlier than the one that is set.
    pub(super) fn advance(&mut self, domain: TimeDomain, wanted: Option<i64>, sink: &mut impl TimerRegistrar) {
        let Some(time) = wanted else { return };
        if self.time().is_none_or(|armed| time < armed) {
            self.0 = time.max(i64::MIN + 1);
            sink.register(domain, self.0);
        }
    }

    /// Sets the next timer after the current one has fired.
    pub(super) fn replace(&mut self, domain: TimeDomain, wanted: Option<i64>, sink: &mut impl TimerRegistrar) {
        *self = Self::NONE;
        self.advance(domain, wanted, sink);
    }

    pub(super) fn disarm(&mut self, domain: TimeDomain, sink: &mut impl TimerRegistrar) {
        if let Some(time) = self.time() {
            sink.delete(domain, time);
            *self = Self::NONE;
        }
    }
}
