//! The named states of one subtask's keyed operator.

use std::any::{Any, type_name};
use std::marker::PhantomData;
use std::time::Duration;

use tidemill_model::execution::Failure;
use tidemill_model::key::{Key, KeyHash};
#[cfg(test)]
use tidemill_model::key_group::KeyGroupRange;

use super::handles::{AggregatingState, ListState, MapState, ReducingState, ValueState};
use super::merging::{AccumulatorTable, Reduce};
use crate::codec::AnyType;
use crate::engine::snapshot::ExpectedStateType;
use crate::engine::state_shape::{StateKind, StateShape};
use crate::engine::sweep_pace::SweepPace;
use crate::function::Aggregate;
use crate::record::{self, Data, StructureDigest, Timestamp, digest};
#[cfg(all(test, feature = "rocksdb"))]
use crate::state::disk::rocks::tests::TestStore;
use crate::state::{
    AnyState, EncodedKeyGroup, ExpiryChecker, KeyedStateSnapshot, KeyedTable, ListTable, MapStateEntries, StateBackend,
    StateDescriptor, StateSchema, StateTableFactory, TimeToLive, ValueTable,
};
use crate::support::clock::ProcessingClock;
use crate::task::{KeyedRestore, KeyedSnapshot, OperatorUid, TaskSetup};

/// Number of keys prefetched together. Their slots fit in the L1 cache, and their cache misses overlap.
pub(crate) const PREPARED_TOGETHER: usize = 32;

/// Slots scanned for expired values, per state and record. During one pass over a table, expired values grow to about
/// two thirds of the live values.
const SWEPT_PER_RECORD: usize = 4;

struct NamedState<K> {
    schema: StateSchema,
    /// The shape of an operator's own table. `None`: a function has registered the state.
    table_shape: Option<StateShape>,
    /// `None`: values never expire.
    expiry: Option<ExpiryChecker>,
    /// `None` likewise.
    pace: Option<SweepPace>,
    state: Box<dyn AnyState<K>>,
}

/// A keyed operator's states in one subtask, in registration order.
pub(crate) struct StateStore<K> {
    states: Vec<NamedState<K>>,
    types: Vec<AnyType>,
    owner: StateStoreBackend,
    clock: ProcessingClock,
    /// The most milliseconds from a restore to a restored processing-time timer. `None`: timers keep their times.
    pub(crate) timer_delay_max: Option<i64>,
}

enum StateStoreBackend {
    Operator(StateBackend, OperatorUid),
    #[cfg(test)]
    Test(KeyGroupRange, u32),
    #[cfg(all(test, feature = "rocksdb"))]
    TestOnDisk(TestStore),
}

impl StateStoreBackend {
    fn tables(&self, name: &str) -> StateTableFactory<'_> {
        match self {
            Self::Operator(backend, uid) => StateTableFactory::Of(backend, uid.state(name)),
            #[cfg(test)]
            Self::Test(range, max_parallelism) => StateTableFactory::InMemory(range, *max_parallelism),
            #[cfg(all(test, feature = "rocksdb"))]
            Self::TestOnDisk(test) => StateTableFactory::OnDisk(test, name.to_owned()),
        }
    }
}

/// Finds a table with a `V` for each key among its operator's states.
pub(crate) struct TableHandle<V> {
    index: usize,
    values: PhantomData<fn() -> V>,
}

/// A state registration error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operator already has a state with this name.
    #[error("cannot register state {name:?}: this operator already uses that name; choose another")]
    DuplicateName {
        /// The duplicate name.
        name: String,
    },
    /// Values of this type could not be restored from a checkpoint.
    #[error("cannot register state: {0}")]
    Type(#[from] record::Error),
}

impl<K: Key> StateStore<K> {
    pub(crate) fn new(setup: &TaskSetup, uid: &OperatorUid) -> Self {
        Self {
            states: Vec::new(),
            types: Vec::new(),
            owner: StateStoreBackend::Operator(setup.backend().clone(), uid.clone()),
            clock: setup.context().clock(),
            timer_delay_max: None,
        }
    }

    #[cfg(test)]
    pub(super) fn of(range: KeyGroupRange, max_parallelism: u32, clock: ProcessingClock) -> Self {
        Self {
            states: Vec::new(),
            types: Vec::new(),
            owner: StateStoreBackend::Test(range, max_parallelism),
            clock,
            timer_delay_max: None,
        }
    }

