//! The calendar, time zones, and the standard spelling of dates and times.

use jiff::civil::{Date, DateTime};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};

use crate::{Error, Result, refuse};

/// Lengths in microseconds.
pub const MILLISECOND: i64 = 1_000;
pub const SECOND: i64 = 1_000 * MILLISECOND;
pub const MINUTE: i64 = 60 * SECOND;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;

/// The most digits of a second.
pub const DIGITS_MAX: u8 = 6;

const EPOCH: DateTime = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);

/// The years 0 to 9999.
const RANGE: std::ops::Range<i64> = -719_528 * DAY..2_932_897 * DAY;

pub fn now() -> i64 {
    truncate(Timestamp::now().as_microsecond(), 3)
}

#[cold]
pub fn out_of_range() -> Error {
    Error::new("cannot represent a time outside the years 0 to 9999; check its unit")
}

/// Checks a computed timestamp. `None` is an overflow.
#[inline]
pub fn checked(micros: Option<i64>) -> Result<i64> {
    micros.filter(|micros| RANGE.contains(micros)).ok_or_else(out_of_range)
}

pub fn to_civil(micros: i64) -> Result<DateTime> {
    EPOCH.checked_add(SignedDuration::from_micros(micros)).map_err(|_| out_of_range())
}

pub fn from_civil(time: DateTime) -> i64 {
    let since = time.duration_since(EPOCH);
    since.as_secs() * SECOND + i64::from(since.subsec_micros())
}

/// Returns the start of a day, or `None` if the calendar lacks that day.
#[inline(always)]
pub fn start_of_day(year: i64, month: i64, day: i64) -> Option<i64> {
    /// From the first of March of the year 0 to 1970.
    const DAYS_TO_EPOCH: i64 = 719_468;
    if !matches!((year, month, day), (0..=9999, 1..=12, 1..=28)) {
        Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()?;
    }
    // A year that begins in March has its leap day last, and 153 days in each five months.
    let (year, months) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let centuries = year.div_euclid(100);
    let leap_days = (year >> 2) - centuries + (centuries >> 2);
    Some((365 * year + leap_days + (153 * months + 2) / 5 + day - 1 - DAYS_TO_EPOCH) * DAY)
}

/// Returns the time since midnight, or `None` if no clock shows it.
#[inline]
pub fn time_of_day(hour: i64, minute: i64, second: i64) -> Option<i64> {
    (hour < 24 && minute < 60 && second < 60).then(|| hour * HOUR + minute * MINUTE + second * SECOND)
}

/// Works like [`time_of_day`], and also takes `24:00:00` and a leap second.
pub(super) fn lenient_time_of_day(hour: i64, minute: i64, second: i64) -> Option<i64> {
    match (hour, minute, second) {
        (24, 0, 0) => Some(DAY),
        (_, _, 60) => Some(time_of_day(hour, minute, 0)? + MINUTE),
        _ => time_of_day(hour, minute, second),
    }
}

/// Ends on the month's last day if the month is too short.
pub fn add_months(micros: i64, months: i64) -> Result<i64> {
    let span = Span::new().try_months(months).map_err(|_| out_of_range())?;
    checked(to_civil(micros)?.checked_add(span).ok().map(from_civil))
}

#[inline(always)]
pub fn truncate(micros: i64, digits: u8) -> i64 {
    // A constant divisor needs no division.
    match digits {
        3 => micros - micros.rem_euclid(MILLISECOND),
        DIGITS_MAX.. => micros,
        _ => micros - micros.rem_euclid(10_i64.pow((DIGITS_MAX - digits).into())),
    }
}

/// The unread part of a date or time.
pub(super) struct Scanner<'a>(pub(super) &'a [u8]);

