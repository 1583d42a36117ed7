//! `process` on a keyed stream connected to a broadcast stream.

use std::marker::PhantomData;

use tidemill_model::execution::Failure;
use tidemill_model::key::KeyHash;

use super::keyed_process::{KeyedFunctionRunner, check_states, hashed_key};
use crate::function::{Either, KeyedBroadcastProcessFunction, PREPARED_TOGETHER};
use crate::id::OperatorIndex;
use crate::key_selector::KeySelector;
use crate::pipe::{Input, OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped, blame};
use crate::record::{Batch, ControlElement, Data, NO_TIME, Timestamp};
use crate::task::{Task, TaskSetup};

/// A keyed exchange and a broadcast exchange, followed by a process function.
pub struct KeyedBroadcastProcess<T, R, S, F> {
    input: Input<Either<T, R>>,
    selector: S,
    function: F,
    operator: OperatorIndex,
}

impl<T, R, S, F> KeyedBroadcastProcess<T, R, S, F> {
    /// Applies `function` to records keyed by `selector`.
    pub fn new(selector: S, function: F, operator: OperatorIndex) -> Self {
        Self { input: Input::new(), selector, function, operator }
    }
}

impl<T, R, S, F> Pipe for KeyedBroadcastProcess<T, R, S, F>
where
    T: Data,
    R: Data,
    S: KeySelector<T>,
    F: KeyedBroadcastProcessFunction<S::Key, T, R>,
{
    type Out = F::Out;
    type Placed = Self;

    fn fuse<N: Push<F::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let host = KeyedFunctionRunner::open((self.function.clone(), F::open), self.operator, next, setup)?;
        // All subtasks had the same broadcast state.
        let restored = setup.union_values::<F::State>(&host.runtime.state(BROADCAST))?.pop();
        let operator = KeyedBroadcastOperator {
            selector: self.selector.clone(),
            state: restored.unwrap_or_default(),
            host,
            keys: Vec::with_capacity(PREPARED_TOGETHER),
            records: PhantomData::<fn(T, R)>,
        };
        self.input.fuse(operator, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        check_states((self.function.clone(), F::open), self.operator, setup)?;
        setup.union_values::<F::State>(&setup.context().operator_uid(self.operator).state(BROADCAST)).map(|_| ())
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}

/// State name reserved for the broadcast state.
const BROADCAST: &str = "$broadcast";

struct KeyedBroadcastOperator<T, R, S, F, N>
where
    S: KeySelector<T>,
    F: KeyedBroadcastProcessFunction<S::Key, T, R>,
{
    selector: S,
    state: F::State,
    host: KeyedFunctionRunner<S::Key, F, F::Out, N>,
    /// Keys of the records being prefetched together. Broadcast records have no entry.
    keys: Vec<(KeyHash, S::Key)>,
    records: PhantomData<fn(T, R)>,
}

impl<T, R, S, F, N> KeyedBroadcastOperator<T, R, S, F, N>
where
    S: KeySelector<T>,
    F: KeyedBroadcastProcessFunction<S::Key, T, R>,
    N: Push<F::Out>,
{
    fn keyed(&mut self, (hash, key, time): (KeyHash, &S::Key, Timestamp), record: T) -> Result<(), TaskStopped> {
        let state = &self.state;
        self.host.call((hash, key, time), |function, context, out| function.process(record, state, context, out))
    }

    fn broadcast(&mut self, record: R, time: Timestamp) -> Result<(), TaskStopped> {
        let state = &mut self.state;
        self.host.call_unkeyed(time, |function, context, out| function.process_broadcast(record, state, context, out))
    }
}

impl<T, R, S, F, N> Push<Either<T, R>> for KeyedBroadcastOperator<T, R, S, F, N>
where
    R: Clone,
    T: Clone,
    S: KeySelector<T>,
    F: KeyedBroadcastProcessFunction<S::Key, T, R>,
    N: Push<F::Out>,
{
    fn push(&mut self, record: Either<T, R>, time: Timestamp) -> Result<(), TaskStopped> {
        self.push_batch(&mut Batch::new(vec![record], vec![time]))
    }

    fn push_batch(&mut self, batch: &mut Batch<Either<T, R>>) -> Result<(), TaskStopped> {
        let count = batch.records.len();
        let mut index = 0;
        let mut keys = std::mem::take(&mut self.keys);
        let (mut records, times) = batch.take();
        while index < count {
            let together = records.as_slice().iter().take(PREPARED_TOGETHER);
            let selector = &mut self.selector;
            let end = index + together.len();
            blame(&self.host.operator, || {
                keys.extend(together.filter_map(|record| match record {
                    Either::Left(record) => Some(hashed_key(selector, record)),
                    Either::Right(_) => None,
                }));
            });
            self.host.runtime.states.prepare(&keys);
            let mut found = keys.drain(..);
            for record in records.by_ref().take(end - index) {
                let time = times.get(index).copied().unwrap_or(NO_TIME);
                index += 1;
                match record {
                    Either::Left(record) => {
                        let (hash, key) = found.next().expect("each keyed record's key was found before");
                        self.keyed((hash, &key, time), record)?;
                    }
                    Either::Right(record) => self.broadcast(record, time)?,
                }
            }
        }
        self.keys = keys;
        self.host.settle(count)
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        if matches!(control, ControlElement::Barrier(_)) {
            let runtime = &self.host.runtime;
            runtime.task.keep_value(runtime.state(BROADCAST), self.state.clone());
        }
        let state = &self.state;
        self.host
            .fire_timers(control, |function, timer, context, out| function.on_timer(timer, state, context, out))?;
        self.host.forward(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.host.flush()
    }
}
