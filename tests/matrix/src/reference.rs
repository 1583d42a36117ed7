//! Reference implementations that compute the expected output.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use crate::events::{Event, events, events_of_part, pauses};
use crate::setting::RunConfiguration;

/// Formats records as a job writes them.
pub(crate) fn lines<T: Debug>(records: impl IntoIterator<Item = T>) -> Vec<String> {
    records.into_iter().map(|record| format!("{record:?}")).collect()
}

/// Groups the events by key, in arrival order.
pub(crate) fn by_key() -> BTreeMap<u64, Vec<Event>> {
    let mut keys = BTreeMap::<u64, Vec<Event>>::new();
    events().into_iter().for_each(|event| keys.entry(event.key).or_default().push(event));
    keys
}

/// Returns an aggregate's results: one per key in batch mode, one per event in streaming mode.
pub(crate) fn updates<T: Debug>(setting: RunConfiguration, of: impl Fn(&[Event]) -> T) -> Vec<String> {
    let keys = by_key().into_values();
    lines(keys.flat_map(|events| {
        let first = if setting.is_streaming() { 1 } else { events.len() };
        (first..=events.len()).map(|count| of(&events[..count])).collect::<Vec<_>>()
    }))
}

/// Returns the events before, between and after the two pauses.
pub(crate) fn stretches(setting: RunConfiguration) -> [Vec<Event>; 3] {
    let parts = (0..setting.parallelism_before()).map(|index| events_of_part(index, setting.parallelism_before()));
    let mut stretches = [Vec::new(), Vec::new(), Vec::new()];
    for part in parts {
        let [first, second] = pauses(part.len());
        stretches[0].extend(&part[..first]);
        stretches[1].extend(&part[first..second]);
        stretches[2].extend(&part[second..]);
    }
    stretches
}

pub(crate) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// One window of a key with its events, in the order of their arrival.
pub(crate) struct Window {
    pub(crate) key: u64,
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) events: Vec<Event>,
}

/// Returns the non-empty tumbling or sliding windows. Events are ordered by pane, then by arrival.
pub(crate) fn regular(size: i64, slide: i64, offset: i64) -> Vec<Window> {
    let mut windows = Vec::new();
    let piece = (1..=size).rev().find(|piece| size % piece == 0 && slide % piece == 0).unwrap_or(size);
    for (key, mut events) in by_key() {
        events.sort_by_key(|event| (event.time - offset).div_euclid(piece));
        let latest = events.iter().map(|event| event.time).max().unwrap_or_default();
        for start in (offset - size..=latest).filter(|start| (start - offset).rem_euclid(slide) == 0) {
            let end = start + size;
            let events = events.iter().filter(|event| start <= event.time && event.time < end).copied();
            windows.push(Window { key, start, end, events: events.collect() });
        }
    }
    windows.retain(|window| !window.events.is_empty());
    windows
}

/// Returns the session windows for a per-event gap.
pub(crate) fn sessions(gap: impl Fn(&Event) -> i64) -> Vec<Window> {
    let mut windows = Vec::<Window>::new();
    for (key, mut events) in by_key() {
        events.sort_by_key(|event| event.time);
        for event in events {
            let end = event.time + gap(&event);
            match windows.last_mut().filter(|window| window.key == key && event.time < window.end) {
                Some(window) => {
                    window.end = window.end.max(end);
                    window.events.push(event);
                }
                None => windows.push(Window { key, start: event.time, end, events: vec![event] }),
            }
        }
    }
    windows.iter_mut().for_each(|window| window.events.sort_by_key(|event| event.number));
    windows
}

/// Returns one window per key with all its events.
pub(crate) fn whole(start: i64, end: i64) -> Vec<Window> {
    by_key().into_iter().map(|(key, events)| Window { key, start, end, events }).collect()
}

/// Returns count windows of size `records`, one after every `slide` events of a key.
pub(crate) fn counted(records: usize, slide: usize) -> Vec<Window> {
    let mut windows = Vec::new();
    for (key, events) in by_key() {
        for end in (slide..=events.len()).step_by(slide) {
            let events = events[end.saturating_sub(records)..end].to_vec();
            windows.push(Window { key, start: i64::MIN, end: i64::MAX, events });
        }
    }
    windows
}
