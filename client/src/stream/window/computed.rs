//! Windows that are computed from each time: days, weeks and months of a time zone, growing windows, and your own.

use std::sync::Arc;
use std::time::Duration;

use chrono::{Datelike, Days, Months, NaiveDate, NaiveTime, TimeDelta, TimeZone};
use tidemill_dataflow::engine::window::{Assigner, CustomWindows, Error, TimeWindow};
use tidemill_dataflow::operator::window::NoSessionGap;

use super::windows::{WindowKind, Windows, millis};

/// Windows whose bounds a function computes.
#[derive(Debug, Clone)]
pub struct ComputedWindows(Result<CustomWindows, Error>);

impl<T> WindowKind<T> for ComputedWindows {
    type Gap = NoSessionGap;

    fn assigner(&self) -> Result<Assigner, Error> {
        self.0.clone().map(|_| Assigner::custom())
    }

    fn into_gap(self) -> NoSessionGap {
        NoSessionGap
    }

    fn custom(&self) -> Option<CustomWindows> {
        self.0.clone().ok()
    }
}

impl Windows<ComputedWindows> {
    fn computed(windows: impl Fn(i64) -> Vec<TimeWindow> + Send + Sync + 'static) -> Self {
        Self::of(ComputedWindows(Ok(CustomWindows(Arc::new(windows)))))
    }

    /// Puts each record into the window that `window` computes from its time. A window that does not contain that time
    /// fails the job.
    ///
    /// ```
    /// use tidemill::{TimeWindow, Windows};
    ///
    /// let halves = Windows::custom(|time| if time < 0 { TimeWindow::new(i64::MIN, 0) } else { TimeWindow::new(0, i64::MAX) });
    /// # let _ = halves;
    /// ```
    pub fn custom(window: impl Fn(i64) -> TimeWindow + Send + Sync + 'static) -> Self {
        Self::computed(move |time| vec![window(time)])
    }

    /// Creates windows that start every `size` and end after each `step`, such as the day so far at each full hour.
    ///
    /// The last window of a period ends with it. A record is added to each of its windows, up to `size / step`.
    #[must_use]
    pub fn cumulating(size: Duration, step: Duration) -> Self {
        let (size, step) = (millis(size), millis(step));
        if let Some((what, value)) = [("size", size), ("step", step)].into_iter().find(|(_, value)| *value == 0) {
            return Self::of(ComputedWindows(Err(Error::NotPositive { what, value })));
        }
        Self::computed(move |time| {
            let passed = time.rem_euclid(size);
            let lengths =
                (passed / step..=(size - 1) / step).map(|steps| (steps * step).saturating_add(step).min(size));
            lengths
                .map(|length| TimeWindow::new(time.saturating_sub(passed), time.saturating_add(length - passed)))
                .collect()
        })
    }

    /// Creates one window for each day of a time zone, such as `chrono_tz::Europe::Berlin`. Days follow daylight saving
    /// time.
    ///
    /// ```
    /// let days = tidemill::Windows::days_in(chrono_tz::Europe::Berlin);
    /// # let _ = days;
    /// ```
    pub fn days_in(zone: impl TimeZone + Send + Sync + 'static) -> Self {
        Self::calendar(zone, Some, |first| first.succ_opt())
    }

    /// Works like [`days_in`](Self::days_in), for weeks from Monday.
    pub fn weeks_in(zone: impl TimeZone + Send + Sync + 'static) -> Self {
        let monday = |day: NaiveDate| day.checked_sub_days(Days::new(day.weekday().num_days_from_monday().into()));
        Self::calendar(zone, monday, |first| first.checked_add_days(Days::new(7)))
    }

    /// Works like [`days_in`](Self::days_in), for months.
    pub fn months_in(zone: impl TimeZone + Send + Sync + 'static) -> Self {
        Self::calendar(zone, |day| day.with_day(1), |first| first.checked_add_months(Months::new(1)))
    }

    /// `first` returns the first day of a day's period, and `next` that of the following period.
    fn calendar(zone: impl TimeZone + Send + Sync + 'static, first: DayStep, next: DayStep) -> Self {
        // An empty window fails the job for a time beyond the calendar.
        Self::custom(move |time| period(&zone, time, first, next).unwrap_or(TimeWindow::new(time, time)))
    }
}

type DayStep = fn(NaiveDate) -> Option<NaiveDate>;

fn period(zone: &impl TimeZone, time: i64, first: DayStep, next: DayStep) -> Option<TimeWindow> {
    // chrono panics within a day of its limits.
    let time = Some(time).filter(|time| time.unsigned_abs() < 8_000_000_000_000_000)?;
    let mut day = first(zone.timestamp_millis_opt(time).single()?.date_naive())?;
    loop {
        let following = next(day)?;
        let window = TimeWindow::new(start_of(zone, day)?, start_of(zone, following)?);
        // A clock that is set back across midnight shows the earlier day again.
        if time < window.end {
            return Some(window);
        }
        day = following;
    }
}

/// Returns the first instant of a day. A change of the clock may skip midnight, or the whole day.
fn start_of(zone: &impl TimeZone, day: NaiveDate) -> Option<i64> {
    let midnight = day.and_time(NaiveTime::MIN);
    let instant =
        |seconds| zone.from_local_datetime(&midnight.checked_add_signed(TimeDelta::seconds(seconds))?).earliest();
    let minute = (0..=48 * 60).find(|minute| instant(minute * 60).is_some())?;
    Some(((minute * 60 - 59).max(0)..=minute * 60).find_map(instant)?.timestamp_millis())
}

#[cfg(test)]
mod tests {
    use chrono_tz::{America, Europe, Pacific};

    use super::*;

    fn hours(windows: &Windows<ComputedWindows>, time: &str) -> Vec<i64> {
        let time = chrono::DateTime::parse_from_rfc3339(time).unwrap().timestamp_millis();
        let windows = windows.kind.0.as_ref().unwrap().0(time);
        assert!(windows.iter().all(|window| (window.start..window.end).contains(&time)));
        windows.iter().map(|window| (window.end - window.start) / 3_600_000).collect()
    }

    #[test]
    fn calendar_windows_follow_the_time_zone() {
        assert_eq!(hours(&Windows::days_in(Europe::Berlin), "2026-03-29T00:00:00+01:00"), [23]);
        assert_eq!(hours(&Windows::days_in(Europe::Berlin), "2026-10-25T23:59:59+01:00"), [25]);
        assert_eq!(hours(&Windows::days_in(America::Sao_Paulo), "2018-11-04T01:00:00-02:00"), [23], "no midnight");
        assert_eq!(hours(&Windows::days_in(Pacific::Apia), "2011-12-29T23:00:00-10:00"), [24], "no next day");
        assert_eq!(
            hours(&Windows::days_in(America::St_Johns), "2006-10-28T23:30:00-03:30"),
            [25],
            "back across midnight"
        );
        assert_eq!(hours(&Windows::weeks_in(Europe::Berlin), "2026-03-29T12:00:00+02:00"), [167]);
        assert_eq!(hours(&Windows::months_in(Europe::Berlin), "2028-02-29T23:00:00+01:00"), [29 * 24]);
    }

    #[test]
    fn cumulating_windows_end_with_their_period() {
        let hour = Duration::from_secs(3600);
        assert_eq!(hours(&Windows::cumulating(24 * hour, 10 * hour), "1969-12-31T10:00:00Z"), [20, 24]);
    }
}
