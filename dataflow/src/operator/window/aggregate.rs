//! Windows that aggregate their records incrementally into one value.

use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tidemill_model::key::Key;

use super::WindowFunction;
use crate::engine::state_shape::StateKind;
use crate::engine::window::{FiredWindowContents, PaneSharingMode, TimeWindow};
use crate::function::{Aggregate, Collector, WindowContext};
use crate::record::{self, Data, Timestamp};
use crate::user_error::UserError;

/// An incremental aggregation.
pub trait WindowAggregator<T>: Clone + Send + Sync + 'static {
    /// The intermediate state.
    type Accumulator: Data;
    /// The result for a window.
    type Out: Data;

    /// The state kind recorded in snapshots.
    const KIND: StateKind;

    /// Whether [`merge`](Self::merge) is supported.
    const MERGES: bool = true;

    /// See [`WindowFunction::ADD_COPIES`].
    const ADD_COPIES: Option<fn(&mut Self::Accumulator, u32)> = None;

    /// Returns whether merging gives the result of adding all records to one accumulator.
    fn merges_exactly(&self) -> bool {
        Self::MERGES
    }

    /// Creates an accumulator from the first record.
    fn first(&mut self, record: T) -> Self::Accumulator;

    /// Adds a record to the accumulator.
    fn add(&mut self, accumulator: &mut Self::Accumulator, record: T);

    /// Merges two accumulators.
    fn merge(&mut self, into: &mut Self::Accumulator, from: Self::Accumulator);

    /// Converts an accumulator into its result.
    fn result(&mut self, accumulator: Self::Accumulator) -> Self::Out;
}

/// A function that reduces one record into another.
#[derive(Clone)]
pub struct ReduceAggregator<F>(pub F);

impl<T: Data, F: FnMut(&mut T, T) + Clone + Send + Sync + 'static> WindowAggregator<T> for ReduceAggregator<F> {
    type Accumulator = T;
    type Out = T;
    const KIND: StateKind = StateKind::Reducing;

    #[inline(always)]
    fn first(&mut self, record: T) -> T {
        record
    }

    #[inline(always)]
    fn add(&mut self, accumulator: &mut T, record: T) {
        (self.0)(accumulator, record);
    }

    fn merge(&mut self, into: &mut T, from: T) {
        (self.0)(into, from);
    }

    fn result(&mut self, accumulator: T) -> T {
        accumulator
    }
}

/// Counts records.
#[derive(Clone)]
pub struct CountAggregator;

impl<T> WindowAggregator<T> for CountAggregator {
    type Accumulator = u64;
    type Out = u64;
    const KIND: StateKind = StateKind::Folding;
    const ADD_COPIES: Option<fn(&mut u64, u32)> = Some(|count, copies| *count += u64::from(copies));

    #[inline(always)]
    fn first(&mut self, _record: T) -> u64 {
        1
    }

    #[inline(always)]
    fn add(&mut self, count: &mut u64, _record: T) {
        *count += 1;
    }

    fn merge(&mut self, into: &mut u64, from: u64) {
        *into += from;
    }

    fn result(&mut self, count: u64) -> u64 {
        count
    }
}

/// Merges two folded values.
pub trait MergeFunction<V>: Clone + Send + Sync + 'static {
    /// Whether merging is supported.
    const MERGES: bool;

    /// Merges `from` into `into`.
    fn merge(&mut self, into: &mut V, from: V);
}

/// Marks folded values as unmergeable. Windows then share no panes, and sessions are unsupported.
#[derive(Debug, Clone, Copy)]
pub struct NoMergeFunction;

impl<V> MergeFunction<V> for NoMergeFunction {
    const MERGES: bool = false;

    fn merge(&mut self, _into: &mut V, _from: V) {
        unreachable!("windows that would merge what they hold are refused when the program is built")
    }
}

impl<V, M: FnMut(&mut V, V) + Clone + Send + Sync + 'static> MergeFunction<V> for M {
    const MERGES: bool = true;

    fn merge(&mut self, into: &mut V, from: V) {
        self(into, from);
    }
}

/// An initial value, a fold function and an optional merge function.
#[derive(Clone)]
pub struct FoldAggregator<V, F, M> {
    initial: V,
    add: F,
    merge: M,
}

impl<V, F, M> FoldAggregator<V, F, M> {
    /// Folds with `add`, starting from `initial`.
    pub fn new(initial: V, add: F, merge: M) -> Self {
        Self { initial, add, merge }
    }
}

