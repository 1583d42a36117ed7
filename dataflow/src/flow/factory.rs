//! Factories that create a vertex's tasks and check state compatibility.

use std::marker::PhantomData;
use std::sync::Arc;

use tidemill_model::execution::Failure;

use super::UnkeyedPartitioning;
use crate::ending::EitherChainEnd;
use crate::exchange::partition::UnkeyedPartitioner;
use crate::pipe::{Input, Pipe};
use crate::push::Push;
use crate::record::{self, Data};
use crate::sink::Sink;
use crate::task::{Task, TaskSetup};

/// Creates a subtask's chain on the subtask's thread.
pub(crate) trait SubtaskFactory: Send + Sync {
    /// Opens the subtask's chain with its initial state.
    fn open(&self, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure>;

    /// Checks that the chain can restore the state in `setup`.
    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure>;

    /// Checks that the chain's output records can be decoded in another process.
    fn check_records(&self) -> Result<(), record::Error>;
}

pub(crate) type TaskFactory = Arc<dyn SubtaskFactory>;

/// A chain and the function that opens its end.
pub(super) struct ChainWithEnd<P, E> {
    pub(super) pipe: P,
    pub(super) end: E,
}

impl<P, E, N> SubtaskFactory for ChainWithEnd<P, E>
where
    P: Pipe,
    N: Push<P::Out> + 'static,
    E: Fn(&TaskSetup) -> Result<N, Failure> + Send + Sync,
{
    fn open(&self, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        self.pipe.fuse((self.end)(setup)?, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.pipe.check_state(setup)
    }

    fn check_records(&self) -> Result<(), record::Error> {
        record::check::<P::Out>()
    }
}

/// Returns the factory for a chain that ends in an unkeyed exchange.
pub(crate) fn exchanging<P: Pipe>(pipe: P, partitioning: UnkeyedPartitioning) -> TaskFactory {
    let end = move |setup: &TaskSetup| UnkeyedPartitioner::<P::Out>::new(partitioning, setup);
    Arc::new(ChainWithEnd { pipe, end })
}

/// A chain that ends in a sink, or in an exchange if the sink has its own vertex.
struct ChainWithSink<P, K> {
    chain: Arc<(P, K)>,
    is_parted: bool,
}

impl<P: Pipe, K: Sink<P::Out>> SubtaskFactory for ChainWithSink<P, K> {
    fn open(&self, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let (pipe, sink) = &*self.chain;
        let exchange = || UnkeyedPartitioner::new(UnkeyedPartitioning::Rebalance, setup);
        // A debug build compiles the chain once, for both ends. A release build saves the branch per record instead.
        if cfg!(debug_assertions) {
            let end = if self.is_parted {
                EitherChainEnd::Other(exchange()?)
            } else {
                EitherChainEnd::Usual(sink.open(setup)?)
            };
            pipe.fuse(end, setup)
        } else if self.is_parted {
            pipe.fuse(exchange()?, setup)
        } else {
            pipe.fuse(sink.open(setup)?, setup)
        }
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        let (pipe, sink) = &*self.chain;
        pipe.check_state(setup)?;
        if self.is_parted { Ok(()) } else { sink.check_state(setup) }
    }

    fn check_records(&self) -> Result<(), record::Error> {
        if self.is_parted { record::check::<P::Out>() } else { Ok(()) }
    }
}

/// A sink directly after an exchange.
struct SinkOnlyChain<K, T> {
    sink: K,
    records: PhantomData<fn(T)>,
}

impl<T: Data, K: Sink<T>> SubtaskFactory for SinkOnlyChain<K, T> {
    fn open(&self, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        Input::<T>::new().fuse(self.sink.open(setup)?, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.sink.check_state(setup)
    }

    fn check_records(&self) -> Result<(), record::Error> {
        Ok(())
    }
}

/// Returns factories for the whole chain, the chain without its sink, and the sink alone.
pub(super) fn ending_in<P: Pipe, K: Sink<P::Out>>(pipe: P, sink: K) -> [TaskFactory; 3] {
    let alone = SinkOnlyChain { sink: sink.clone(), records: PhantomData };
    let chain = Arc::new((pipe, sink));
    let whole = ChainWithSink { chain: Arc::clone(&chain), is_parted: false };
    [Arc::new(whole), Arc::new(ChainWithSink { chain, is_parted: true }), Arc::new(alone)]
}
