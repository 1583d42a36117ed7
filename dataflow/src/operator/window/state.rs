//! Restores a subtask's window contents and timers.

use std::any::type_name;
use std::convert::Infallible;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::key::Key;

use super::by_pane::PaneWindowState;
use super::by_session::SessionWindowState;
use super::loading::{OTHER_FORM, WindowLoading};
use super::spilling::WindowFolder;
use super::{Window, WindowFunction};
use crate::checkpoint::{RestoredLog, StateChange, StateMatch};
use crate::engine::snapshot::{ExpectedStateType, StateId};
use crate::engine::state_shape::StateShape;
use crate::engine::stored_type::{are_moved, stored_name};
use crate::engine::window::{KeyWindows, TimeDomain, WindowDefinition};
use crate::function::{KeyedOperatorServices, ParkedServices};
use crate::key_selector::KeySelector;
use crate::record::{Data, StructureDigest, digest};
use crate::state::{EntryChange, KeyedTable};
use crate::task::TaskSetup;

/// State name of the per-key windows.
const WINDOWS: &str = "windows";

/// State name of the time up to which windows were discarded under a shorter lateness.
pub(super) const DISCARDED: &str = "$discarded-until";

/// State name of [`WindowFunction::records_kept`].
pub(super) const RECORDS_KEPT: &str = "$records-kept";

/// State name of the mark that an attempt has had spilled panes.
pub(super) const HAS_SPILLED: &str = "$has-spilled";

/// State name of the [`RecordStructure`] of spilled records, which a savepoint does not show otherwise.
pub(super) const SPILLED_RECORDS: &str = "$spilled-records";

/// A record type's stored name and its digest.
pub(super) type RecordStructure = (String, Option<StructureDigest>);

pub(super) fn record_structure<T: Data>() -> RecordStructure {
    (stored_name(type_name::<T>()), digest::<T>())
}

fn is_structure_of<T: Data>((name, stored): &RecordStructure) -> bool {
    let (own_name, own) = record_structure::<T>();
    stored.is_some() && *stored == own && are_moved(std::slice::from_ref(name), &[own_name])
}

