//! All rows, grouped by kind of operator.

mod closures;
mod combined;
mod connected;
mod files;
mod in_time;
mod joins;
mod keyed;
mod records;
mod sinks;
mod sources;
mod streams;
mod window_settings;
mod windows;

use crate::row::Row;

/// The groups of rows that have operators with state.
const STATEFUL: [&[Row]; 8] = [
    keyed::ROWS,
    windows::ROWS,
    window_settings::ROWS,
    connected::ROWS,
    joins::ROWS,
    closures::ROWS,
    in_time::ROWS,
    combined::ROWS,
];

/// The first two cannot pause between snapshots, and other rows have their operators. The rest have no state.
const UNRECORDED: &[&str] =
    &["from_iter", "an ordered file in windows", "branches", "try_map", "connect, map", "connect, flat_map"];

/// The rows whose snapshots are also recorded while their windows or timers fire.
pub(crate) const RECORDED_WHILE_FIRING: &[&str] =
    &["tumbling windows", "sliding windows", "session windows", "keyed process, timers", "join in tumbling windows"];

/// Returns all rows in report order.
pub(crate) fn all() -> impl Iterator<Item = &'static Row> {
    let connectors = [sources::ROWS, files::ROWS, sinks::ROWS];
    [records::ROWS, streams::ROWS].into_iter().chain(STATEFUL).chain(connectors).flatten()
}

/// Returns the rows whose snapshots a release records.
pub(crate) fn recorded() -> impl Iterator<Item = &'static Row> {
    STATEFUL.into_iter().flatten().filter(|row| !UNRECORDED.contains(&row.name))
}

pub(crate) fn row(name: &str) -> Option<&'static Row> {
    all().find(|row| row.name == name)
}
