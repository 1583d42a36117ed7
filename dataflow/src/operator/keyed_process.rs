//! `process` on a keyed stream: user functions with state and timers for each key.

use std::borrow::Borrow;
use std::marker::PhantomData;

use tidemill_model::execution::Failure;
use tidemill_model::key::{Key, KeyHash};

use crate::function::{
    Collector, KeyedContext, KeyedOperatorServices, KeyedProcessFunction, OperatorListStates, PREPARED_TOGETHER,
    ProcessContext, StateRegistry, TimeDomain, TimeUse, Timer,
};
use crate::id::OperatorIndex;
use crate::key_selector::KeySelector;
use crate::keyed::{self, FireFirst, KeyedOperator, Services, hash_of};
use crate::operator_name::OperatorName;
use crate::pipe::{OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped, blame, blame_on, showing};
use crate::record::{Batch, Data, NO_TIME, Timestamp};
use crate::task::{Task, TaskSetup};
use crate::user_error::UserError;

/// A keyed exchange followed by a process function.
pub struct KeyedProcess<T, S, F> {
    records: PhantomData<fn(T)>,
    selector: S,
    function: F,
    pub(super) operator: OperatorIndex,
    /// `OwnKeys`, unless the function is part of a chain that runs all keys in the order of their times.
    pub(super) fire_first: FireFirst,
}

impl<T, S, F> KeyedProcess<T, S, F> {
    /// Applies `function` to records keyed by `selector`.
    pub fn new(selector: S, function: F, operator: OperatorIndex) -> Self {
        Self { records: PhantomData, selector, function, operator, fire_first: FireFirst::OwnKeys }
    }

    /// Returns the function, to change its settings.
    pub fn function_mut(&mut self) -> &mut F {
        &mut self.function
    }
}

impl<T: Data, S: KeySelector<T>, F: KeyedProcessFunction<S::Key, T>> Pipe for KeyedProcess<T, S, F> {
    type Out = F::Out;
    type Placed = Self;

