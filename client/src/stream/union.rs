//! `union`: merges streams of the same type.

use tidemill_dataflow::flow::{self, UnkeyedPartitioning};
use tidemill_dataflow::pipe::{Input, Pipe};

use super::DataStream;
use crate::environment::Environment;

impl<P: Pipe> DataStream<P> {
    /// Merges two streams. The order between the streams is unspecified. The output watermark is the minimum of both
    /// inputs.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let small = env.generate_sequence(0..3, None);
    /// let large = env.from_collection(vec![100, 200]);
    /// let numbers = small.union(large).collect();
    /// # let mut numbers = env.execute("union")?.collected(&numbers)?;
    /// # numbers.sort();
    /// assert_eq!(numbers, [0, 1, 2, 100, 200]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn union<Q: Pipe<Out = P::Out>>(self, other: DataStream<Q>) -> DataStream<Input<P::Out>> {
        let Self { environment, pipe, vertex, operator } = self;
        let target = environment.build(|builder| {
            let target = builder.add_vertex(builder.parallelism(vertex));
            builder.exchange(vertex, pipe, target, UnkeyedPartitioning::Forward);
            builder.exchange(other.vertex, other.pipe, target, UnkeyedPartitioning::Forward);
            target
        });
        DataStream::arriving(environment, target, operator)
    }
}

impl Environment {
    /// Merges any number of streams in one step. Streams of different operators need [`boxed`](DataStream::boxed).
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.union_all((0..3).map(|start| env.generate_sequence(start..3, None))).collect();
    /// assert_eq!(env.execute("union")?.collected(&numbers)?.len(), 6);
    /// # Ok(())
    /// # }
    /// ```
    pub fn union_all<P: Pipe>(&self, streams: impl IntoIterator<Item = DataStream<P>>) -> DataStream<Input<P::Out>> {
        let streams: Vec<_> = streams.into_iter().collect();
        let Some(operator) = streams.first().map(|first| first.operator) else {
            let nothing = self.from_collection(Vec::new());
            self.build(|builder| {
                builder.add_defect(flow::Error::Misplaced("union_all() got no stream; give it at least one"))
            });
            return nothing.forward();
        };
        let target = self.build(|builder| {
            let parallelism = streams.iter().map(|stream| builder.parallelism(stream.vertex)).max().unwrap_or(1);
            builder.add_vertex(parallelism)
        });
        for DataStream { pipe, vertex, .. } in streams {
            self.build(|builder| builder.exchange(vertex, pipe, target, UnkeyedPartitioning::Forward));
        }
        DataStream::arriving(self.clone(), target, operator)
    }
}
