//! Rolling aggregates: one running value per key, after a keyed exchange.

use std::borrow::Borrow;
use std::marker::PhantomData;

use tidemill_model::execution::Failure;
use tidemill_model::job::RuntimeMode;
use tidemill_model::key::{Key, KeyHash};

use crate::engine::output_watermark::OutputWatermark;
use crate::engine::snapshot::{ExpectedStateType, StateId};
use crate::engine::state_shape::{StateKind, StateShape};
use crate::function::Aggregate;
use crate::id::OperatorIndex;
use crate::key_selector::KeySelector;
use crate::operator::deferral::{Deferral, OptionalDeferral};
use crate::operator::process::user_failure;
use crate::operator_name::OperatorName;
use crate::pipe::{Input, OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped, blame, blame_key, showing};
use crate::record::{Batch, ControlElement, Data, NO_TIME, Timestamp};
use crate::state::spill::{self, SpilledChunk};
use crate::state::{KeyedTable, NO_GUESS};
use crate::task::{StateReporter, Task, TaskContext, TaskSetup};

const RESULTS_PER_POLL: usize = 4096;

/// Computes a key's running value.
pub trait RollingFunction<K, T>: Clone + Send + Sync + 'static {
    /// The state per key.
    type Value: Data;
    /// The output record type.
    type Out: Data;

    /// The state kind recorded in snapshots.
    const KIND: StateKind;

    /// Creates the value from a key's first record.
    fn first(&mut self, record: T) -> Self::Value;

    /// Adds a record to a key's value.
    fn add(&mut self, value: &mut Self::Value, record: T);

    /// Returns the output for an intermediate value.
    fn update(&mut self, key: &K, value: &Self::Value) -> Self::Out;

    /// Returns the output for a final value.
    fn result(&mut self, key: K, value: Self::Value) -> Self::Out;
}

/// A function that reduces each record into its key's value.
#[derive(Clone)]
pub struct ReduceFunction<F>(pub F);

impl<K, T: Data, F: FnMut(&mut T, T) + Clone + Send + Sync + 'static> RollingFunction<K, T> for ReduceFunction<F> {
    type Value = T;
    type Out = T;
    const KIND: StateKind = StateKind::Reducing;

    #[inline(always)]
    fn first(&mut self, record: T) -> T {
        record
    }

    #[inline(always)]
    fn add(&mut self, value: &mut T, record: T) {
        (self.0)(value, record);
    }

    #[inline(always)]
    fn update(&mut self, _key: &K, value: &T) -> T {
        value.clone()
    }

    fn result(&mut self, _key: K, value: T) -> T {
        value
    }
}

/// An initial value, and a function that folds each record into it.
#[derive(Clone)]
pub struct FoldFunction<V, F> {
    initial: V,
    function: F,
}

impl<V, F> FoldFunction<V, F> {
    /// Folds with `function`, starting from `initial`.
    pub fn new(initial: V, function: F) -> Self {
        Self { initial, function }
    }
}

impl<K, T, V, F> RollingFunction<K, T> for FoldFunction<V, F>
where
    K: Key + Data,
    V: Data + Sync,
    F: FnMut(&mut V, T) + Clone + Send + Sync + 'static,
{
    type Value = V;
    type Out = (K, V);
    const KIND: StateKind = StateKind::Folding;

    #[inline(always)]
    fn first(&mut self, record: T) -> V {
        let mut value = self.initial.clone();
        (self.function)(&mut value, record);
        value
    }

    #[inline(always)]
    fn add(&mut self, value: &mut V, record: T) {
        (self.function)(value, record);
    }

    #[inline(always)]
    fn update(&mut self, key: &K, value: &V) -> (K, V) {
        (key.clone(), value.clone())
    }

    fn result(&mut self, key: K, value: V) -> (K, V) {
        (key, value)
    }
}

/// An aggregate with a separate accumulator type.
#[derive(Clone)]
pub struct AggregateFunction<A>(pub A);

impl<K: Key + Data, T, A: Aggregate<T>> RollingFunction<K, T> for AggregateFunction<A> {
    type Value = A::Accumulator;
    type Out = (K, A::Out);
    const KIND: StateKind = StateKind::Aggregating;

    #[inline(always)]
    fn first(&mut self, record: T) -> A::Accumulator {
        let mut accumulator = self.0.create();
        self.0.add(&mut accumulator, record);
        accumulator
    }

    #[inline(always)]
    fn add(&mut self, accumulator: &mut A::Accumulator, record: T) {
        self.0.add(accumulator, record);
    }

