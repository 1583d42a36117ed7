//! Times and amounts within a diagnosis's sentences.

use std::time::Duration;

use chrono::DateTime;

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Rounds down to the largest unit of which there are at least three.
pub(super) fn span(ms: u64) -> String {
    let (factor, unit) = unit_of(ms);
    format!("{} {unit}", ms / factor)
}

/// Rounds up instead, for a time that a setting has to cover.
pub(super) fn span_up(ms: u64) -> String {
    let (factor, unit) = unit_of(ms);
    format!("{} {unit}", ms.div_ceil(factor))
}

fn unit_of(ms: u64) -> (u64, &'static str) {
    const UNITS: [(u64, &str); 4] =
        [(31_557_600_000, "years"), (86_400_000, "days"), (3_600_000, "h"), (60_000, "min")];
    let smallest = if ms < 1000 { (1, "ms") } else { (1000, "s") };
    UNITS.into_iter().find(|(factor, _)| ms / factor >= 3).unwrap_or(smallest)
}

pub(super) fn moment(ms: i64) -> String {
    let date = DateTime::from_timestamp_millis(ms);
    date.map_or_else(|| format!("{ms} ms after 1970"), |date| date.format("%Y-%m-%d %H:%M:%S UTC").to_string())
}

pub(super) fn records(count: u64) -> String {
    if count == 1 { "1 record".to_owned() } else { format!("{count} records") }
}

pub(super) fn rate(per_second: f64) -> String {
    let digits = usize::from(per_second > 0.0 && per_second < 10.0);
    format!("{per_second:.digits$} records/s")
}
