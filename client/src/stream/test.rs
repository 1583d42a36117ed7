//! Sources and sinks that connect streams to the test harness.

use tidemill_dataflow::flow::{OperatorIndex, VertexIndex};
use tidemill_dataflow::function::OutputTag;
use tidemill_dataflow::harness::{FromTest, TestOutputSink};
use tidemill_dataflow::pipe::{Input, Pipe};
use tidemill_dataflow::record::Data;

use super::DataStream;
use crate::environment::Environment;

/// The last operator before a test sink, retained for attaching side outputs.
pub(crate) struct SinkUpstreamOperator {
    vertex: VertexIndex,
    operator: OperatorIndex,
}

impl Environment {
    /// Adds a source that emits a test's input.
    pub(crate) fn fed_stream<T: Data>(&self, pipe: FromTest<T>) -> DataStream<FromTest<T>> {
        let (vertex, operator) = self.build(|builder| {
            let vertex = builder.add_vertex(1);
            let types = vec![std::any::type_name::<T>().to_owned()];
            let operator = builder.add_operator(vertex, "Source: test", types);
            builder.mark_has_watermarks(operator);
            (vertex, operator)
        });
        DataStream { environment: self.clone(), pipe, vertex, operator }
    }

    /// Returns a side output of the operator at `end`.
    pub(crate) fn side_output_at<T: Data>(
        &self,
        end: &SinkUpstreamOperator,
        tag: &OutputTag<T>,
    ) -> DataStream<Input<T>> {
        let SinkUpstreamOperator { vertex, operator } = *end;
        DataStream { environment: self.clone(), pipe: Input::<T>::new(), vertex, operator }.side_output(tag)
    }
}

impl<P: Pipe> DataStream<P> {
    pub(crate) fn end_parallelism(&self) -> u32 {
        self.environment.build(|builder| builder.parallelism(self.vertex))
    }

    /// Ends the stream in a sink that records events for a test.
    pub(crate) fn observe(self, sink: TestOutputSink<P::Out>) -> SinkUpstreamOperator {
        let Self { environment, pipe, vertex, operator } = self;
        environment.build(|builder| {
            let types = vec![std::any::type_name::<P::Out>().to_owned()];
            let sink_operator = builder.add_operator(vertex, "Sink: test", types);
            builder.mark_needs_time(sink_operator);
            builder.end_in_sink(vertex, pipe, sink);
        });
        SinkUpstreamOperator { vertex, operator }
    }
}
