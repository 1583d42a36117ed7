//! What the window operator needs of a program: the contents of its windows, their results, and the gaps of sessions.

use tidemill_model::key::Key;

use crate::engine::state_shape::StateKind;
use crate::engine::window::{FiredWindowContents, PaneSharingMode};
use crate::function::{Collector, WindowContext};
use crate::record::{Data, Timestamp};
use crate::sink::Subtask;
use crate::user_error::UserError;

/// Defines a window's stored contents and its output when it fires.
pub trait WindowFunction<K: Key, T>: Clone + Send + Sync + 'static {
    /// The state of a non-empty window.
    type Contents: Data;
    /// The output record type.
    type Out: Data;

    /// The state kind recorded in snapshots.
    const KIND: StateKind;

    /// Whether overlapping windows may share contents.
    const SHARING: PaneSharingMode;

    /// Whether contents can be merged. Sessions require merging.
    const MERGES: bool = true;

    /// Whether firing leaves the contents unchanged, so that they can be kept by pane.
    const BY_PANE: bool = matches!(Self::SHARING, PaneSharingMode::Panes);

    /// Adds copies of a record to contents that depend only on the number of records. `None`: they depend on more, and a
    /// combined record holds all that they need.
    const ADD_COPIES: Option<fn(&mut Self::Contents, u32)> = None;

    /// Returns whether this function's overlapping windows may share contents.
    fn sharing(&self) -> PaneSharingMode {
        Self::SHARING
    }

    /// Returns the number of records that a window retains, if it discards the others. A restore cannot raise it.
    fn records_kept(&self) -> Option<u64> {
        None
    }

    /// Returns the built-in aggregate whose results the contents are, if any. Another one cannot restore them.
    fn built_in(&self) -> Option<&'static str> {
        None
    }

    /// Called once in each subtask, before the first record.
    fn open(&mut self, _subtask: Subtask) -> Result<(), UserError> {
        Ok(())
    }

    /// Creates the contents from the first record.
    fn first(&mut self, record: T, time: Timestamp) -> Self::Contents;

    /// Adds a record to the contents.
    fn add(&mut self, contents: &mut Self::Contents, record: T, time: Timestamp);

    /// Adds a record, creating the contents if they are `None`.
    #[inline(always)]
    fn fold(&mut self, contents: &mut Option<Self::Contents>, record: T, time: Timestamp) {
        match contents {
            Some(contents) => self.add(contents, record, time),
            None => *contents = Some(self.first(record, time)),
        }
    }

    /// Merges the contents of a later pane or session into `into`.
    fn merge(&mut self, into: &mut Self::Contents, from: Self::Contents);

    /// Emits the results of a firing window.
    fn fire(
        &mut self,
        contents: FiredWindowContents<'_, Self::Contents>,
        context: &mut WindowContext<'_, K>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Emits some of the results that `fire` has put off. Returns false if there were none.
    #[inline]
    fn emit_more(&mut self, _out: &mut Collector<Self::Out>) -> bool {
        false
    }
}

/// Extracts a record's session gap, for sessions with dynamic gaps.
pub trait SessionGap<T>: Clone + Send + Sync + 'static {
    /// Whether the windows are sessions. A job compiles the fast path of sessions only if they are, and that of panes
    /// only if they are not.
    #[doc(hidden)]
    const IS_OF_SESSIONS: bool = true;

    /// Returns the gap in milliseconds.
    fn gap(&mut self, record: &T) -> i64;
}

/// Placeholder for windows other than sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoSessionGap;

impl<T> SessionGap<T> for NoSessionGap {
    const IS_OF_SESSIONS: bool = false;

    #[inline(always)]
    fn gap(&mut self, _record: &T) -> i64 {
        0
    }
}

/// Placeholder for sessions whose assigner has their gap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FixedSessionGap;

impl<T> SessionGap<T> for FixedSessionGap {
    #[inline(always)]
    fn gap(&mut self, _record: &T) -> i64 {
        0
    }
}