    #[cfg(all(test, feature = "rocksdb"))]
    pub(super) fn on_disk(test: TestStore, clock: ProcessingClock) -> Self {
        Self {
            states: Vec::new(),
            types: Vec::new(),
            owner: StateStoreBackend::TestOnDisk(test),
            clock,
            timer_delay_max: None,
        }
    }

    /// Checks and notes a type of which the operator stores values.
    pub(crate) fn admit<V: Data>(&mut self) -> Result<(), Error> {
        self.types.push(AnyType::of::<V>());
        Ok(record::check::<V>()?)
    }

    pub(crate) fn types(&self) -> &[AnyType] {
        &self.types
    }

    /// Registers a table that the operator uses directly, a batch at a time.
    pub(crate) fn declare_table<V: Data>(&mut self, name: &str, shape: StateShape) -> Result<TableHandle<V>, Error> {
        self.admit::<V>()?;
        let types = (shape.kind, vec![type_name::<V>()], digest::<V>());
        let index = self.register(name.into(), types, |tables, _| ValueTable::<K, V>::plain(tables))?;
        self.states[index].table_shape = Some(shape);
        Ok(TableHandle { index, values: PhantomData })
    }

    pub(crate) fn table<V: Data>(&mut self, handle: &TableHandle<V>) -> &mut KeyedTable<K, V> {
        self.state::<ValueTable<K, V>>(handle.index).as_plain().expect("a table has no time to live")
    }

