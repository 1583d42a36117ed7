//! Merging of one key's session windows.

use super::key_windows::KeyWindowEntries;
use super::windowing::WindowDefinition;
use super::{AddRecordOutcome, TimeDomain, TimeWindow, WatermarkAndProcessingTime, WindowCallbacks};

impl<A> KeyWindowEntries<A> {
    /// Adds a value to its session, merging overlapping sessions.
    pub(super) fn add_to_session<T>(
        &mut self,
        windowing: &WindowDefinition<T>,
        value: T,
        (time, timestamp, gap): (i64, i64, i64),
        now: WatermarkAndProcessingTime,
        host: &mut impl WindowCallbacks<T, A>,
    ) -> AddRecordOutcome<T> {
        let window = TimeWindow::session(time, gap);
        // The overlapped sessions are contiguous, because sessions are disjoint.
        let first = self.entries.partition_point(|entry| entry.window.end <= window.start);
        let overlapped = self.entries.iter_from(first).take_while(|entry| entry.window.overlaps(window)).count();
        let ends = first..first + overlapped;
        let merged =
            self.entries.iter_from(first).take(overlapped).fold(window, |merged, entry| merged.cover(entry.window));
        if windowing.is_late(merged, now) {
            return AddRecordOutcome::Late(value);
        }
        if overlapped == 0 {
            self.insert(first, merged);
        } else if overlapped > 1 || self.entries[first].window != merged {
            self.join(windowing, ends, merged, now, &mut |into, from| host.merge(into, from));
        }
        self.add_at(windowing, first, value, timestamp, now, host);
        AddRecordOutcome::Kept
    }

    /// Moves the ends of the open sessions by the change of the gap, and merges those that then overlap.
    pub(super) fn change_gap<T>(
        &mut self,
        windowing: &WindowDefinition<T>,
        longer: i64,
        now: WatermarkAndProcessingTime,
        merge: &mut dyn FnMut(&mut A, A),
    ) {
        let passed = if windowing.domain() == TimeDomain::Event { now.watermark } else { i64::MIN };
        let first = self.entries.partition_point(|entry| entry.window.max_timestamp() <= passed);
        for index in first..self.entries.len() {
            let window = &mut self.entries[index].window;
            // A session that would have ended already still has to fire.
            window.end = window.end.saturating_add(longer).max(passed.saturating_add(2));
        }
        let mut index = first;
        while let (Some(one), Some(next)) = (self.entries.get(index), self.entries.get(index + 1)) {
            if one.window.overlaps(next.window) {
                self.join(windowing, index..index + 2, one.window.cover(next.window), now, merge);
            } else {
                index += 1;
            }
        }
        self.change_trigger(windowing, now);
    }

    /// Merges the windows in `range` into the earliest.
    fn join<T>(
        &mut self,
        windowing: &WindowDefinition<T>,
        range: std::ops::Range<usize>,
        merged: TimeWindow,
        now: WatermarkAndProcessingTime,
        merge: &mut dyn FnMut(&mut A, A),
    ) {
        range.clone().for_each(|index| self.set_indexed(windowing, index, false));
        let mut others = Vec::new();
        for _ in 1..range.len() {
            let Some(entry) = self.entries.remove(range.start + 1) else { break };
            match (&mut self.entries[range.start].contents, entry.contents) {
                (Some(contents), Some(from)) => merge(contents, from),
                (contents, from @ Some(_)) => *contents = from,
                (_, None) => {}
            }
            others.push(entry.trigger);
        }
        let first = &mut self.entries[range.start];
        first.window = merged;
        windowing.trigger().on_merge(merged, &mut first.trigger, others.into_iter(), now);
    }
}
