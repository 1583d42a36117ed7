//! Callbacks and result types between the window engine and its operator.

use super::{TimeDomain, TimeWindow, TimerRegistrar};

/// Outcome of adding a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddRecordOutcome<T> {
    /// Added to at least one window.
    Kept,
    /// All the record's windows have expired.
    Late(T),
    /// The record falls between windows whose slide exceeds their size.
    NoWindow(T),
    /// The record lacks a required timestamp.
    NoTimestamp(T),
    /// The record's gap is missing or not positive.
    BadGap(T),
    /// A user-defined window does not contain the record's time.
    BadWindow(T),
    /// The key's state was made by another kind of windows; see [`super::WindowDefinition::fits`].
    Foreign(T),
}

/// Contents of a fired window.
#[derive(Debug, PartialEq, Eq)]
pub enum FiredWindowContents<'a, A> {
    /// Borrowed from the window, which retains any changes.
    Kept(&'a mut A),
    /// Owned: released by the window, or merged for this firing.
    Given(A),
}

impl<A> FiredWindowContents<'_, A> {
    /// Borrows the contents.
    pub fn get(&self) -> &A {
        match self {
            Self::Kept(contents) => contents,
            Self::Given(contents) => contents,
        }
    }

    /// Borrows the contents mutably.
    pub fn get_mut(&mut self) -> &mut A {
        match self {
            Self::Kept(contents) => contents,
            Self::Given(contents) => contents,
        }
    }

    /// Returns the contents, cloning them if borrowed.
    pub fn into_owned(self) -> A
    where
        A: Clone,
    {
        match self {
            Self::Kept(contents) => contents.clone(),
            Self::Given(contents) => contents,
        }
    }
}

/// Operator callbacks for the current key.
pub trait WindowCallbacks<T, A>: TimerRegistrar {
    /// Folds a value into a window's contents, which are `None` for the first value.
    fn fold(&mut self, contents: &mut Option<A>, value: T);

    /// Merges a later pane or session into an earlier one.
    fn merge(&mut self, into: &mut A, from: A);

    /// Emits a window's result with the window's maximum timestamp.
    fn emit(&mut self, window: TimeWindow, contents: FiredWindowContents<'_, A>);
}

/// A [`WindowCallbacks`] made of closures and a sink for timers.
#[derive(Debug)]
pub struct ClosureWindowCallbacks<'a, S, F, M, E> {
    /// Sink for timer registrations.
    pub timers: &'a mut S,
    /// Folds a value into a window's contents.
    pub fold: F,
    /// Merges contents.
    pub merge: M,
    /// Emits results.
    pub emit: E,
}

impl<S: TimerRegistrar, F, M, E> TimerRegistrar for ClosureWindowCallbacks<'_, S, F, M, E> {
    fn register(&mut self, domain: TimeDomain, time: i64) {
        self.timers.register(domain, time);
    }

    fn delete(&mut self, domain: TimeDomain, time: i64) {
        self.timers.delete(domain, time);
    }
}

impl<T, A, S, F, M, E> WindowCallbacks<T, A> for ClosureWindowCallbacks<'_, S, F, M, E>
where
    S: TimerRegistrar,
    F: FnMut(&mut Option<A>, T),
    M: FnMut(&mut A, A),
    E: FnMut(TimeWindow, FiredWindowContents<'_, A>),
{
    fn fold(&mut self, contents: &mut Option<A>, value: T) {
        (self.fold)(contents, value);
    }

    fn merge(&mut self, into: &mut A, from: A) {
        (self.merge)(into, from);
    }

    fn emit(&mut self, window: TimeWindow, contents: FiredWindowContents<'_, A>) {
        (self.emit)(window, contents);
    }
}
