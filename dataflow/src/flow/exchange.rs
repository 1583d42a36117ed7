//! Connects chains through unkeyed exchanges, keyed exchanges and ports.

use std::sync::Arc;

use tidemill_model::execution::Failure;
use tidemill_model::job_graph::Partitioning;

use super::builder::{ChainEdge, ChainEdgeSource};
use super::factory::{ChainWithEnd, TaskFactory, exchanging};
use super::{FlowBuilder, VertexIndex};
use crate::exchange::partition::{CustomPartitioner, HashPartitioner, OutputPortPartitioner, UnkeyedPartitioning};
use crate::function::{Combine, OutputTag, open_side_port, reducing};
use crate::id::{OperatorIndex, OutputPort};
use crate::key_selector::KeySelector;
use crate::operator::{CombineScope, Combiner};
use crate::pipe::Pipe;
use crate::push::Push;
use crate::record::{self, Data};
use crate::task::{SideOutput, TaskSetup};

impl FlowBuilder {
    /// Connects the output of the chain `source` to `target`.
    pub fn link(&mut self, source: VertexIndex, target: VertexIndex, partitioning: Partitioning) {
        self.check(source);
        self.links.push(ChainEdge { source: ChainEdgeSource::Chain(source), target, partitioning });
    }

    /// Records an error unless `T` can be decoded after encoding. Keys, state values and side output records require
    /// this.
    pub fn check_type<T: Data>(&mut self) {
        if let Err(error) = record::check::<T>() {
            self.add_defect(error.into());
        }
    }

    /// Connects an operator's side output to `target`, one to one or round robin.
    pub fn link_side_output<T: Data>(
        &mut self,
        operator: OperatorIndex,
        tag: &OutputTag<T>,
        target: VertexIndex,
        partitioning: Partitioning,
    ) {
        self.check_type::<T>();
        let record_type = std::any::type_name::<T>();
        let known = self.side_outputs.iter().find(|side| side.operator == operator && side.tag == tag.name());
        let port = match known {
            Some(known) => {
                let port = known.port;
                let first = known.record_type;
                if first != record_type {
                    let tag = tag.name().to_owned();
                    self.add_defect(super::Error::SideOutputTypes { tag, first, second: record_type });
                }
                port
            }
            None => {
                // Port 0 is the main output. Side output ports are unique within the program.
                let port = OutputPort(u32::try_from(self.side_outputs.len() + 1).expect("fewer than u32::MAX"));
                let tag = tag.name().to_owned();
                self.side_outputs.push(SideOutput { operator, tag, record_type, port, open: open_side_port::<T> });
                port
            }
        };
        self.links.push(ChainEdge { source: ChainEdgeSource::SideOutput { operator, port }, target, partitioning });
    }