impl Scanner<'_> {
    #[inline(always)]
    pub(super) fn eat(&mut self, wanted: &[u8]) -> bool {
        self.0.strip_prefix(wanted).map(|rest| self.0 = rest).is_some()
    }

    /// Reads a number of up to `most` digits. Returns it with the count of its digits.
    #[inline(always)]
    pub(super) fn digits(&mut self, most: usize) -> Option<(i64, usize)> {
        let (mut number, mut count) = (0, 0);
        while count < most
            && let Some(digit @ b'0'..=b'9') = self.0.get(count)
        {
            (number, count) = (number * 10 + i64::from(digit - b'0'), count + 1);
        }
        self.0 = &self.0[count..];
        (count > 0).then_some((number, count))
    }

    #[inline(always)]
    pub(super) fn number(&mut self, most: usize) -> Option<i64> {
        self.digits(most).map(|(number, _)| number)
    }

    #[inline(always)]
    fn after(&mut self, separator: &[u8]) -> Option<i64> {
        self.eat(separator).then(|| self.number(2))?
    }

    /// Reads the digits behind a second's point, as microseconds.
    #[inline(always)]
    pub(super) fn fraction(&mut self, most: usize) -> Option<i64> {
        let (number, count) = self.digits(most.min(9))?;
        Some((count..9).fold(number, |number, _| number * 10) / 1_000)
    }

    #[inline(always)]
    fn time(&mut self) -> Option<i64> {
        let (hour, minute) = (self.number(2)?, self.after(b":")?);
        let second = if self.0.starts_with(b":") { self.after(b":")? } else { 0 };
        Some(time_of_day(hour, minute, second)? + if self.eat(b".") { self.fraction(9)? } else { 0 })
    }

    /// Reads `Z`, `+01`, `+0100` or `+01:00`.
    pub(super) fn offset(&mut self) -> Option<i64> {
        if self.eat(b"Z") {
            return Some(0);
        }
        let sign = if self.eat(b"-") { -1 } else { self.eat(b"+").then_some(1)? };
        let hours = self.number(2)?;
        let minutes = if self.eat(b":") { self.number(2)? } else { self.number(2).unwrap_or(0) };
        Some(sign * time_of_day(hours, minutes, 0)?)
    }
}

pub fn parse_time(text: &str) -> Option<i64> {
    let mut scanner = Scanner(text.as_bytes());
    scanner.time().filter(|_| scanner.0.is_empty())
}

/// Reads the spellings `2026-03-01 10:20:30` and `2026-03-01T10:20:30.123` by their fixed places. `None`: the text needs
/// [`parse_timestamp`].
pub fn parse_plain_timestamp(text: &str) -> Option<i64> {
    let (head, fraction) = text.as_bytes().split_first_chunk::<19>()?;
    let digit = |byte: u8| Some(i64::from(byte.wrapping_sub(b'0'))).filter(|digit| *digit < 10);
    let century = 10 * digit(head[0])? + digit(head[1])?;
    let [year, month, day] = digit_pairs(*head[2..].first_chunk()?, *b"00-00-00")?;
    let [hour, minute, second] = digit_pairs(*head.last_chunk()?, *b"00:00:00")?;
    let micros = match fraction {
        _ if !matches!(head[10], b' ' | b'T') => return None,
        [] => 0,
        [b'.', first, middle, last] => (100 * digit(*first)? + 10 * digit(*middle)? + digit(*last)?) * MILLISECOND,
        [b'.', digits @ ..] if (1..=6).contains(&digits.len()) => {
            let mut micros = 0;
            for (byte, unit) in digits.iter().zip([100_000, 10_000, 1_000, 100, 10, 1]) {
                micros += digit(*byte)? * unit;
            }
            micros
        }
        _ => return None,
    };
    Some(start_of_day(100 * century + year, month, day)? + time_of_day(hour, minute, second)? + micros)
}

/// Reads three numbers of two digits, which have the separators of `zeros` between them.
///
/// The difference from `zeros` leaves each digit's value in its byte. Adding `SLACK` then sets the high bit of a byte
/// that is above 9 at a digit, or above 0 at a separator.
#[inline(always)]
fn digit_pairs(text: [u8; 8], zeros: [u8; 8]) -> Option<[i64; 3]> {
    const SLACK: u64 = 0x7676_7f76_767f_7676;
    const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
    let digits = u64::from_le_bytes(text) ^ u64::from_le_bytes(zeros);
    if (digits.wrapping_add(SLACK) | digits) & HIGH_BITS != 0 {
        return None;
    }
    let pairs = (10 * digits + (digits >> 8)).to_le_bytes();
    Some([pairs[0].into(), pairs[3].into(), pairs[6].into()])
}