    fn fuse<N: Push<F::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        keyed::fuse::<KeyedProcessOperator<T, S, F>>(self, self.operator, next, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        keyed::check_state::<KeyedProcessOperator<T, S, F>>(self, self.operator, setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}

/// A user's function, and the buffer for its output.
pub(super) struct KeyedFunctionRunner<F, O> {
    function: F,
    out: Collector<O>,
    /// A copy of the services' name, because the function borrows those.
    name: OperatorName,
}

impl<F, O> KeyedFunctionRunner<F, O> {
    /// Lets the function register its states.
    pub(super) fn open<K: Key>(
        mut function: F,
        open: impl FnOnce(&mut F, &mut StateRegistry<'_, K>) -> Result<(), UserError>,
        services: &mut KeyedOperatorServices<K>,
    ) -> Result<Self, Failure> {
        let opened = blame(&services.name, || open(&mut function, &mut StateRegistry::new(&mut services.states)));
        opened.map_err(|error| services.failure(&error))?;
        Ok(Self { function, out: Collector::default(), name: services.name.clone() })
    }

    /// Takes the name of the running subtask, which a standby did not have.
    pub(super) fn start<K>(&mut self, services: &KeyedOperatorServices<K>) {
        self.name = services.name.clone();
    }

    /// Calls the function for a key and forwards its output.
    #[inline]
    pub(super) fn call<K: Key>(
        &mut self,
        mut context: KeyedContext<'_, K>,
        next: &mut impl Push<O>,
        call: impl FnOnce(&mut F, &mut KeyedContext<'_, K>, &mut Collector<O>) -> Result<(), UserError>,
    ) -> Result<(), TaskStopped> {
        self.out.set_time(context.time);
        let result = blame(&self.name, || call(&mut self.function, &mut context, &mut self.out));
        self.send(result, context.runtime, next)
    }

    /// Calls the function without a key and forwards its output.
    pub(super) fn call_unkeyed<K: Key>(
        &mut self,
        time: Timestamp,
        services: &mut KeyedOperatorServices<K>,
        next: &mut impl Push<O>,
        call: impl FnOnce(&mut F, &mut ProcessContext<'_>, &mut Collector<O>) -> Result<(), UserError>,
    ) -> Result<(), TaskStopped> {
        self.out.set_time(time);
        let mut context = ProcessContext {
            time,
            watermark: services.watermark,
            sides: &mut services.sides,
            lists: &mut OperatorListStates::default(),
            output: &mut services.output,
            task: &services.task,
        };
        let result = blame(&services.name, || call(&mut self.function, &mut context, &mut self.out));
        self.send(result, services, next)
    }

    #[inline]
    fn send<K: Key>(
        &mut self,
        result: Result<(), UserError>,
        services: &mut KeyedOperatorServices<K>,
        next: &mut impl Push<O>,
    ) -> Result<(), TaskStopped> {
        result.map_err(|error| services.fail(&error))?;
        services.sides.check()?;
        self.out.drain_into(next)
    }
}

pub(super) struct KeyedProcessOperator<T, S: KeySelector<T>, F: KeyedProcessFunction<S::Key, T>> {
    selector: S,
    runner: KeyedFunctionRunner<F, F::Out>,
    /// Keys of the records being prefetched together.
    keys: Vec<(KeyHash, S::Key)>,
    fire_first: FireFirst,
}

impl<T: Data, S: KeySelector<T>, F: KeyedProcessFunction<S::Key, T>> KeyedOperator for KeyedProcessOperator<T, S, F> {
    type Definition = KeyedProcess<T, S, F>;
    type Key = S::Key;
    type In = T;
    type Out = F::Out;
    const TIME: TimeUse = TimeUse::StoredTimers;

    fn declare(definition: &Self::Definition, services: &mut Services<Self>) -> Result<Self, Failure> {
        Ok(Self {
            selector: definition.selector.clone(),
            runner: KeyedFunctionRunner::open(definition.function.clone(), F::open, services)?,
            keys: Vec::with_capacity(PREPARED_TOGETHER),
            fire_first: definition.fire_first,
        })
    }

    fn hash(&mut self, record: &Self::In, name: &OperatorName) -> Option<KeyHash> {
        Some(hash_of(&mut self.selector, record, name))
    }

    fn on_start(&mut self, setup: &TaskSetup, services: &mut Services<Self>) -> Result<(), Failure> {
        self.runner.start(services);
        services.set_delay(self.runner.function.watermark_delay().as_millis().try_into().unwrap_or(i64::MAX), setup)
    }

    fn on_batch(
        &mut self,
        batch: &mut Batch<Self::In>,
        services: &mut Services<Self>,
        next: &mut impl Push<Self::Out>,
    ) -> Result<(), TaskStopped> {
        let Self { selector, runner, keys, .. } = self;
        let (mut records, times) = batch.take();
        let mut index = 0;
        let count = services.states.prepared_together();
        while records.len() > 0 {
            let together = records.as_slice().iter().take(count);
            keys.extend(together.map(|record| blame_on(&services.name, record, || hashed_key(selector, record))));
            services.states.prepare(keys);
            for ((hash, key), record) in keys.drain(..).zip(&mut records) {
                let time = times.get(index).copied().unwrap_or(NO_TIME);
                index += 1;
                let context = KeyedContext { hash, key: &key, time, runtime: services };
                runner.call(context, next, |function, context, out| {
                    showing(record, |record| function.process(record, context, out))
                })?;
            }
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        (hash, key): (KeyHash, &S::Key),
        services: &mut Services<Self>,
        next: &mut impl Push<Self::Out>,
    ) -> Result<(), TaskStopped> {
        let context = KeyedContext { hash, key, time: event_time(timer), runtime: services };
        self.runner.call(context, next, |function, context, out| function.on_timer(timer, context, out))
    }

    fn on_end(&mut self, services: &mut Services<Self>, next: &mut impl Push<Self::Out>) -> Result<(), TaskStopped> {
        self.runner.call_unkeyed(NO_TIME, services, next, F::finish)
    }

    fn needs_arrival_order(&self) -> bool {
        self.fire_first != FireFirst::OwnKeys
    }

    fn fire_first(&self, _: &Batch<T>, _: &Services<Self>) -> FireFirst {
        self.fire_first
    }
}

/// Returns the event time of a timer's output.
pub(super) fn event_time(timer: Timer) -> Timestamp {
    if timer.domain == TimeDomain::Event { timer.time } else { NO_TIME }
}

/// Returns a record's key hash and owned key.
#[inline(always)]
pub(super) fn hashed_key<T, S: KeySelector<T>>(selector: &mut S, record: &T) -> (KeyHash, S::Key) {
    let found = selector.select(record);
    (Borrow::<S::Key>::borrow(&found).key_hash(), S::into_key(found))
}
