//! Partitioners that distribute records to subtasks without a key.

use tidemill_dataflow::flow::UnkeyedPartitioning;
use tidemill_dataflow::pipe::{Input, Pipe};

use super::DataStream;

/// Defines one method per partitioner, with a shared example.
macro_rules! partitioners {
    ($($(#[doc = $line:literal])+ $method:ident: $partitioning:ident;)*) => {
        impl<P: Pipe> DataStream<P> {
            $(
                $(#[doc = $line])+
                ///
                /// ```
                /// # fn main() -> Result<(), tidemill::Error> {
                /// # let env = tidemill::Environment::with_arguments(["-p", "2"])?;
                #[doc = concat!("let numbers = env.generate_sequence(0..100, None).", stringify!($method), "().collect();")]
                /// let numbers = env.execute("partition")?.collected(&numbers)?;
                #[doc = concat!(
                    "assert_eq!(numbers.len(), if \"", stringify!($method), "\" == \"broadcast\" { 200 } else { 100 });"
                )]
                /// # Ok(())
                /// # }
                /// ```
                pub fn $method(self) -> DataStream<Input<P::Out>> {
                    self.exchange(UnkeyedPartitioning::$partitioning)
                }
            )*
        }
    };
}

partitioners! {
    /// Distributes records round robin over all subtasks of the next operator to even out the load.
    rebalance: Rebalance;
    /// Distributes records round robin over a subset of the next operator's subtasks, which needs fewer channels.
    rescale: Rescale;
    /// Sends each record to a random subtask of the next operator.
    shuffle: Shuffle;
    /// Sends each record to every subtask of the next operator.
    broadcast: Broadcast;
    /// Sends all records to the first subtask of the next operator.
    global: Global;
    /// Sends records to the next operator's subtask with the same index, which runs on a separate thread.
    forward: Forward;
}

impl<P: Pipe> DataStream<P> {
    /// Sends each record to the downstream subtask that `function` selects. The function receives the record and the
    /// number of subtasks, and returns a zero-based index.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "2"])?;
    /// let numbers = env.generate_sequence(0..100, None);
    /// let numbers = numbers.partition_custom(|number, consumers| usize::from(*number > 9) % consumers).collect();
    /// let numbers = env.execute("partition")?.collected(&numbers)?;
    /// assert!(numbers[..10].iter().all(|number| *number < 10), "the first subtask had the small ones");
    /// # Ok(())
    /// # }
    /// ```
    pub fn partition_custom<F>(self, function: F) -> DataStream<Input<P::Out>>
    where
        F: FnMut(&P::Out, usize) -> usize + Clone + Send + Sync + 'static,
    {
        let Self { environment, pipe, vertex, operator } = self;
        let target = environment.build(|builder| {
            let target = builder.add_vertex(builder.parallelism(vertex));
            builder.exchange_custom((vertex, operator), pipe, target, function);
            target
        });
        DataStream::arriving(environment, target, operator)
    }

    /// Distributes records round robin over `parallelism` subtasks, which the next operators inherit.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.from_iter(|| 0..4).rebalance_to(2).collect();
    /// assert_eq!(env.execute("spread")?.collected(&numbers)?.len(), 4);
    /// # Ok(())
    /// # }
    /// ```
    pub fn rebalance_to(self, parallelism: u32) -> DataStream<Input<P::Out>> {
        self.rebalance().set_parallelism(parallelism)
    }

    /// Ends the chain. The next chain inherits the parallelism by default.
    pub(super) fn exchange(self, partitioning: UnkeyedPartitioning) -> DataStream<Input<P::Out>> {
        let Self { environment, pipe, vertex, operator } = self;
        let target = environment.build(|builder| {
            let target = builder.add_vertex(builder.parallelism(vertex));
            builder.exchange(vertex, pipe, target, partitioning);
            target
        });
        DataStream::arriving(environment, target, operator)
    }
}