/// Reads a date with an optional time, in SQL's or ISO 8601's spelling. Returns the clock's time, and the offset from
/// UTC if the text has one.
pub fn parse_timestamp(text: &str) -> Option<(i64, Option<i64>)> {
    let mut scanner = Scanner(text.as_bytes());
    let (year, _) = scanner.digits(4).filter(|(_, count)| *count == 4)?;
    let day = start_of_day(year, scanner.after(b"-")?, scanner.after(b"-")?)?;
    if !scanner.eat(b" ") && !scanner.eat(b"T") {
        return scanner.0.is_empty().then_some((day, None));
    }
    let time = day + scanner.time()?;
    scanner.eat(b" ");
    let offset = if scanner.0.is_empty() { None } else { Some(scanner.offset()?) };
    scanner.0.is_empty().then_some((time, offset))
}

/// Reads JDBC's spelling, which Flink tries when a text does not match its pattern.
pub(crate) fn parse_jdbc_timestamp(text: &str) -> Option<i64> {
    let mut scanner = Scanner(text.as_bytes());
    let (year, _) = scanner.digits(4).filter(|(_, count)| *count == 4)?;
    let mut time = start_of_day(year, scanner.after(b"-")?, scanner.after(b"-")?)?;
    if scanner.eat(b" ") {
        time += lenient_time_of_day(scanner.number(2)?, scanner.after(b":")?, scanner.after(b":")?)?;
        time += if scanner.eat(b".") { scanner.fraction(9).unwrap_or(0) } else { 0 };
    }
    (scanner.0.is_empty() && RANGE.contains(&time)).then_some(time)
}

/// Reads the date before a text's first space, which may lack its day and month. Returns the day's start.
pub(crate) fn parse_leading_date(text: &str) -> Option<i64> {
    let mut scanner = Scanner(text.split(' ').next()?.as_bytes());
    let (year, _) = scanner.digits(4).filter(|(_, count)| *count == 4)?;
    let mut part = || if scanner.0.is_empty() { Some(1) } else { scanner.after(b"-") };
    start_of_day(year, part()?, part()?).filter(|_| scanner.0.is_empty())
}

/// The zone in which `TIMESTAMP_LTZ` meets the calendar.
#[derive(Debug, Clone)]
pub struct Zone(TimeZone);

impl Zone {
    pub const UTC: Self = Self(TimeZone::UTC);

    /// Takes a name such as `Europe/Berlin`, or an offset such as `GMT+08:00`.
    pub fn named(name: &str) -> Result<Self> {
        let mut scanner = Scanner(name.as_bytes());
        let _ = scanner.eat(b"GMT") || scanner.eat(b"UTC");
        let offset = if scanner.0.is_empty() && !name.is_empty() { Some(0) } else { scanner.offset() };
        let offset = offset.filter(|_| scanner.0.is_empty()).and_then(|offset| i32::try_from(offset / SECOND).ok());
        let fixed = offset.and_then(|seconds| Offset::from_seconds(seconds).ok()).map(TimeZone::fixed);
        match fixed.or_else(|| TimeZone::get(name).ok()) {
            Some(zone) => Ok(Self(zone)),
            None => refuse!("unknown time zone {name:?}; use a name such as Europe/Berlin, or GMT+01:00"),
        }
    }