    /// Ends a chain in the partitioner that `end` creates, which sends records to `target`.
    pub fn end_in_exchange<P: Pipe, N: Push<P::Out> + 'static>(
        &mut self,
        from: VertexIndex,
        pipe: P,
        (target, partitioning): (VertexIndex, Partitioning),
        end: impl Fn(&TaskSetup) -> Result<N, Failure> + Send + Sync + 'static,
    ) {
        self.run_to(from, Arc::new(ChainWithEnd { pipe, end }), (target, partitioning));
    }

    /// Sets the task factory of `from` and links the vertex to `target`.
    pub(crate) fn run_to(
        &mut self,
        from: VertexIndex,
        factory: TaskFactory,
        (target, partitioning): (VertexIndex, Partitioning),
    ) {
        self.vertex(from).factory = Some(factory);
        self.link(from, target, partitioning);
    }

    /// Ends a chain in an exchange whose partitioning ignores record contents.
    pub fn exchange<P: Pipe>(
        &mut self,
        from: VertexIndex,
        pipe: P,
        target: VertexIndex,
        partitioning: UnkeyedPartitioning,
    ) {
        let graph = match partitioning {
            UnkeyedPartitioning::Forward => Partitioning::Forward,
            UnkeyedPartitioning::Rebalance => Partitioning::Rebalance,
            UnkeyedPartitioning::Rescale => Partitioning::Rescale,
            UnkeyedPartitioning::Shuffle => Partitioning::Shuffle,
            UnkeyedPartitioning::Global => Partitioning::Global,
            UnkeyedPartitioning::Broadcast => Partitioning::Broadcast,
        };
        self.run_to(from, exchanging(pipe, partitioning), (target, graph));
    }

    /// Ends a chain in a custom exchange. `function` takes a record and the number of consumers, and chooses a
    /// consumer. Its panics are attributed to `operator`, the chain's last operator.
    pub fn exchange_custom<P: Pipe, F>(
        &mut self,
        (from, operator): (VertexIndex, OperatorIndex),
        pipe: P,
        target: VertexIndex,
        function: F,
    ) where
        F: FnMut(&P::Out, usize) -> usize + Clone + Send + Sync + 'static,
    {
        let end = move |setup: &TaskSetup| {
            CustomPartitioner::new(function.clone(), setup.context().operator_name(operator), setup)
        };
        self.end_in_exchange(from, pipe, (target, Partitioning::Custom), end);
    }

    /// Ends a chain in a port that any number of vertices may be linked to.
    pub fn end_in_port<P: Pipe>(&mut self, from: VertexIndex, pipe: P) {
        let end = |setup: &TaskSetup| OutputPortPartitioner::<P::Out>::new(OutputPort::MAIN, setup);
        self.vertex(from).factory = Some(Arc::new(ChainWithEnd { pipe, end }));
    }

    /// Ends a chain in a keyed exchange to `target`. Selector panics are attributed to the next operator added to the
    /// program.
    pub fn exchange_hashed<P, S>(&mut self, from: VertexIndex, pipe: P, selector: S, target: VertexIndex)
    where
        P: Pipe,
        S: KeySelector<P::Out>,
    {
        self.check_type::<S::Key>();
        let operator = OperatorIndex(self.operators.len());
        let end = move |setup: &TaskSetup| {
            HashPartitioner::new(selector.clone(), setup.context().operator_name(operator), setup)
        };
        self.end_in_exchange(from, pipe, (target, Partitioning::Hash), end);
    }

    /// Ends a chain in a keyed exchange and returns the new, empty downstream vertex.
    ///
    /// In batch mode `function` combines records before the exchange, on behalf of the operator that is added to the
    /// new vertex next.
    pub fn exchange_by_key<P, S, F>(
        &mut self,
        from: VertexIndex,
        pipe: P,
        selector: S,
        function: F,
        parallelism: u32,
    ) -> VertexIndex
    where
        P: Pipe,
        S: KeySelector<P::Out>,
        F: FnMut(&mut P::Out, P::Out) + Clone + Send + Sync + 'static,
    {
        let target = self.add_vertex(parallelism);
        self.exchange_combined(from, pipe, selector, reducing(function), CombineScope::INPUT_OF_BATCH, target);
        target
    }

    /// Works like [`exchange_hashed`](Self::exchange_hashed), and lets `function` combine records before the exchange.
    pub fn exchange_combined<P, S, C>(
        &mut self,
        from: VertexIndex,
        pipe: P,
        selector: S,
        function: C,
        scope: CombineScope,
        target: VertexIndex,
    ) where
        P: Pipe,
        S: KeySelector<P::Out>,
        C: Combine<S::Key, P::Out>,
    {
        self.check_type::<S::Key>();
        let operator = OperatorIndex(self.operators.len());
        let end = move |setup: &TaskSetup| {
            let context = setup.context();
            let exchange = HashPartitioner::new(selector.clone(), context.operator_name(operator), setup)?;
            Ok(Combiner::new(function.clone(), scope, exchange, context))
        };
        self.end_in_exchange(from, pipe, (target, Partitioning::Hash), end);
    }
}