    fn register<S: AnyState<K>>(
        &mut self,
        StateDescriptor { name, time_to_live }: StateDescriptor,
        (kind, types, digest): (StateKind, Vec<&'static str>, Option<StructureDigest>),
        make: impl FnOnce(&StateTableFactory<'_>, Option<ExpiryChecker>) -> S,
    ) -> Result<usize, Error> {
        record::check::<K>()?;
        if self.states.iter().any(|other| other.schema.name == name) {
            return Err(Error::DuplicateName { name });
        }
        let expiry = time_to_live.map(|time_to_live| ExpiryChecker::new(time_to_live, self.clock.clone()));
        let state = Box::new(make(&self.owner.tables(&name), expiry.clone()));
        self.states.push(NamedState {
            schema: StateSchema { name, kind, types, digest },
            table_shape: None,
            expiry,
            pace: time_to_live.map(TimeToLive::sweep_pace),
            state,
        });
        Ok(self.states.len() - 1)
    }

    /// Returns the state for a handle's index.
    ///
    /// # Panics
    /// The handle was not made by this operator's registry.
    #[inline]
    pub(super) fn state<S: AnyState<K>>(&mut self, index: usize) -> &mut S {
        let named = self.states.get_mut(index).expect("a state handle comes from the registry of open()");
        let state: &mut dyn Any = named.state.as_mut();
        state.downcast_mut().expect("a state handle is used with the key type that it was made for")
    }

    /// Returns for how many keys to [`prepare`](Self::prepare) at once. Many sorted lookups share the blocks of indexes.
    pub(crate) fn prepared_together(&self) -> usize {
        let loads_many =
            !self.states.is_empty() && self.states.iter().all(|named| named.state.has_small_entries_on_disk());
        if loads_many { usize::MAX } else { PREPARED_TOGETHER }
    }

    /// Prepares the states for the keys that are processed next.
    #[inline]
    pub(crate) fn prepare(&mut self, keys: &[(KeyHash, K)]) {
        for named in &mut self.states {
            named.state.prepare(keys);
        }
    }

    #[inline]
    pub(crate) fn prefetch(&self, hash: KeyHash) {
        self.states.iter().for_each(|named| named.state.prefetch(hash));
    }

    /// Writes back changes and sweeps expired values, in proportion to the number of processed `records`.
    pub(crate) fn settle(&mut self, records: usize) {
        for named in &mut self.states {
            if named.expiry.is_some() {
                named.state.sweep(records * SWEPT_PER_RECORD);
            }
            named.state.settle();
        }
    }

    /// Sweeps expired values by the clock. Returns the time for the next call; `None` if nothing expires.
    pub(crate) fn sweep_at(&mut self, now: Timestamp) -> Option<Timestamp> {
        for NamedState { pace, state, .. } in &mut self.states {
            if let Some(budget) = pace.as_mut().and_then(|pace| pace.step(now, || state.slot_count())) {
                state.sweep(budget);
            }
        }
        self.states.iter().filter_map(|named| named.pace.as_ref()).map(SweepPace::due).min()
    }

    /// Estimates the memory of the values that are not on disk.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.states.iter().map(|named| named.state.estimate_bytes()).sum()
    }

    pub(crate) fn has_time_to_live(&self) -> bool {
        self.states.iter().any(|named| named.expiry.is_some())
    }

    /// Returns the operator's processing time. A replay of deferred records turns it back.
    pub(crate) fn processing_time(&self) -> Timestamp {
        self.clock.now()
    }

    /// Sets the clock of the tables that the next [`take`](Self::take) opens.
    pub(crate) fn replace_clock(&mut self, clock: ProcessingClock) {
        for named in &mut self.states {
            named.expiry = named.expiry.take().map(|expiry| expiry.with_clock(clock.clone()));
        }
        self.clock = clock;
    }

    pub(crate) fn count(&self) -> usize {
        self.states.len()
    }

    /// Returns the values of states on the heap, and gives the states empty tables of the current backend.
    pub(crate) fn take(&mut self) -> Vec<Box<dyn KeyedStateSnapshot>> {
        let mut taken = Vec::new();
        for named in &mut self.states {
            taken.push(named.state.freeze());
            named.state.reopen(&self.owner.tables(&named.schema.name), named.expiry.clone());
        }
        taken
    }

    /// Adds one key group of what [`take`](Self::take) has returned at `index`.
    pub(crate) fn add(&mut self, index: usize, section: &EncodedKeyGroup) -> Result<(), record::Error> {
        let NamedState { expiry, state, .. } = &mut self.states[index];
        state.restore(section, expiry.as_ref().map(ExpiryChecker::stored))
    }

    pub(crate) fn snapshot(&mut self, uid: &OperatorUid, into: &KeyedSnapshot<'_>) {
        for named in &mut self.states {
            let id = uid.state(&named.schema.name);
            named.typed(|of, state| into.add(id, of, state.freeze()));
        }
    }

    /// Restores each state from the task's checkpoint.
    ///
    /// # Errors
    /// The checkpoint is unreadable or incompatible.
    pub(crate) fn restore(&mut self, uid: &OperatorUid, from: &KeyedRestore<'_>) -> Result<(), Failure> {
        for named in &mut self.states {
            let id = uid.state(&named.schema.name);
            let was = from.setup.stored_shape(&id).and_then(|shape| shape.time_to_live);
            if let (Some(expiry), Some(was)) = (&named.expiry, was) {
                expiry.go_on(was);
            }
            named.typed(|of, state| {
                from.sections(&id, of, |section| {
                    state.restore(section, was)?;
                    from.watch(section, &|| state.estimate_bytes());
                    Ok(())
                })
            })?;
            from.charge(named.state.estimate_bytes());
        }
        Ok(())
    }
}

impl<K: Key> NamedState<K> {
    /// Calls `show` with the state's type description, which snapshots store and restores compare.
    fn typed<R>(&mut self, show: impl FnOnce(ExpectedStateType<'_>, &mut dyn AnyState<K>) -> R) -> R {
        let Self { schema, table_shape, expiry, state, .. } = self;
        let time_to_live = expiry.as_ref().map(ExpiryChecker::stored);
        let shape = table_shape.clone().unwrap_or(StateShape { time_to_live, ..StateShape::of(schema.kind) });
        let first = table_shape.is_none().then(|| shape.first_type());
        let types = first.as_deref().into_iter().chain([type_name::<K>()]).chain(schema.types.iter().copied());
        let digest = StructureDigest::of_parts([digest::<K>(), schema.digest]);
        show(ExpectedStateType { types: &types.collect::<Vec<_>>(), shape: Some(&shape), digest }, state.as_mut())
    }
}

type MakeState<S> = fn(&StateTableFactory<'_>, Option<ExpiryChecker>) -> S;

/// Registers a function's states during `open`.
pub struct StateRegistry<'a, K> {
    store: &'a mut StateStore<K>,
}

impl<'a, K: Key> StateRegistry<'a, K> {
    pub(crate) fn new(store: &'a mut StateStore<K>) -> Self {
        Self { store }
    }

    /// Lets restored processing-time timers fire at most `delay` after the restore. A later timer gets that time.
    ///
    /// Give the longest delay with which the function sets timers. If a new version shortens that delay, the change
    /// then also reaches the keys that get no further record.
    pub fn limit_restored_timers(&mut self, delay: Duration) {
        self.store.timer_delay_max = i64::try_from(delay.as_millis()).ok();
    }

    /// Registers a state with one value per key.
    ///
    /// # Errors
    /// The operator already has a state with this name, or a type cannot be decoded after encoding.
    pub fn value<V: Data>(&mut self, descriptor: impl Into<StateDescriptor>) -> Result<ValueState<V>, Error> {
        self.register_value(descriptor.into(), ValueTable::new)
    }

