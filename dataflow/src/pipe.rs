//! Streams as types: a source or chain input followed by operators, ready for fusion.

use std::marker::PhantomData;

use tidemill_model::execution::Failure;

use crate::exchange::gate::{ChainElementConsumer, InputGate, InputTask, RecordType};
use crate::flow::{FlowBuilder, UnkeyedPartitioning, VertexIndex, exchanging};
use crate::push::Push;
use crate::record::Data;
use crate::task::{Task, TaskSetup};

/// Describes the prefix of a chain. Each subtask fuses a copy into one loop.
pub trait Pipe: Send + Sync + Sized + 'static {
    /// The output record type.
    type Out: Data;

    /// The pipe's type after `place`, when its last operator may be in a separate vertex.
    type Placed: Pipe<Out = Self::Out>;

    /// Fuses this pipe and `next` into a task for the current thread.
    fn fuse<N: Push<Self::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure>;

    /// Checks that the chain's operators can restore the state in `setup`, without running the chain.
    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure>;

    /// Sets the last operator's parallelism, which may move the operator to a new vertex.
    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self::Placed;
}

/// The placement of a stream's last operator.
pub struct OperatorPlacement<'a> {
    builder: &'a mut FlowBuilder,
    vertex: VertexIndex,
    parallelism: u32,
    chaining: ChainingPolicy,
}

/// Whether an operator may be chained to its predecessor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainingPolicy {
    /// Chain the operators if their parallelism is equal.
    Allowed,
    /// Always start a new chain.
    Broken,
}

impl<'a> OperatorPlacement<'a> {
    /// Creates a placement for a stream that currently ends in `vertex`.
    pub fn new(builder: &'a mut FlowBuilder, vertex: VertexIndex, parallelism: u32, chaining: ChainingPolicy) -> Self {
        Self { builder, vertex, parallelism, chaining }
    }

    /// Returns the vertex in which the stream now ends.
    #[must_use]
    pub fn vertex(&self) -> VertexIndex {
        self.vertex
    }

    pub(crate) fn refuse(&mut self, reason: &'static str) {
        self.builder.add_defect(crate::flow::Error::Misplaced(reason));
    }

    /// Places the first operator of a vertex by setting the vertex's parallelism.
    pub(crate) fn whole_vertex(&mut self) {
        self.builder.set_parallelism(self.vertex, self.parallelism);
    }

    /// Places an operator that follows `upstream`. They stay fused if chaining is allowed and their parallelism is
    /// equal.
    pub(crate) fn after<P: Pipe>(&mut self, upstream: P) -> ChainedOrExchangedInput<P> {
        if self.builder.is_alone(self.vertex) {
            self.whole_vertex();
            return ChainedOrExchangedInput::Fused(upstream);
        }
        if self.chaining == ChainingPolicy::Allowed && self.builder.parallelism(self.vertex) == self.parallelism {
            return ChainedOrExchangedInput::Fused(upstream);
        }
        self.vertex = self.builder.cut_last_operator(
            self.vertex,
            exchanging(upstream, UnkeyedPartitioning::Rebalance),
            self.parallelism,
        );
        ChainedOrExchangedInput::Exchanged(Input::new())
    }
}

/// The input of an operator with explicit parallelism: the same chain, or an exchange.
pub enum ChainedOrExchangedInput<P: Pipe> {
    /// The upstream operators run in the same loop.
    Fused(P),
    /// The upstream operators run in another vertex.
    Exchanged(Input<P::Out>),
}

impl<P: Pipe> Pipe for ChainedOrExchangedInput<P> {
    type Out = P::Out;
    type Placed = Self;

    fn fuse<N: Push<P::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        match self {
            Self::Fused(pipe) => pipe.fuse(next, setup),
            Self::Exchanged(input) => input.fuse(next, setup),
        }
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        match self {
            Self::Fused(pipe) => pipe.check_state(setup),
            Self::Exchanged(input) => input.check_state(setup),
        }
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}

/// The records that arrive over an exchange.
pub struct Input<T> {
    records: PhantomData<fn() -> T>,
}

impl<T> Input<T> {
    /// Creates the input of a vertex.
    #[must_use]
    pub fn new() -> Self {
        Self { records: PhantomData }
    }
}

impl<T> Default for Input<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Data> Pipe for Input<T> {
    type Out = T;
    type Placed = Self;

    fn fuse<N: Push<T> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let gate = InputGate::open(RecordType::of::<T>(), setup)?;
        Ok(Box::new(InputTask::new(gate, Box::new(ChainElementConsumer::<T, N>::new(next)))))
    }

    fn check_state(&self, _setup: &TaskSetup) -> Result<(), Failure> {
        Ok(())
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}