    #[inline(always)]
    fn update(&mut self, key: &K, accumulator: &A::Accumulator) -> (K, A::Out) {
        (key.clone(), self.0.result(accumulator.clone()))
    }

    fn result(&mut self, key: K, accumulator: A::Accumulator) -> (K, A::Out) {
        (key, self.0.result(accumulator))
    }
}

/// A keyed exchange followed by a rolling aggregate.
pub struct Rolling<T, S, R> {
    input: Input<T>,
    selector: S,
    function: R,
    shape: StateShape,
    operator: OperatorIndex,
}

impl<T: Data, S: KeySelector<T>, R: RollingFunction<S::Key, T>> Rolling<T, S, R> {
    /// Aggregates records keyed by `selector` with `function`.
    pub fn new(selector: S, function: R, operator: OperatorIndex) -> Self {
        Self { input: Input::new(), selector, function, shape: StateShape::of(R::KIND), operator }
    }

    /// Names the built-in aggregate that the function computes, if any. Another one cannot restore its state.
    #[must_use]
    pub fn computing(self, built_in: Option<&str>) -> Self {
        Self { shape: self.shape.computed_by(built_in), ..self }
    }

    fn state(&self, context: &TaskContext) -> StateId {
        context.operator_uid(self.operator).state(VALUES)
    }

    fn open_table(&self, setup: &TaskSetup) -> Result<KeyedTable<S::Key, R::Value>, Failure> {
        let types = value_types::<S::Key, R::Value>();
        let of = ExpectedStateType::keyed::<S::Key, R::Value>(&types, &self.shape);
        let state = self.state(setup.context());
        let mut table = setup.unpark(&state).map_or_else(|| setup.empty_table(&state), Ok)?;
        setup.restore_keyed(&state, of, |section| table.restore_section(section))?;
        Ok(table)
    }
}

impl<T: Data, S: KeySelector<T>, R: RollingFunction<S::Key, T>> Pipe for Rolling<T, S, R> {
    type Out = R::Out;
    type Placed = Self;

    fn fuse<N: Push<R::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let context = setup.context();
        let operator = RollingOperator {
            table: self.open_table(setup)?,
            deferral: Deferral::of::<R::Value>(setup),
            state: self.state(context),
            shape: self.shape.clone(),
            selector: self.selector.clone(),
            function: self.function.clone(),
            operator: context.operator_name(self.operator),
            hashes: Vec::new(),
            updates: context.mode() == RuntimeMode::Streaming,
            watermark: OutputWatermark::default(),
            next,
            reporter: StateReporter::new(setup),
            context: context.clone(),
            records: PhantomData::<fn(T)>,
        };
        self.input.fuse(operator, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.open_table(setup).map(|table| setup.park(&self.state(setup.context()), table))
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}

/// State name of the running values.
const VALUES: &str = "values";

fn value_types<K, V>() -> [&'static str; 2] {
    [std::any::type_name::<K>(), std::any::type_name::<V>()]
}

struct RollingOperator<T, S: KeySelector<T>, R: RollingFunction<S::Key, T>, N> {
    table: KeyedTable<S::Key, R::Value>,
    /// `None` unless the table can spill.
    deferral: OptionalDeferral<S::Key, R::Value, T>,
    state: StateId,
    shape: StateShape,
    selector: S,
    function: R,
    operator: OperatorName,
    hashes: Vec<KeyHash>,
    /// True: one update per record. False: one result per key at the end of input.
    updates: bool,
    watermark: OutputWatermark,
    next: N,
    reporter: StateReporter,
    context: TaskContext,
    records: PhantomData<fn(T)>,
}

impl<T: Data, S: KeySelector<T>, R: RollingFunction<S::Key, T>, N: Push<R::Out>> RollingOperator<T, S, R, N> {
    #[inline(always)]
    fn hash(&mut self, record: &T) -> KeyHash {
        let selector = &mut self.selector;
        blame_key(&self.operator, record, || Borrow::<S::Key>::borrow(&selector.select(record)).key_hash())
    }

    #[inline(always)]
    fn push_hashed(&mut self, hash: KeyHash, guess: u32, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        let selector = &mut self.selector;
        let function = &mut self.function;
        let updates = self.updates;
        let group = self.table.group(hash);
        let update = blame(&self.operator, || {
            let found = selector.select(&record);
            let place = group.find_guessed(hash, guess, |key| key == Borrow::<S::Key>::borrow(&found));
            let (key, value) = match place {
                Some(slot) => {
                    drop(found);
                    let (key, value) = group.entry(slot);
                    showing(record, |record| function.add(value, record));
                    (key, value)
                }
                None => {
                    let key = S::into_key(found);
                    group.add(hash, key, showing(record, |record| function.first(record)))
                }
            };
            updates.then(|| function.update(key, value))
        });
        update.map_or(Ok(()), |update| self.next.push(update, time))
    }