impl<T, V, F, M> WindowAggregator<T> for FoldAggregator<V, F, M>
where
    V: Data + Sync,
    F: FnMut(&mut V, T) + Clone + Send + Sync + 'static,
    M: MergeFunction<V>,
{
    type Accumulator = V;
    type Out = V;
    const KIND: StateKind = StateKind::Folding;
    const MERGES: bool = M::MERGES;

    /// Each partial result begins with the initial value, so merging two of those must change nothing.
    fn merges_exactly(&self) -> bool {
        let is_neutral = || {
            let mut twice = self.initial.clone();
            self.merge.clone().merge(&mut twice, self.initial.clone());
            record::encode(&vec![twice]).ok() == record::encode(&vec![self.initial.clone()]).ok()
        };
        // The function may not expect two values without records.
        M::MERGES && catch_unwind(AssertUnwindSafe(is_neutral)).unwrap_or(true)
    }

    #[inline(always)]
    fn first(&mut self, record: T) -> V {
        let mut value = self.initial.clone();
        (self.add)(&mut value, record);
        value
    }

    #[inline(always)]
    fn add(&mut self, accumulator: &mut V, record: T) {
        (self.add)(accumulator, record);
    }

    fn merge(&mut self, into: &mut V, from: V) {
        self.merge.merge(into, from);
    }

    fn result(&mut self, accumulator: V) -> V {
        accumulator
    }
}

/// A user-defined [`Aggregate`].
#[derive(Clone)]
pub struct UserAggregator<A>(pub A);

impl<T, A: Aggregate<T>> WindowAggregator<T> for UserAggregator<A> {
    type Accumulator = A::Accumulator;
    type Out = A::Out;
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

    fn merge(&mut self, into: &mut A::Accumulator, from: A::Accumulator) {
        self.0.merge(into, from);
    }

    fn result(&mut self, accumulator: A::Accumulator) -> A::Out {
        self.0.result(accumulator)
    }
}

/// Windows that store one value. `finish` computes the result from key, window and value.
pub struct AggregateWindow<A, W, O> {
    aggregate: A,
    finish: W,
    records_kept: Option<u64>,
    built_in: Option<&'static str>,
    out: PhantomData<fn() -> O>,
}

impl<A, W, O> AggregateWindow<A, W, O> {
    /// Aggregates with `aggregate` and passes each result to `finish`.
    pub fn new(aggregate: A, finish: W) -> Self {
        Self { aggregate, finish, records_kept: None, built_in: None, out: PhantomData }
    }

    /// Declares that the accumulator holds at most this many of a window's records.
    #[must_use]
    pub fn keeping(self, records: u64) -> Self {
        Self { records_kept: Some(records), ..self }
    }

    /// Names the built-in aggregate that this is, if any.
    #[must_use]
    pub fn computing(self, built_in: Option<&'static str>) -> Self {
        Self { built_in, ..self }
    }
}

impl<A: Clone, W: Clone, O> Clone for AggregateWindow<A, W, O> {
    fn clone(&self) -> Self {
        Self { aggregate: self.aggregate.clone(), finish: self.finish.clone(), ..*self }
    }
}

impl<K, T, A, W, O> WindowFunction<K, T> for AggregateWindow<A, W, O>
where
    K: Key,
    A: WindowAggregator<T>,
    W: FnMut(&K, TimeWindow, A::Out) -> O + Clone + Send + Sync + 'static,
    O: Data,
{
    type Contents = A::Accumulator;
    type Out = O;
    const KIND: StateKind = A::KIND;
    const SHARING: PaneSharingMode = if A::MERGES { PaneSharingMode::Panes } else { PaneSharingMode::Windows };
    const MERGES: bool = A::MERGES;
    const BY_PANE: bool = true;
    const ADD_COPIES: Option<fn(&mut A::Accumulator, u32)> = A::ADD_COPIES;

    fn sharing(&self) -> PaneSharingMode {
        if self.aggregate.merges_exactly() { PaneSharingMode::Panes } else { PaneSharingMode::Windows }
    }

    fn records_kept(&self) -> Option<u64> {
        self.records_kept
    }

    fn built_in(&self) -> Option<&'static str> {
        self.built_in
    }

    #[inline(always)]
    fn first(&mut self, record: T, _time: Timestamp) -> A::Accumulator {
        self.aggregate.first(record)
    }

    #[inline(always)]
    fn add(&mut self, accumulator: &mut A::Accumulator, record: T, _time: Timestamp) {
        self.aggregate.add(accumulator, record);
    }

    fn merge(&mut self, into: &mut A::Accumulator, from: A::Accumulator) {
        self.aggregate.merge(into, from);
    }

    #[inline(always)]
    fn fire(
        &mut self,
        contents: FiredWindowContents<'_, A::Accumulator>,
        context: &mut WindowContext<'_, K>,
        out: &mut Collector<O>,
    ) -> Result<(), UserError> {
        let value = self.aggregate.result(contents.into_owned());
        out.emit((self.finish)(context.key, context.window, value));
        Ok(())
    }
}
