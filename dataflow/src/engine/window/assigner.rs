//! Assigners: which windows a record belongs to.

use serde::{Deserialize, Serialize};

use super::time_window::floor;
use super::{Error, TimeDomain, TimeWindow, positive};

/// Assigns records to windows. Validated on construction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigner {
    pub(super) domain: TimeDomain,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    /// Fixed-size windows at regular intervals. Tumbling windows have a slide equal to their size.
    Aligned(AlignedWindows),
    /// Session windows. `None`: each record supplies its gap.
    Session { gap: Option<i64> },
    /// One window for everything.
    Global,
    /// Windows that a function of the program computes from each time.
    Custom,
}

/// Windows of `size` that start at each multiple of `slide`, moved by `offset`.
///
/// Invariant: size and slide are positive, `0 <= offset < slide`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AlignedWindows {
    pub(super) size: i64,
    pub(super) slide: i64,
    pub(super) offset: i64,
}

impl Assigner {
    /// Creates tumbling event-time windows of `size`, shifted by `offset`.
    ///
    /// # Errors
    /// The size is not positive, or the offset not smaller than it.
    pub fn tumbling(size: i64, offset: i64) -> Result<Self, Error> {
        positive("size", size)?;
        Self::aligned(size, size, offset)
    }

    /// Creates event-time windows of `size` that start every `slide`, shifted by `offset`.
    ///
    /// A slide below the size makes windows overlap. A larger slide leaves some records without a window.
    ///
    /// # Errors
    /// The size or the slide is not positive, or the offset not smaller than the slide.
    pub fn sliding(size: i64, slide: i64, offset: i64) -> Result<Self, Error> {
        positive("size", size)?;
        positive("slide", slide)?;
        Self::aligned(size, slide, offset)
    }

    /// Creates event-time sessions that end after `gap` without records.
    ///
    /// # Errors
    /// The gap is not positive.
    pub fn session(gap: i64) -> Result<Self, Error> {
        let gap = Some(positive("gap", gap)?);
        Ok(Self { domain: TimeDomain::Event, kind: Kind::Session { gap } })
    }

    /// Creates event-time sessions with a gap supplied by each record.
    #[must_use]
    pub fn dynamic_session() -> Self {
        Self { domain: TimeDomain::Event, kind: Kind::Session { gap: None } }
    }

    /// Creates the global window, which fires only through a trigger.
    #[must_use]
    pub fn global() -> Self {
        Self { domain: TimeDomain::Event, kind: Kind::Global }
    }

    /// Creates windows that [`WindowDefinition::with_custom`](super::WindowDefinition::with_custom) defines.
    #[must_use]
    pub fn custom() -> Self {
        Self { domain: TimeDomain::Event, kind: Kind::Custom }
    }

    /// Returns whether records without an event time have no window.
    #[must_use]
    pub fn requires_time(&self) -> bool {
        self.domain == TimeDomain::Event && self.kind != Kind::Global
    }

    /// Switches to processing time.
    #[must_use]
    pub fn in_processing_time(self) -> Self {
        Self { domain: TimeDomain::Processing, ..self }
    }

    /// Returns the time domain that assigns records and ends windows.
    #[must_use]
    pub fn domain(&self) -> TimeDomain {
        self.domain
    }

    /// Returns whether windows can merge.
    #[must_use]
    pub fn merges(&self) -> bool {
        matches!(self.kind, Kind::Session { .. })
    }

    fn aligned(size: i64, slide: i64, offset: i64) -> Result<Self, Error> {
        if offset.unsigned_abs() >= slide.unsigned_abs() {
            return Err(Error::OffsetTooLarge { offset, limit: slide });
        }
        let offset = offset.rem_euclid(slide);
        Ok(Self { domain: TimeDomain::Event, kind: Kind::Aligned(AlignedWindows { size, slide, offset }) })
    }
}

impl AlignedWindows {
    /// Returns the windows that contain `time`, earliest first.
    pub(super) fn windows(self, time: i64) -> impl Iterator<Item = TimeWindow> + Clone {
        let size = i128::from(self.size);
        let slide = i128::from(self.slide);
        let last = floor(time, self.slide, self.offset);
        // Count the slides between the first and last window that contain `time`.
        let room = last + size - 1 - i128::from(time);
        let earlier = if room < 0 { -1 } else { room / slide };
        let mut start = last - earlier * slide;
        std::iter::from_fn(move || {
            let window = (start <= last).then(|| TimeWindow::clamped(start, start + size))?;
            start += slide;
            Some(window)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn windows(assigner: Assigner, time: i64) -> Vec<(i64, i64)> {
        let Kind::Aligned(aligned) = assigner.kind else { panic!("not aligned") };
        aligned.windows(time).map(|window| (window.start, window.end)).collect()
    }

    #[test]
    fn a_time_is_in_one_tumbling_window() {
        let table = [
            (10, 0, 0, (0, 10)),
            (10, 0, 9, (0, 10)),
            (10, 0, -1, (-10, 0)),
            (10, 3, 2, (-7, 3)),
            (10, -3, 7, (7, 17)),
            (10, 0, i64::MAX, (i64::MAX - 7, i64::MAX)),
            (10, 0, i64::MIN + 1, (i64::MIN, i64::MIN + 8)),
            (i64::MAX, 0, -1, (-i64::MAX, 0)),
            (i64::MAX, 0, i64::MAX, (i64::MAX, i64::MAX)),
        ];
        for (size, offset, time, window) in table {
            assert_eq!(windows(Assigner::tumbling(size, offset).unwrap(), time), [window], "{size} {offset} {time}");
        }
    }

    #[test]
    fn a_time_is_in_all_sliding_windows_that_cover_it() {
        let table = [
            (10, 5, 0, 7, vec![(0, 10), (5, 15)]),
            (10, 5, 0, -1, vec![(-10, 0), (-5, 5)]),
            (10, 4, 1, 9, vec![(1, 11), (5, 15), (9, 19)]),
            (3, 10, 0, 12, vec![(10, 13)]),
            (3, 10, 0, 13, vec![]),
            (4, 2, 0, i64::MIN + 1, vec![(i64::MIN, i64::MIN + 2), (i64::MIN, i64::MIN + 4)]),
        ];
        for (size, slide, offset, time, expected) in table {
            let assigner = Assigner::sliding(size, slide, offset).unwrap();
            assert_eq!(windows(assigner, time), expected, "{size} {slide} {offset} {time}");
        }
    }

    #[test]
    fn invalid_windows_are_refused_with_the_allowed_range() {
        let table = [
            (Assigner::tumbling(0, 0), "invalid size of a window: 0; use a positive value"),
            (Assigner::tumbling(-1, 0), "invalid size of a window: -1; use a positive value"),
            (Assigner::sliding(5, 0, 0), "invalid slide of a window: 0; use a positive value"),
            (Assigner::sliding(i64::MIN, 1, 0), "invalid size of a window: -9223372036854775808; use a positive value"),
            (Assigner::session(0), "invalid gap of a window: 0; use a positive value"),
            (Assigner::tumbling(10, 10), "invalid offset of a window: 10; use a value strictly between -10 and 10"),
            (Assigner::sliding(10, 5, -5), "invalid offset of a window: -5; use a value strictly between -5 and 5"),
        ];
        for (result, message) in table {
            assert_eq!(result.unwrap_err().to_string(), message);
        }
        assert!(Assigner::tumbling(10, i64::MIN).is_err());
        assert!(Assigner::tumbling(10, -9).is_ok() && Assigner::sliding(10, 5, 4).is_ok());
    }
}