    /// Works like [`value`](Self::value) for a state that no version of the program gives a time to live. The job then
    /// compiles half as much for the type, which matters to a program with as many types as SQL's.
    #[doc(hidden)]
    pub fn never_timed_value<V: Data>(&mut self, name: &str) -> Result<ValueState<V>, Error> {
        self.register_value(name.into(), |tables, _| ValueTable::never_timed(tables))
    }

    fn register_value<V: Data>(
        &mut self,
        descriptor: StateDescriptor,
        make: MakeState<ValueTable<K, V>>,
    ) -> Result<ValueState<V>, Error> {
        self.store.admit::<V>()?;
        let shape = (StateKind::Value, vec![type_name::<V>()], digest::<V>());
        self.store.register(descriptor, shape, make).map(ValueState::new)
    }

    /// Registers a state with one list per key.
    ///
    /// # Errors
    /// The operator already has a state with this name, or a type cannot be decoded after encoding.
    pub fn list<T: Data>(&mut self, descriptor: impl Into<StateDescriptor>) -> Result<ListState<T>, Error> {
        self.store.admit::<T>()?;
        let shape = (StateKind::List, vec![type_name::<T>()], digest::<T>());
        self.store.register(descriptor.into(), shape, ListTable::<K, T>::new).map(ListState::new)
    }

    /// Registers a state with one map per key.
    ///
    /// # Errors
    /// The operator already has a state with this name, or a type cannot be decoded after encoding.
    pub fn map<U: Ord + Data, V: Data>(
        &mut self,
        descriptor: impl Into<StateDescriptor>,
    ) -> Result<MapState<U, V>, Error> {
        self.register_map(descriptor.into(), MapStateEntries::new)
    }

    /// Works like [`never_timed_value`](Self::never_timed_value) for a map.
    #[doc(hidden)]
    pub fn never_timed_map<U: Ord + Data, V: Data>(&mut self, name: &str) -> Result<MapState<U, V>, Error> {
        self.register_map(name.into(), |tables, _| MapStateEntries::never_timed(tables))
    }

    fn register_map<U: Ord + Data, V: Data>(
        &mut self,
        descriptor: StateDescriptor,
        make: MakeState<MapStateEntries<K, U, V>>,
    ) -> Result<MapState<U, V>, Error> {
        self.store.admit::<U>()?;
        self.store.admit::<V>()?;
        let digest = StructureDigest::of_parts([digest::<U>(), digest::<V>()]);
        let shape = (StateKind::Map, vec![type_name::<U>(), type_name::<V>()], digest);
        self.store.register(descriptor, shape, make).map(MapState::new)
    }

    /// Registers a state with one value per key. `reduce` folds each added value into the stored value.
    ///
    /// # Errors
    /// The operator already has a state with this name, or a type cannot be decoded after encoding.
    pub fn reducing<V: Data>(
        &mut self,
        descriptor: impl Into<StateDescriptor>,
        reduce: impl FnMut(&mut V, V) + 'static,
    ) -> Result<ReducingState<V>, Error> {
        self.store.admit::<V>()?;
        let shape = (StateKind::Reducing, vec![type_name::<V>()], digest::<V>());
        let function: Reduce<V> = Box::new(reduce);
        let make = |tables: &StateTableFactory<'_>, expiry| AccumulatorTable {
            values: ValueTable::<K, V>::new(tables, expiry),
            function,
        };
        self.store.register(descriptor.into(), shape, make).map(ReducingState::new)
    }

    /// Registers a state with one accumulator per key.
    ///
    /// # Errors
    /// The operator already has a state with this name, or a type cannot be decoded after encoding.
    pub fn aggregating<T: 'static, A: Aggregate<T>>(
        &mut self,
        descriptor: impl Into<StateDescriptor>,
        aggregate: A,
    ) -> Result<AggregatingState<T, A>, Error> {
        self.store.admit::<A::Accumulator>()?;
        let shape =
            (StateKind::Aggregating, vec![type_name::<T>(), type_name::<A::Accumulator>()], digest::<A::Accumulator>());
        let make = |tables: &StateTableFactory<'_>, expiry| AccumulatorTable {
            values: ValueTable::<K, A::Accumulator>::new(tables, expiry),
            function: aggregate,
        };
        self.store.register(descriptor.into(), shape, make).map(AggregatingState::new)
    }
}

#[cfg(test)]
mod tests;
