//! Restores a subtask's window contents and timers.

use std::any::type_name;
use std::convert::Infallible;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::key::Key;

use super::by_pane::PaneWindowState;
use super::by_session::SessionWindowState;
use super::{Window, WindowFunction};
use crate::checkpoint::{Error, StateName};
use crate::engine::snapshot::{ExpectedStateType, StateId};
use crate::engine::state_shape::StateShape;
use crate::engine::window::{KeyWindows, TimeDomain, WatermarkAndProcessingTime, WindowDefinition};
use crate::function::{KeyedOperatorServices, ParkedServices};
use crate::record::Data;
use crate::state::{EntryChange, KeyedTable, restore_windows};
use crate::task::TaskSetup;

/// State name of the per-key windows.
const WINDOWS: &str = "windows";

/// State name of the time up to which windows were discarded under a shorter lateness.
pub(super) const DISCARDED: &str = "$discarded-until";

/// State name of [`WindowFunction::records_kept`].
pub(super) const RECORDS_KEPT: &str = "$records-kept";

/// Calls `show` with the window state's type description, which snapshots store and restores compare.
pub(super) fn typed<K: Key, T: Clone, F: WindowFunction<K, T>, R>(
    windowing: &WindowDefinition<T>,
    show: impl FnOnce(ExpectedStateType<'_>) -> R,
) -> R {
    let shape = StateShape { windows: Some(windowing.layout()), ..StateShape::of(F::KIND) };
    show(ExpectedStateType::keyed::<K, KeyWindows<F::Contents>>(
        &[type_name::<K>(), type_name::<F::Contents>()],
        &shape,
    ))
}

type Merge<'a, A> = &'a mut dyn FnMut(&mut A, A);

/// Each key's windows and their timers.
pub(super) struct WindowState<K, A> {
    pub(super) table: KeyedTable<K, KeyWindows<A>>,
    pub(super) state: StateId,
    pub(super) runtime: KeyedOperatorServices<K>,
    pub(super) path: WindowRepresentation<K, A>,
}

/// The windows that a standby has preloaded.
struct ParkedWindows<K, A> {
    table: KeyedTable<K, KeyWindows<A>>,
    path: WindowRepresentation<K, A>,
    services: ParkedServices<K>,
}

/// The representation of a subtask's windows. Snapshots always use the general form.
pub(super) enum WindowRepresentation<K, A> {
    /// Windows are in the general table, and timers in the queue.
    General,
    Panes(Box<PaneWindowState<K, A>>),
    Sessions(Box<SessionWindowState<K, A>>),
}

impl<K: Key, A: Data> WindowRepresentation<K, A> {
    /// Moves the windows of an in-memory table to the fastest applicable path. `by_pane`: the function allows panes.
    #[cold]
    fn choose<T>(
        windowing: &WindowDefinition<T>,
        by_pane: bool,
        table: &mut KeyedTable<K, KeyWindows<A>>,
        KeyedOperatorServices { watermark, task, .. }: &KeyedOperatorServices<K>,
    ) -> Self {
        let fast = match windowing.panes().filter(|_| by_pane) {
            Some(layout) => PaneWindowState::take_over(layout, table, *watermark, task).map(Box::new).map(Self::Panes),
            None if windowing.has_plain_sessions() => {
                SessionWindowState::take_over(table, *watermark, task).map(Box::new).map(Self::Sessions)
            }
            None => None,
        };
        fast.unwrap_or(Self::General)
    }
}

impl<K: Key, A: Data> WindowState<K, A> {
    /// Restores the subtask's windows, and returns them with their definition. If `merge` is `None`, the state is only
    /// checked.
    pub(super) fn open<T, S, G, F>(
        window: &Window<T, S, G, F>,
        setup: &TaskSetup,
        merge: Option<Merge<'_, A>>,
    ) -> Result<(Self, WindowDefinition<T>), Failure>
    where
        T: Data,
        F: WindowFunction<K, T, Contents = A>,
    {
        let mut runtime = KeyedOperatorServices::new(window.operator, setup)?;
        let state = runtime.state(WINDOWS);
        let (table, parked_path) = match setup.unpark::<ParkedWindows<K, A>>(&state) {
            Some(ParkedWindows { table, path, services }) => {
                runtime.unpark(services, setup)?;
                (table, Some(path))
            }
            None => {
                let mut table = setup.empty_table(&state)?;
                typed::<K, T, F, _>(&window.windowing, |of| {
                    setup.restore_keyed(&state, of, |section| restore_windows(&mut table, section))
                })?;
                (table, None)
            }
        };
        let kept = setup.restored_values::<u64>(&runtime.state(RECORDS_KEPT))?.into_iter().min();
        if let Some((kept, wanted)) = kept.zip(window.function.records_kept()).filter(|(kept, wanted)| kept < wanted) {
            let message = format!(
                "cannot restore top-{wanted} windows: the stored windows have only their top {kept} records; keep that \
                 count, or give the operator another uid"
            );
            let operator = setup.context().operator_name(window.operator);
            return Err(setup.context().failure(FailureKind::Restore, Some(&operator), message));
        }
        let mut discarded = setup.restored_watermark(&runtime.state(DISCARDED))?;
        if let Some(before) = setup.stored_shape(&state).and_then(|shape| shape.windows)
            && before.lateness() < window.windowing.layout().lateness()
        {
            discarded = discarded.max(runtime.watermark.saturating_sub(before.lateness()));
        }
        let windowing = window.windowing.clone().with_discarded(discarded);
        let chooses_path = (merge.is_some() || setup.is_preloading()) && !table.is_on_disk();
        let mut opened = Self { table, state, runtime, path: WindowRepresentation::General };
        if let Some(path) = parked_path {
            opened.path = path;
            typed::<K, T, F, _>(&windowing, |of| opened.apply_layers(&windowing, of, setup))?;
        } else {
            opened.go_on(&windowing, merge, !chooses_path, setup)?;
            if chooses_path {
                opened.path = WindowRepresentation::choose(&windowing, F::BY_PANE, &mut opened.table, &opened.runtime);
                arm(&windowing, &mut opened.table, &mut opened.runtime);
            }
        }
        if let Some(time) = opened.runtime.queue(TimeDomain::Processing).next_time() {
            setup.context().wake_at(time);
        }
        Ok((opened, windowing))
    }

    pub(super) fn park(self, setup: &TaskSetup) {
        let Self { table, state, runtime, mut path } = self;
        match &mut path {
            WindowRepresentation::General => {}
            WindowRepresentation::Panes(panes) => panes.skip_to(runtime.watermark),
            WindowRepresentation::Sessions(sessions) => sessions.skip_to(runtime.watermark),
        }
        setup.park(&state, ParkedWindows { table, path, services: runtime.park() });
    }

    /// Applies the missing layers to preloaded windows and their timers.
    fn apply_layers<T: Data>(
        &mut self,
        windowing: &WindowDefinition<T>,
        of: ExpectedStateType<'_>,
        setup: &TaskSetup,
    ) -> Result<(), Failure> {
        let Self { table, state, runtime, path } = self;
        let watermark = runtime.watermark;
        // All keys of a pane fire together, so the earlier subtasks must have fired the same windows.
        let mut fits = !matches!(path, WindowRepresentation::Panes(_)) || runtime.has_common_watermark(setup)?;
        let mut follow = |change, hash, key: &K, windows: &KeyWindows<A>| {
            for (domain, time) in windowing.armed(windows) {
                match change {
                    EntryChange::Removed => runtime.queue(domain).delete(time, hash, key),
                    EntryChange::Added => runtime.queue(domain).set(time, hash, key.clone()),
                }
            }
        };
        setup.observe_journals(state, &mut follow)?;
        setup.restore_keyed(state, of, |section| {
            fits &= match path {
                WindowRepresentation::General => {
                    table.apply_section(section, &mut follow)?;
                    section.pane_progress().is_none()
                }
                WindowRepresentation::Panes(panes) => panes.apply_section(section, watermark)?,
                WindowRepresentation::Sessions(sessions) => sessions.apply_section(section, watermark)?,
            };
            Ok(())
        })?;
        if fits { Ok(()) } else { Err(setup.obstacle(state, "the running job keeps its windows in another form")) }
    }

    /// Adapts each key's restored windows to the current window settings. Sets their timers if `has_timers` is true.
    fn go_on<T: Data>(
        &mut self,
        windowing: &WindowDefinition<T>,
        mut merge: Option<Merge<'_, A>>,
        has_timers: bool,
        setup: &TaskSetup,
    ) -> Result<(), Failure> {
        let Self { table, state, runtime, .. } = self;
        let task = setup.context();
        let before = setup.stored_shape(state).and_then(|shape| shape.windows);
        let layout = windowing.layout();
        let other = before.as_ref().filter(|before| **before != layout);
        let reached = runtime.stored_watermark(setup)?;
        let begins_anew = setup.discards_time(reached);
        let now = WatermarkAndProcessingTime { watermark: reached, processing_time: task.processing_time() };
        let mut ended = Vec::new();
        let gone_on = table.revise(|hash, key, windows| {
            if before.is_none() && !windowing.fits(windows) {
                return Err(());
            }
            if let Some(merge) = &mut merge {
                other.into_iter().for_each(|other| windowing.take_over(windows, other, now, merge));
                if begins_anew {
                    windowing.begin_anew(windows, reached, merge);
                }
            }
            if windows.is_empty() {
                ended.push((hash, key.clone()));
            }
            for (domain, time) in windowing.armed(windows).into_iter().filter(|_| has_timers) {
                runtime.queue(domain).set(time, hash, key.clone());
            }
            Ok(merge.is_some() && (other.is_some() || begins_anew))
        });
        let failed = |reason| task.restore_failure(&Error::Content { state: StateName(state.clone()), reason });
        gone_on.map_err(|()| {
            failed(format!(
                "the savepoint stores no window definition, and its state matches none of: {}; start the program with \
                 the previous windows, take a savepoint, and then change them",
                layout
            ))
        })?;
        for (hash, key) in ended {
            table.remove(hash, |other| *other == key);
        }
        table.settle().map_err(|error| failed(error.to_string()))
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
