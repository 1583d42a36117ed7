//! A stream as a type: a source, or a chain's input, followed by operators, to be fused with what comes next.

use std::marker::PhantomData;

use tidemill_model::execution::Failure;

use crate::flow::{FlowBuilder, UnkeyedPartitioning, VertexIndex, exchanging};
use crate::push::Push;
use crate::record::Data;
use crate::runtime::exchange::gate::{ChainIntake, InputGate, InputTask};
use crate::runtime::task::{Task, TaskSetup};

/// The description of a chain up to some point; each sub-task fuses a copy of it into one loop.
pub trait Pipe: Send + Sync + Sized + 'static {
    /// The records that come out.
    type Out: Data;

    /// The same pipe when its last operator may run in a vertex of its own.
    type Placed: Pipe<Out = Self::Out>;

    /// The chain that ends in `next`, ready to run on this thread.
    ///
    /// # Errors
    /// An input or output cannot be opened.
    fn fuse<N: Push<Self::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure>;

    /// Whether the chain's operators can go on with the state that the context has for them; nothing is run.
    ///
    /// # Errors
    /// One cannot.
    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure>;

    /// Gives the last operator its own parallelism, which may move it to a vertex of its own.
    fn place(self, placement: &mut Placement<'_>) -> Self::Placed;
}

/// Where the last operator of a stream is to run.
pub struct Placement<'a> {
    builder: &'a mut FlowBuilder,
    vertex: VertexIndex,
    parallelism: u32,
    chaining: Chaining,
}

/// Whether an operator may stay in one chain with what precedes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chaining {
    /// When the parallelism is the same.
    Allowed,
    /// Never.
    Broken,
}

impl<'a> Placement<'a> {
    /// `vertex` is the one that the stream ends in.
    pub fn new(builder: &'a mut FlowBuilder, vertex: VertexIndex, parallelism: u32, chaining: Chaining) -> Self {
        Self { builder, vertex, parallelism, chaining }
    }

    /// The vertex that the stream ends in now.
    #[must_use]
    pub fn vertex(&self) -> VertexIndex {
        self.vertex
    }

    /// For an operator that begins its vertex.
    pub(crate) fn whole_vertex(&mut self) {
        self.builder.set_parallelism(self.vertex, self.parallelism);
    }

    /// For an operator that follows `upstream` in its chain: equal parallelism keeps them together.
    pub(crate) fn after<P: Pipe>(&mut self, upstream: P) -> Upstream<P> {
        if self.builder.is_alone(self.vertex) {
            self.whole_vertex();
            return Upstream::Fused(upstream);
        }
        if self.chaining == Chaining::Allowed && self.builder.parallelism(self.vertex) == self.parallelism {
            return Upstream::Fused(upstream);
        }
        self.vertex = self.builder.cut_last_operator(
            self.vertex,
            exchanging(upstream, UnkeyedPartitioning::Rebalance),
            self.parallelism,
        );
        Upstream::Exchanged(Input::new())
    }
}

/// What precedes an operator whose parallelism was set: the same chain, or an exchange.
pub enum Upstream<P: Pipe> {
    /// In one loop with it.
    Fused(P),
    /// In another vertex.
    Exchanged(Input<P::Out>),
}

impl<P: Pipe> Pipe for Upstream<P> {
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

    fn place(self, placement: &mut Placement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}

/// The records that arrive over an exchange.
pub struct Input<T> {
    records: PhantomData<fn() -> T>,
}

impl<T> Input<T> {
    /// The input of a vertex.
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
        let gate = InputGate::open(std::any::type_name::<T>(), setup)?;
        Ok(Box::new(InputTask::new(gate, Box::new(ChainIntake::<T, N>::new(next)))))
    }

    fn check_state(&self, _setup: &TaskSetup) -> Result<(), Failure> {
        Ok(())
    }

    fn place(self, placement: &mut Placement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}