/// Calls `show` with the type description of spilled panes, which have records beside their contents.
pub(super) fn spilled_types<K: Key, A: Data, T: Data, R>(show: impl FnOnce(ExpectedStateType<'_>) -> R) -> R {
    let digest = StructureDigest::of_parts([digest::<K>(), digest::<A>(), digest::<T>()]);
    show(ExpectedStateType {
        digest,
        ..ExpectedStateType::value(&[type_name::<K>(), type_name::<A>(), type_name::<T>()])
    })
}

/// Calls `show` with the window state's type description, which snapshots store and restores compare.
pub(super) fn typed<K: Key, T: Clone, F: WindowFunction<K, T>, R>(
    windowing: &WindowDefinition<T>,
    function: &F,
    show: impl FnOnce(ExpectedStateType<'_>) -> R,
) -> R {
    let shape =
        StateShape { windows: Some(windowing.layout()), ..StateShape::of(F::KIND) }.computed_by(function.built_in());
    show(ExpectedStateType::keyed::<K, KeyWindows<F::Contents>>(
        &[type_name::<K>(), type_name::<F::Contents>()],
        &shape,
    ))
}

pub(super) type Merge<'a, A> = &'a mut dyn FnMut(&mut A, A);

/// Each key's windows and their timers.
pub(super) struct WindowState<K, A, T> {
    pub(super) table: KeyedTable<K, KeyWindows<A>>,
    pub(super) state: StateId,
    pub(super) runtime: KeyedOperatorServices<K>,
    pub(super) path: WindowRepresentation<K, A, T>,
}

/// The windows that a standby has preloaded.
struct ParkedWindows<K, A, T> {
    table: KeyedTable<K, KeyWindows<A>>,
    path: WindowRepresentation<K, A, T>,
    services: ParkedServices<K>,
}

/// The representation of a subtask's windows. Snapshots always use the general form.
pub(super) enum WindowRepresentation<K, A, T> {
    /// Windows are in the general table, and timers in the queue.
    General,
    Panes(Box<PaneWindowState<K, A, T>>),
    Sessions(Box<SessionWindowState<K, A>>),
}

impl<K: Key, A: Data, T: Data> WindowRepresentation<K, A, T> {
    /// Estimates the memory of the windows that are not on disk.
    pub(super) fn memory_bytes(&self, general: &KeyedTable<K, KeyWindows<A>>) -> usize {
        match self {
            Self::General => general.estimate_bytes(),
            Self::Panes(panes) => panes.tables.memory_bytes(),
            Self::Sessions(sessions) => sessions.memory_bytes(),
        }
    }

    /// Moves the windows of an in-memory table to the fastest applicable path. `by_pane`: the function allows panes.
    #[cold]
    pub(super) fn choose(
        windowing: &WindowDefinition<T>,
        by_pane: bool,
        table: &mut KeyedTable<K, KeyWindows<A>>,
        KeyedOperatorServices { watermark, task, .. }: &KeyedOperatorServices<K>,
    ) -> Self {
        let fast = match windowing.panes().filter(|_| by_pane) {
            Some(layout) => {
                let mut panes = Box::new(PaneWindowState::new(layout, *watermark, task));
                // Only spilling can fail.
                panes.take_in(table).is_ok_and(|fits| fits).then_some(Self::Panes(panes))
            }
            None if windowing.has_plain_sessions() => {
                SessionWindowState::take_over(table, *watermark, task).map(Box::new).map(Self::Sessions)
            }
            None => None,
        };
        fast.unwrap_or(Self::General)
    }
}

impl<K: Key, A: Data, T: Data> WindowState<K, A, T> {
    /// Restores the subtask's windows, and returns them with their definition. If `merge` is `None`, the state is only
    /// checked.
    pub(super) fn open<S, G, F>(
        window: &Window<T, S, G, F>,
        setup: &TaskSetup,
        mut merge: Option<Merge<'_, A>>,
    ) -> Result<(Self, WindowDefinition<T>), Failure>
    where
        S: KeySelector<T, Key = K>,
        F: WindowFunction<K, T, Contents = A>,
    {
        let mut runtime = KeyedOperatorServices::new(window.operator, setup)?;
        let state = runtime.state(WINDOWS);
        let (table, parked_path) = match setup.unpark::<ParkedWindows<K, A, T>>(&state) {
            Some(ParkedWindows { table, path, services }) => {
                runtime.unpark(services, setup)?;
                (table, Some(path))
            }
            None => (setup.empty_table(&state)?, None),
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
        // The new program would add the spilled records. Only a savepoint has them added by the old one.
        if setup.tries_upgrade() && !setup.union_values::<bool>(&runtime.state(HAS_SPILLED))?.is_empty() {
            let stored = setup.union_values::<RecordStructure>(&runtime.state(SPILLED_RECORDS))?;
            let can_go_back = stored.first().is_some_and(is_structure_of::<T>);
            let changed = StateMatch::Changed(StateChange::SpilledRecords);
            setup.note_match(&state, if can_go_back { StateMatch::Spilled } else { changed });
        }
        let logs = spilled_types::<K, A, T, _>(|of| setup.spilled_logs(&state, of))?;
        let mut opened = Self { table, state, runtime, path: WindowRepresentation::General };
        if let Some(path) = parked_path {
            opened.path = path;
            typed::<K, T, F, _>(&windowing, &window.function, |of| opened.apply_layers(&windowing, of, &logs, setup))?;
        } else {
            let operator = setup.context().operator_name(window.operator);
            let folder =
                WindowFolder { selector: window.selector.clone(), function: window.function.clone(), operator };
            let loading = WindowLoading { windowing: &windowing, by_pane: F::BY_PANE, folder: &folder, setup };
            typed::<K, T, F, _>(&windowing, &window.function, |of| loading.load(&mut opened, of, logs, &mut merge))?;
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
    fn apply_layers(
        &mut self,
        windowing: &WindowDefinition<T>,
        of: ExpectedStateType<'_>,
        logs: &[RestoredLog<'_>],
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
        let has_same_progress = |log: &RestoredLog<'_>| log.location.passed == watermark;
        if let WindowRepresentation::Panes(panes) = path
            && fits
            && logs.iter().all(has_same_progress)
        {
            panes.skip_to(watermark);
            fits = panes.adopt(logs, state, setup)?;
        } else {
            fits &= logs.is_empty();
        }
        if fits { Ok(()) } else { Err(setup.obstacle(state, OTHER_FORM)) }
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
