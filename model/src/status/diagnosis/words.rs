//! Times and amounts within a diagnosis's sentences.

use std::time::Duration;

use chrono::DateTime;

use crate::time::duration_text;

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn span(ms: u64) -> String {
    duration_text(Duration::from_millis(ms))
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
