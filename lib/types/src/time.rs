//! Units of time, and the texts of dates and times that `chrono` reads and writes.

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Timelike};
use serde::{Deserialize, Serialize};

use crate::Error;

pub(crate) const DAY_NANOS: i128 = 86_400_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeUnit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
}

impl TimeUnit {
    /// Returns the length of one unit in nanoseconds.
    #[must_use]
    pub fn nanos(self) -> i128 {
        match self {
            Self::Seconds => 1_000_000_000,
            Self::Milliseconds => 1_000_000,
            Self::Microseconds => 1000,
            Self::Nanoseconds => 1,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Seconds => "seconds",
            Self::Milliseconds => "milliseconds",
            Self::Microseconds => "microseconds",
            Self::Nanoseconds => "nanoseconds",
        }
    }

    /// Recognises the visitors of `chrono::serde::ts_seconds` and its siblings.
    pub(crate) fn of_visitor<V>() -> Option<Self> {
        let name = std::any::type_name::<V>().strip_prefix("chrono::")?.strip_suffix("SecondsTimestampVisitor")?;
        let finer = [("Milli", Self::Milliseconds), ("Micro", Self::Microseconds), ("Nano", Self::Nanoseconds)];
        Some(finer.into_iter().find(|(prefix, _)| name.ends_with(prefix)).map_or(Self::Seconds, |(_, unit)| unit))
    }
}

fn date_time(nanos: i128) -> Result<NaiveDateTime, Error> {
    let (seconds, rest) = (nanos.div_euclid(1_000_000_000), nanos.rem_euclid(1_000_000_000));
    let time = seconds.try_into().ok().zip(rest.try_into().ok()).and_then(|(s, n)| DateTime::from_timestamp(s, n));
    time.map(|time| time.naive_utc()).ok_or_else(|| Error::new("the time is infinite, or beyond the year 262,000"))
}

pub(crate) fn timestamp_text(nanos: i128, with_zone: bool) -> Result<String, Error> {
    Ok(format!("{:?}{}", date_time(nanos)?, if with_zone { "Z" } else { "" }))
}

pub(crate) fn date_text(days: i64) -> Result<String, Error> {
    Ok(format!("{:?}", date_time(i128::from(days) * DAY_NANOS)?.date()))
}

pub(crate) fn time_text(nanos: i128) -> Result<String, Error> {
    if !(0..DAY_NANOS).contains(&nanos) {
        return Err(Error::new("the time of day is not between 00:00 and 23:59:59"));
    }
    Ok(format!("{:?}", date_time(nanos)?.time()))
}

/// Returns nanoseconds since 1970. A text without a zone counts as UTC.
pub(crate) fn parse_timestamp(text: &str) -> Option<i128> {
    let zoned = text.parse::<DateTime<FixedOffset>>().map(|time| time.to_utc());
    let time = zoned.or_else(|_| text.parse::<NaiveDateTime>().map(|time| time.and_utc())).ok()?;
    Some(i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos()))
}

/// Returns days since 1970.
pub(crate) fn parse_date(text: &str) -> Option<i64> {
    Some((text.parse::<NaiveDate>().ok()? - DateTime::UNIX_EPOCH.date_naive()).num_days())
}

/// Returns nanoseconds since midnight.
pub(crate) fn parse_time(text: &str) -> Option<i128> {
    let time: NaiveTime = text.parse().ok()?;
    Some(i128::from(time.num_seconds_from_midnight()) * 1_000_000_000 + i128::from(time.nanosecond()))
}
