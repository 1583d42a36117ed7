//! Keyed state that a standby loads before its subtask starts.
//!
//! Loading is a pass of `check_state` over the chain. The host of each keyed operator takes what it has parked,
//! restores the missing layers, and parks the result. `fuse` then takes it for good.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::mutant::{self, Mutant};

use super::{KeyedStateLocation, TaskResources, TaskSetup};
use crate::checkpoint::{LoadedLayers, StateName};
use crate::engine::snapshot::{ExpectedStateType, StateId};
use crate::figures::StateMeter;
use crate::state::{StateBackend, StateKind};
use crate::task::TaskContext;

/// Each keyed operator's state in its running form, by uid. `None`: the operator has taken it.
pub(super) type ParkedOperators = BTreeMap<String, Option<Box<dyn Any>>>;

/// Runs `check_state` over a subtask's chain.
pub(crate) type LoadChain<'a> = &'a dyn Fn(&TaskSetup) -> Result<(), Failure>;

/// The preloaded state of one subtask. It stays on the thread that will run the subtask.
pub(crate) struct ParkedState {
    operators: ParkedOperators,
    backend: StateBackend,
    layers: LoadedLayers,
    meter: Arc<StateMeter>,
}

impl TaskSetup {
    /// Loads a checkpoint's keyed state, from scratch unless `parked` leads to that checkpoint.
    pub(crate) fn preload(
        context: &TaskContext,
        resources: TaskResources,
        parked: Option<ParkedState>,
        load: LoadChain<'_>,
    ) -> Result<ParkedState, Failure> {
        let (mut setup, place) = Self::with_snapshot(context, resources)?;
        setup.is_standby = true;
        setup.open_keyed(&place, parked.map(|parked| (parked, load)))?;
        if !setup.skips_layers {
            setup.load(load)?;
            setup.read_store()?;
        }
        let (layers, meter) = (setup.layers(), context.meter().state());
        Ok(ParkedState { layers, meter, operators: setup.parked.into_inner(), backend: setup.backend })
    }

    /// Brings parked state up to the restored checkpoint. If that fails, discards it and opens the store as usual.
    pub(super) fn open_keyed(
        &mut self,
        place: &KeyedStateLocation,
        parked: Option<(ParkedState, LoadChain<'_>)>,
    ) -> Result<(), Failure> {
        let Some((ParkedState { operators, backend, mut layers, meter }, load)) = parked else {
            return self.open_store(place);
        };
        self.context.meter().adopt_state(meter);
        if mutant::active(Mutant::LastChangesSkipped) && self.context.takes_checkpoints() {
            layers = self.layers();
        }
        let unused = std::mem::replace(&mut self.backend, backend);
        self.parked.replace(operators);
        self.skip(&layers);
        let reason = match self.skips_layers.then(|| self.load(load)) {
            Some(Ok(())) => return Ok(()),
            Some(Err(failure)) => failure.message,
            None => "the checkpoint has another base".to_owned(),
        };
        tracing::info!(attempt = %self.context.attempt(), reason, "discarding preloaded state");
        self.skip(&LoadedLayers::default());
        self.skips_layers = false;
        // The old store must close before the new store takes its folder.
        self.parked.take();
        self.backend = unused;
        self.open_store(place)
    }

    fn load(&mut self, load: LoadChain<'_>) -> Result<(), Failure> {
        self.is_preloading = true;
        let loaded = load(self);
        self.is_preloading = false;
        loaded.map(|()| self.skip(&self.layers()))
    }

    fn layers(&self) -> LoadedLayers {
        let (range, max_parallelism) = (self.context.key_groups(), self.context.max_parallelism());
        self.restored.as_ref().map(|restored| restored.layers(&range, max_parallelism)).unwrap_or_default()
    }

    fn skip(&mut self, layers: &LoadedLayers) {
        let (range, max_parallelism) = (self.context.key_groups(), self.context.max_parallelism());
        self.skips_layers =
            self.restored.as_mut().is_some_and(|restored| restored.skip(layers, &range, max_parallelism));
        self.has_replayed.set(false);
    }

    /// Returns whether `check_state` loads all keyed state, rather than a sample.
    pub(crate) fn is_preloading(&self) -> bool {
        self.is_preloading
    }

    /// Retains an operator with all its keyed state.
    pub(crate) fn park<T: Any>(&self, uid: &str, loaded: T) {
        if self.is_preloading {
            self.parked.borrow_mut().insert(uid.to_owned(), Some(Box::new(loaded)));
        }
    }

    /// Takes a parked operator. `None`: the operator starts with empty tables.
    pub(crate) fn unpark<T: Any>(&self, uid: &str) -> Option<T> {
        let parked = self.parked.borrow_mut().get_mut(uid)?.take_if(|parked| parked.is::<T>())?;
        parked.downcast().ok().map(|parked| *parked)
    }

    /// Checks that a state can be restored one layer after another, if this setup does so.
    pub(in crate::task) fn check_layering(&self, id: &StateId, wanted: ExpectedStateType<'_>) -> Result<(), Failure> {
        if self.skips_layers && !matches!(self.parked.borrow().get(&id.operator), Some(None)) {
            return Err(self.obstacle(id, "the operator retains no preloaded state"));
        }
        if !self.is_preloading {
            return Ok(());
        }
        let Some((old, new)) = self.stored_shape(id).zip(wanted.shape) else { return Ok(()) };
        let reason = if old.windows != new.windows {
            "the windows have changed"
        } else if old.time_to_live.is_some() != new.time_to_live.is_some() {
            "a time to live was added or removed"
        } else if self.ignores_watermarks() {
            "event time starts again"
        } else {
            return Ok(());
        };
        Err(self.obstacle(id, reason))
    }

    /// Checks that a state in the store preloads no keys from the heap. A store cannot apply their later changes.
    pub(crate) fn check_was_stored(&self, id: &StateId) -> Result<(), Failure> {
        let Some(restored) = self.restored.as_ref().filter(|_| self.is_preloading) else { return Ok(()) };
        let was_on_heap = restored.has_sections(id, &self.context.key_groups(), self.context.max_parallelism());
        if was_on_heap.map_err(|error| self.context.restore_failure(&error))? {
            return Err(self.obstacle(id, "the state moves to RocksDB"));
        }
        Ok(())
    }

    /// Checks that a preloaded state does not come from the heap into the store.
    pub(in crate::task) fn check_backend_stays(
        &self,
        id: &StateId,
        wanted: ExpectedStateType<'_>,
    ) -> Result<(), Failure> {
        // Only their operator knows whether windows are in the store.
        let is_stored = wanted.shape.is_some_and(|shape| shape.kind != StateKind::Timers && shape.windows.is_none());
        if self.backend.is_on_disk() && is_stored {
            self.check_was_stored(id)?;
        }
        Ok(())
    }

    #[cold]
    pub(crate) fn obstacle(&self, id: &StateId, reason: &str) -> Failure {
        self.context.failure(FailureKind::Io, None, format!("cannot preload {}: {reason}", StateName(id.clone())))
    }
}
