//! The three forms in which a subtask holds its windows.

use std::convert::Infallible;

use tidemill_model::key::Key;

use super::by_pane::PaneWindowState;
use super::by_session::AnySessions;
use crate::engine::window::{FiredKeys, KeyWindows, WindowDefinition};
use crate::function::KeyedOperatorServices;
use crate::record::Data;
use crate::state::KeyedTable;

/// The representation of a subtask's windows. Snapshots always use the general form.
pub(super) enum WindowRepresentation<K, A, T> {
    /// Windows are in the general table, and timers in the queue.
    General,
    Panes(Box<PaneWindowState<K, A, T>>),
    Sessions(Box<dyn AnySessions>),
}

/// Moves all sessions out of the general table. Returns `None` if any key needs the general form.
pub(super) type SessionTakeOver<K, A> =
    fn(&mut KeyedTable<K, KeyWindows<A>>, &KeyedOperatorServices<K>) -> Option<Box<dyn AnySessions>>;

impl<K: Key, A: Data, T: Data> WindowRepresentation<K, A, T> {
    /// Estimates the memory of the windows that are not on disk.
    pub(super) fn memory_bytes(&self, general: &KeyedTable<K, KeyWindows<A>>) -> usize {
        match self {
            Self::General => general.estimate_bytes(),
            Self::Panes(panes) => panes.memory_bytes(),
            Self::Sessions(sessions) => sessions.memory_bytes(),
        }
    }

    /// Moves the windows of an in-memory table to the fastest applicable path. `by_pane`: the function allows panes.
    #[cold]
    pub(super) fn choose(
        windowing: &WindowDefinition<T>,
        by_pane: bool,
        by_session: Option<SessionTakeOver<K, A>>,
        table: &mut KeyedTable<K, KeyWindows<A>>,
        services: &KeyedOperatorServices<K>,
    ) -> Self {
        let fast = match windowing.panes().filter(|_| by_pane) {
            Some(layout) => {
                let mut panes = Box::new(PaneWindowState::new(layout, services.fired_until(), &services.task));
                // Only spilling can fail.
                panes.take_in(table, services.watermark).is_ok_and(|fits| fits).then_some(Self::Panes(panes))
            }
            None if windowing.has_plain_sessions() => {
                by_session.and_then(|take_over| take_over(table, services)).map(Self::Sessions)
            }
            None => None,
        };
        fast.unwrap_or(Self::General)
    }
}

/// Sets the timers of each key's windows.
#[cold]
pub(super) fn arm<K: Key, A: Data, T: Data>(
    windowing: &WindowDefinition<T>,
    table: &mut KeyedTable<K, KeyWindows<A>>,
    runtime: &mut KeyedOperatorServices<K>,
) {
    let armed: Result<(), Infallible> = table.revise(|hash, key, windows| {
        for (domain, time) in windowing.armed(windows) {
            runtime.queue(domain).set(time, hash, key.clone());
        }
        Ok(false)
    });
    let Ok(()) = armed;
}

/// Writes the progress of a paused firing into each key that has left the panes.
#[cold]
pub(super) fn apply_fired<K: Key, A: Data>(fired: &mut Option<FiredKeys>, table: &mut KeyedTable<K, KeyWindows<A>>) {
    let Some(fired) = fired.take() else { return };
    let mut ended = Vec::new();
    let Ok(()) = table.revise(|hash, _, windows| {
        let has_changed = fired.apply(hash, windows);
        ended.extend(windows.is_empty().then_some(hash));
        Ok::<_, Infallible>(has_changed)
    });
    for hash in ended {
        table.group(hash).retain_hash(hash, |_, windows| !windows.is_empty());
    }
}
