//! The windows of one key in their general form, which is also the form of all snapshots.

use serde::{Deserialize, Serialize};

use super::key_layouts::KeyLayouts;
use super::key_panes::KeyPanes;
use super::key_windows::KeyEntries;
use super::open_sessions::OpenSessions;
use super::panes::PaneLayout;

/// Window state of one key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyWindows<A> {
    pub(super) form: Form<A>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Form<A> {
    Nothing,
    Panes(KeyPanes<A>),
    Entries(KeyEntries<A>),
    /// Panes of the current and earlier window layouts.
    PanesOfChangedWindows(Box<KeyLayouts<A>>),
}

impl<A> Form<A> {
    /// Returns the simplest form of panes.
    pub(super) fn of_layouts(mut state: KeyLayouts<A>) -> Self {
        state.take_only().map_or_else(|| Self::PanesOfChangedWindows(Box::new(state)), Self::Panes)
    }

    /// Returns the panes, or else the form itself.
    pub(super) fn into_layouts(self) -> Result<KeyLayouts<A>, Self> {
        match self {
            Self::Panes(state) => Ok(KeyLayouts::new(state)),
            Self::PanesOfChangedWindows(state) => Ok(*state),
            Self::Nothing | Self::Entries(_) => Err(self),
        }
    }
}

impl<A> KeyWindows<A> {
    /// Builds the state from non-empty, sorted panes at event time `passed`.
    pub(crate) fn of_panes(layout: &PaneLayout, panes: Vec<(i64, A)>, passed: i64) -> Self {
        Self { form: Form::Panes(KeyPanes::new(layout, panes, passed)) }
    }

    /// Returns the panes if they are the entire state and no window ended after `passed`.
    pub(crate) fn as_panes(&self, passed: i64) -> Option<impl Iterator<Item = (i64, &A)>> {
        match &self.form {
            Form::Panes(state) if state.passed() <= passed => Some(state.panes()),
            Form::Panes(_) | Form::Nothing | Form::PanesOfChangedWindows(_) | Form::Entries(_) => None,
        }
    }

    pub(crate) fn into_panes(self) -> impl Iterator<Item = (i64, A)> {
        let panes = if let Form::Panes(state) = self.form { Some(state.into_panes()) } else { None };
        panes.into_iter().flatten()
    }

    /// Converts sessions at the watermark `passed`.
    pub(crate) fn of_sessions(sessions: &OpenSessions<A>, passed: i64) -> Self
    where
        A: Clone,
    {
        Self { form: Form::Entries(KeyEntries::of_sessions(sessions, passed)) }
    }

    /// Checks that [`into_sessions`](Self::into_sessions) loses nothing at this watermark.
    pub(crate) fn are_open_sessions(&self, watermark: i64) -> bool {
        matches!(&self.form, Form::Entries(state) if state.are_all_open(watermark))
    }

    pub(crate) fn into_sessions(self) -> Option<OpenSessions<A>> {
        if let Form::Entries(state) = self.form { Some(state.into_sessions()) } else { None }
    }

    /// Returns whether the key's state can be discarded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match &self.form {
            Form::Nothing => true,
            Form::Panes(state) => state.is_empty(),
            Form::PanesOfChangedWindows(state) => state.is_empty(),
            Form::Entries(state) => state.is_empty(),
        }
    }
}

#[cfg(test)]
impl<A> KeyWindows<A> {
    pub(super) fn check_invariants(&self, sessions: bool) {
        match &self.form {
            Form::Nothing => {}
            Form::Panes(state) => state.check_invariants(),
            Form::PanesOfChangedWindows(_) => {}
            Form::Entries(state) => state.check_invariants(sessions),
        }
    }
}

impl<A> Default for KeyWindows<A> {
    fn default() -> Self {
        Self { form: Form::Nothing }
    }
}