    /// Emits each key's result. Results have no event time, because they cover the whole input.
    fn emit_results(&mut self) -> Result<(), TaskStopped> {
        let mut number = 0;
        let Self { table, context, function, operator, next, .. } = self;
        table.drain(|_, key, value| {
            if number % RESULTS_PER_POLL == 0 {
                context.poll()?;
            }
            number += 1;
            let result = blame(operator, || function.result(key, value));
            next.push(result, NO_TIME)
        })?;
        self.settle()
    }

    /// Defers a batch if the table no longer fits into its memory. Returns whether it has.
    #[inline(never)]
    fn defer(&mut self, batch: &mut Batch<T>, hashes: &[KeyHash]) -> Result<bool, spill::Error> {
        let Self { deferral: Some(deferral), table, context, .. } = self else { return Ok(false) };
        if !deferral.has_begun() {
            if deferral.limit.excess(hashes.len(), &|| table.estimate_bytes()) == 0 {
                return Ok(false);
            }
            let (memory_bytes, state) = (table.estimate_bytes(), table.freeze());
            *table = KeyedTable::of(&context.key_groups(), context.max_parallelism());
            deferral.begin(state, memory_bytes)?;
        }
        deferral.push(batch, hashes).map(|()| true)
    }

    /// Emits the results of the deferred keys, part by part.
    #[cold]
    fn catch_up(&mut self) -> Result<(), spill::Error> {
        let Some(mut deferral) = self.deferral.take() else { return Ok(()) };
        while let Some(part) = deferral.next_part(&mut |record| self.hash(record))? {
            for chunk in part.chunks() {
                self.context.poll()?;
                match chunk? {
                    SpilledChunk::Entries(bytes) => self.table.restore_section(&deferral.section(bytes))?,
                    SpilledChunk::Records(mut batch) => self.push_batch(&mut batch)?,
                }
            }
            self.emit_results()?;
        }
        Ok(())
    }

    /// Fails the task if any state read or write has failed since the last call.
    #[inline]
    fn settle(&mut self) -> Result<(), TaskStopped> {
        let settled = self.table.settle();
        settled.map_err(|error| self.context.fail(user_failure(&self.context, &self.operator, &error)))
    }
}

impl<T: Data, S: KeySelector<T>, R: RollingFunction<S::Key, T>, N: Push<R::Out>> Push<T>
    for RollingOperator<T, S, R, N>
{
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        if self.deferral.is_some() {
            return self.push_batch(&mut Batch::new(vec![record], vec![time]));
        }
        let hash = self.hash(&record);
        self.push_hashed(hash, NO_GUESS, record, time)
    }

    fn push_batch(&mut self, batch: &mut Batch<T>) -> Result<(), TaskStopped> {
        let mut hashes = std::mem::take(&mut self.hashes);
        hashes.clear();
        hashes.extend(batch.records.iter().map(|record| self.hash(record)));
        if self.deferral.is_some()
            && self.defer(batch, &hashes).map_err(|error| self.context.spill_failure(&self.operator, &error))?
        {
            self.hashes = hashes;
            return Ok(());
        }
        let (records, times) = batch.take();
        self.table.prepare(&hashes);
        for (index, record) in records.enumerate() {
            let guess = self.table.look_ahead(&hashes, index);
            let time = times.get(index).copied().unwrap_or(NO_TIME);
            self.push_hashed(hashes[index], guess, record, time)?;
        }
        self.hashes = hashes;
        self.settle()
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        if matches!(control, ControlElement::Barrier(_)) && self.context.takes_checkpoints() {
            let frozen = self.table.freeze();
            self.settle()?;
            let types = value_types::<S::Key, R::Value>();
            let of = ExpectedStateType::keyed::<S::Key, R::Value>(&types, &self.shape);
            self.context.keep_keyed(self.state.clone(), of, frozen);
        } else if matches!(control, ControlElement::ProcessingTime(_)) {
            self.reporter.report(|| self.table.estimate_bytes());
        }
        if self.updates {
            return self.next.control(control);
        }
        if control == ControlElement::EndOfInput {
            self.catch_up().map_err(|error| self.context.spill_failure(&self.operator, &error))?;
            self.emit_results()?;
        }
        self.watermark.pass(control).try_for_each(|control| self.next.control(control))
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}
