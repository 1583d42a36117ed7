//! A window as an interval of time, and the arithmetic of intervals at the edges of `i64`.

use serde::{Deserialize, Serialize};

/// A window from `start` up to, not including, `end`, in milliseconds since the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TimeWindow {
    /// Inclusive start.
    pub start: i64,
    /// Exclusive end.
    pub end: i64,
}

impl TimeWindow {
    /// The global window, distinct from every time window.
    pub const GLOBAL: Self = Self { start: i64::MIN, end: i64::MAX };

    /// Creates a window.
    #[must_use]
    pub const fn new(start: i64, end: i64) -> Self {
        Self { start, end }
    }

    /// Returns whether this is the global window.
    #[must_use]
    #[inline]
    pub fn is_global(self) -> bool {
        self == Self::GLOBAL
    }

    /// Returns the last included millisecond. The window is complete when the watermark reaches it.
    #[must_use]
    #[inline]
    pub fn max_timestamp(self) -> i64 {
        if self.is_global() { i64::MAX } else { self.end.saturating_sub(1) }
    }

    /// Returns whether the windows intersect, and so form one session.
    ///
    /// Adjacent windows stay separate: the first can complete before a record at the second's start is late.
    #[must_use]
    #[inline]
    pub fn overlaps(self, other: Self) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// Returns whether the windows overlap or are adjacent.
    #[must_use]
    pub fn touches(self, other: Self) -> bool {
        self.start <= other.end && other.start <= self.end
    }

    /// Returns the smallest window covering both.
    #[must_use]
    #[inline]
    pub fn cover(self, other: Self) -> Self {
        Self { start: self.start.min(other.start), end: self.end.max(other.end) }
    }

    /// The session of a single record. It is never empty, not even at the end of time.
    #[inline]
    pub(crate) fn session(time: i64, gap: i64) -> Self {
        let start = time.min(i64::MAX - 1);
        Self::new(start, start.saturating_add(gap))
    }

    pub(super) fn clamped(start: i128, end: i128) -> Self {
        Self { start: clamp(start), end: clamp(end) }
    }
}

pub(super) fn clamp(value: i128) -> i64 {
    i64::try_from(value).unwrap_or(if value < 0 { i64::MIN } else { i64::MAX })
}

/// Rounds `time` down to a multiple of `step`, shifted by `offset`.
///
/// `offset` lies in `0..step`; the result may lie below `i64`.
pub(super) fn floor(time: i64, step: i64, offset: i64) -> i128 {
    let above = time.rem_euclid(step) - offset;
    i128::from(time) - i128::from(if above < 0 { above + step } else { above })
}

/// Rounds down like `floor`, for times that may exceed `i64`.
pub(super) fn floor_wide(time: i128, step: i64, offset: i64) -> i128 {
    time - (time - i128::from(offset)).rem_euclid(i128::from(step))
}

/// Rounds `time` up to a multiple of `step`, shifted by `offset`.
pub(super) fn ceil_wide(time: i128, step: i64, offset: i64) -> i128 {
    floor_wide(time + i128::from(step) - 1, step, offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rounded_down_also_before_the_epoch_and_at_the_edges() {
        let table = [
            (0, 10, 0, 0),
            (9, 10, 0, 0),
            (-1, 10, 0, -10),
            (-10, 10, 0, -10),
            (-11, 10, 0, -20),
            (2, 10, 3, -7),
            (3, 10, 3, 3),
            (i64::MAX, 10, 0, i128::from(i64::MAX) - 7),
            (i64::MIN, 10, 0, i128::from(i64::MIN) - 2),
            (i64::MIN, i64::MAX, 0, i128::from(i64::MIN) * 2 + 2 - i128::from(i64::MAX) + i128::from(i64::MAX)),
            (i64::MAX, i64::MAX, i64::MAX - 1, i128::from(i64::MAX) - 1),
            (i64::MAX, 1, 0, i128::from(i64::MAX)),
        ];
        for (time, step, offset, expected) in table {
            assert_eq!(floor(time, step, offset), expected, "{time} {step} {offset}");
            assert_eq!(floor_wide(time.into(), step, offset), expected, "{time} {step} {offset}");
            assert!(ceil_wide(time.into(), step, offset) - expected <= step.into());
        }
        assert_eq!(ceil_wide(11, 10, 3), 13);
        assert_eq!(ceil_wide(13, 10, 3), 13);
    }

    #[test]
    fn adjacent_windows_touch_without_overlap() {
        let window = TimeWindow::new(10, 20);
        let table = [(0, 9, "apart"), (0, 10, "meet"), (0, 11, "overlap"), (12, 13, "overlap"), (20, 30, "meet")];
        for (start, end, how) in table {
            let other = TimeWindow::new(start, end);
            assert_eq!(window.touches(other), how != "apart", "{start}..{end}");
            assert_eq!(window.overlaps(other), how == "overlap", "{start}..{end}");
        }
        assert_eq!(window.cover(TimeWindow::new(15, 30)), TimeWindow::new(10, 30));
    }

    #[test]
    fn max_timestamp_precedes_the_window_end() {
        assert_eq!(TimeWindow::new(0, 10).max_timestamp(), 9);
        assert_eq!(TimeWindow::new(0, i64::MAX).max_timestamp(), i64::MAX - 1);
        assert_eq!(TimeWindow::GLOBAL.max_timestamp(), i64::MAX);
    }
}
