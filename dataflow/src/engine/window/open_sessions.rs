//! The sessions of one key, where each fires once at its end: no trigger state, and usually no allocation.

use super::TimeWindow;
use crate::engine::few::SmallDeque;

#[derive(Debug, Clone)]
pub(crate) struct Session<A> {
    pub(crate) window: TimeWindow,
    pub(crate) contents: A,
}

/// Invariant: the sessions are ordered and do not overlap.
///
/// The caller sets a timer at the last timestamp of each new session. A session that grows retains that timer until it
/// is due, so a record that extends a session sets none.
#[derive(Debug, Clone)]
pub(crate) struct OpenSessions<A>(pub(super) SmallDeque<Session<A>>);

pub(crate) enum SessionTimerOutcome<A> {
    /// The session has ended and was removed.
    Ended(Session<A>),
    /// The session has grown and needs a timer at this time.
    Later(i64),
    /// The timer belongs to another key with the same hash.
    Nothing,
}

impl<A> OpenSessions<A> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn new(first: Session<A>) -> Self {
        Self(SmallDeque::One(first))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Returns the first and last session if they are heap-allocated.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn spilled(&self) -> Option<[&Session<A>; 2]> {
        if let SmallDeque::Many(all) = &self.0 { Some([all.get(0)?, all.get(all.len() - 1)?]) } else { None }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Session<A>> {
        self.0.iter_from(0)
    }

    /// Joins a record's window and the sessions that it overlaps, the later ones into the earliest. Returns the
    /// contents; `None` if it overlaps no session.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn extend(&mut self, window: TimeWindow, mut merge: impl FnMut(&mut A, A)) -> Option<&mut A> {
        let index = self.index_of(window);
        let mut covered = window;
        while self.0.get(index + 1).is_some_and(|next| next.window.start < window.end) {
            let next = self.0.remove(index + 1)?;
            covered = covered.cover(next.window);
            merge(&mut self.0.get_mut(index)?.contents, next.contents);
        }
        let session = self.0.get_mut(index).filter(|session| session.window.start < window.end)?;
        session.window = session.window.cover(covered);
        Some(&mut session.contents)
    }

    /// Adds a session that overlaps no other.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn insert(&mut self, session: Session<A>) {
        self.0.insert(self.index_of(session.window), session);
    }

    /// Handles a timer. Timers arrive in order, so only the first session can be meant.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn on_timer(&mut self, time: i64) -> SessionTimerOutcome<A> {
        match self.0.get(0).map(|first| first.window) {
            Some(window) if window.max_timestamp() <= time => {
                self.0.remove(0).map_or(SessionTimerOutcome::Nothing, SessionTimerOutcome::Ended)
            }
            Some(window) if window.start <= time => SessionTimerOutcome::Later(window.max_timestamp()),
            Some(_) | None => SessionTimerOutcome::Nothing,
        }
    }

    /// Counts the sessions that end before the window starts.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn index_of(&self, window: TimeWindow) -> usize {
        self.0.partition_point(|session| session.window.end <= window.start)
    }
}
