//! Merging of one key's session windows.

use super::key_windows::KeyEntries;
use super::trigger_state::TriggerState;
use super::windowing::Windowing;
use super::{Added, Host, Now, TimeWindow};

impl<A> KeyEntries<A> {
    /// Adds a value to its session, merging overlapping sessions.
    pub(super) fn add_to_session<T>(
        &mut self,
        windowing: &Windowing<T>,
        value: T,
        (time, timestamp, gap): (i64, i64, i64),
        now: Now,
        host: &mut impl Host<T, A>,
    ) -> Added<T> {
        let window = TimeWindow::session(time, gap);
        // The overlapped sessions are contiguous, because sessions are disjoint.
        let first = self.entries.partition_point(|entry| entry.window.end <= window.start);
        let overlapped = self.entries[first..].iter().take_while(|entry| entry.window.overlaps(window)).count();
        let ends = first..first + overlapped;
        let merged = self.entries[ends.clone()].iter().fold(window, |merged, entry| merged.cover(entry.window));
        if windowing.is_late(merged, now) {
            return Added::Late(value);
        }
        if overlapped == 0 {
            self.insert(first, merged);
        } else if overlapped > 1 || self.entries[first].window != merged {
            self.join(windowing, ends, merged, now, host);
        }
        self.add_at(windowing, first, value, timestamp, now, host);
        Added::Kept
    }

    /// Merges the windows in `range` into the earliest.
    fn join<T>(
        &mut self,
        windowing: &Windowing<T>,
        range: std::ops::Range<usize>,
        merged: TimeWindow,
        now: Now,
        host: &mut impl Host<T, A>,
    ) {
        let (first, rest) = self.entries[range.clone()].split_first_mut().expect("at least one window overlaps");
        first.window = merged;
        for entry in rest.iter_mut() {
            match (&mut first.contents, entry.contents.take()) {
                (Some(contents), Some(from)) => host.merge(contents, from),
                (contents, from @ Some(_)) => *contents = from,
                (_, None) => {}
            }
        }
        let others = rest.iter_mut().map(|entry| std::mem::replace(&mut entry.trigger, TriggerState::Empty));
        windowing.trigger().on_merge(merged, &mut first.trigger, others, now);
        self.entries.drain(range.start + 1..range.end);
    }
}