    /// Returns the name of this machine's zone, or its present offset if the zone has no name.
    pub fn system_name() -> String {
        let zone = TimeZone::system();
        let minutes = zone.to_offset(Timestamp::now()).seconds() / 60;
        let offset =
            || format!("GMT{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60);
        zone.iana_name().map_or_else(offset, str::to_owned)
    }

    pub fn offset_at(&self, instant: i64) -> i64 {
        let nearest = if instant < 0 { Timestamp::MIN } else { Timestamp::MAX };
        i64::from(self.0.to_offset(Timestamp::from_microsecond(instant).unwrap_or(nearest)).seconds()) * SECOND
    }

    /// Returns the zone's offsets since 1980.
    pub fn offsets(&self) -> Vec<i64> {
        const CHANGES_MAX: usize = 200;
        let start = 3_652 * DAY;
        let changes = self.0.following(Timestamp::from_microsecond(start).unwrap_or_default()).take(CHANGES_MAX);
        let mut offsets: Vec<_> = changes.map(|change| i64::from(change.offset().seconds()) * SECOND).collect();
        offsets.push(self.offset_at(start));
        offsets.sort_unstable();
        offsets.dedup();
        offsets
    }

    pub fn to_local(&self, instant: i64) -> i64 {
        instant + self.offset_at(instant)
    }

    /// Returns the first instant at which the clock shows `local`. A skipped time moves forward.
    pub fn to_instant(&self, local: i64) -> i64 {
        self.resolve(local, false)
    }

    /// Returns the last instant at which the clock shows `local`.
    pub fn to_last_instant(&self, local: i64) -> i64 {
        self.resolve(local, true)
    }

    fn resolve(&self, local: i64, is_last: bool) -> i64 {
        let choices = to_civil(local).ok().map(|time| self.0.to_ambiguous_timestamp(time));
        let instant = choices.and_then(|choices| if is_last { choices.later() } else { choices.compatible() }.ok());
        instant.map_or_else(|| local - self.offset_at(local), Timestamp::as_microsecond)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_time_agree() {
        let time = 20_513 * DAY + 9 * HOUR + 5 * MINUTE;
        for text in ["2026-03-01 09:05:00", "2026-3-1 9:5", "2026-03-01T09:05:00.000000000"] {
            assert_eq!(parse_timestamp(text), Some((time, None)), "{text}");
        }
        for text in ["2026-03-01T09:05:00-01:30", "2026-03-01 09:05 -0130"] {
            assert_eq!(parse_timestamp(text), Some((time, Some(-90 * MINUTE))), "{text}");
        }
        for text in ["2026-02-29", "26-03-01", "2026-03-01 24:00", "2026-03-01 09:05:00.", "2026-03-01 09:05x", ""] {
            assert_eq!(parse_timestamp(text), None, "{text}");
        }
    }

    #[test]
    fn plain_timestamps_are_read_as_all_others() {
        let mut random = fastrand::Rng::with_seed(2);
        let mut read = 0;
        for _ in 0..20_000 {
            let mut text = b"2024-02-29 13:50:09.1234567"[..random.usize(18..=27)].to_vec();
            let at = random.usize(..text.len());
            text[at] = *random.choice(b"0123456789-:.TZ /").unwrap();
            let text = String::from_utf8(text).unwrap();
            if let Some(micros) = parse_plain_timestamp(&text) {
                assert_eq!(parse_timestamp(&text), Some((micros, None)), "{text}");
                read += 1;
            }
        }
        assert!(read > 2_000, "{read}");
    }

    #[test]
    fn the_range_is_that_of_four_digit_years() {
        assert_eq!(parse_timestamp("0000-01-01"), Some((RANGE.start, None)));
        assert_eq!(parse_timestamp("9999-12-31 23:59:59.999999"), Some((RANGE.end - 1, None)));
    }

    #[test]
    fn each_month_starts_as_in_the_calendar() {
        for (year, month) in (-5..=9999).flat_map(|year| (1..=12).map(move |month| (year, month))) {
            let expected = from_civil(jiff::civil::date(year, month, 1).into());
            assert_eq!(start_of_day(year.into(), month.into(), 1), Some(expected), "{year}-{month}");
        }
    }

    #[test]
    fn a_repeated_hour_has_two_instants() {
        let (zone, (local, _)) = (Zone::named("Europe/Berlin").unwrap(), parse_timestamp("2026-10-25 02:30").unwrap());
        assert_eq!([zone.to_instant(local), zone.to_last_instant(local)], [local - 2 * HOUR, local - HOUR]);
        assert_eq!(zone.offsets(), [HOUR, 2 * HOUR]);
    }
}
