//! Per-window trigger state.

use serde::{Deserialize, Serialize};

use super::time_window::{clamp, floor};
use super::{CustomState, TimeDomain};

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) enum TriggerState {
    #[default]
    Empty,
    /// Records since the last firing.
    Count(u64),
    NextFire(i64),
    /// Reference position of a delta trigger.
    Last(f64),
    Custom(Box<CustomState>),
}

impl TriggerState {
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Custom(state) => state.is_empty(),
            Self::Count(_) | Self::NextFire(_) | Self::Last(_) => false,
        }
    }

    pub(super) fn count(&self) -> u64 {
        match self {
            Self::Count(count) => *count,
            Self::Empty | Self::NextFire(_) | Self::Last(_) | Self::Custom(_) => 0,
        }
    }

    /// Increments the count. At the limit, resets it and returns `true`.
    pub(super) fn count_up_to(&mut self, limit: u64) -> bool {
        let count = self.count().saturating_add(1);
        let full = count >= limit;
        *self = if full { Self::Empty } else { Self::Count(count) };
        full
    }

    /// Schedules the first firing at the next multiple of `interval`, capped at `end` unless that has passed.
    pub(super) fn plan(&mut self, interval: i64, time: i64, end: i64) {
        if self.next_fire().is_none() {
            let next = clamp(floor(time, interval, 0) + i128::from(interval));
            *self = Self::NextFire(if end < time { next } else { next.min(end) });
        }
    }

    /// Returns whether a firing is due, and schedules the next one, if any.
    pub(super) fn take_planned(&mut self, time: i64, interval: Option<i64>, end: i64) -> bool {
        let Some(planned) = self.next_fire().filter(|planned| *planned <= time) else { return false };
        let next = interval.map(|interval| planned.saturating_add(interval).min(end)).filter(|next| *next > planned);
        *self = next.map_or(Self::Empty, Self::NextFire);
        true
    }

    /// Returns whether `position` is beyond the threshold. Such a position, or the first, becomes the reference.
    pub(super) fn move_to(&mut self, position: f64, threshold: f64) -> bool {
        let far = match self {
            Self::Last(last) => (position - *last).abs() > threshold,
            Self::Empty | Self::Count(_) | Self::NextFire(_) | Self::Custom(_) => {
                *self = Self::Last(position);
                return false;
            }
        };
        if far {
            *self = Self::Last(position);
        }
        far
    }

    pub(super) fn next_custom_timer(&self, domain: TimeDomain) -> Option<i64> {
        match self {
            Self::Custom(state) => state.next_timer(domain),
            Self::Empty | Self::Count(_) | Self::NextFire(_) | Self::Last(_) => None,
        }
    }

    pub(super) fn next_fire(&self) -> Option<i64> {
        match self {
            Self::NextFire(time) => Some(*time),
            Self::Empty | Self::Count(_) | Self::Last(_) | Self::Custom(_) => None,
        }
    }

    /// Returns the user-defined trigger's state, creating it if absent.
    pub(super) fn custom(&mut self) -> &mut CustomState {
        if !matches!(self, Self::Custom(_)) {
            *self = Self::Custom(Box::default());
        }
        match self {
            Self::Custom(state) => state,
            Self::Empty | Self::Count(_) | Self::NextFire(_) | Self::Last(_) => unreachable!("it was made above"),
        }
    }
}
