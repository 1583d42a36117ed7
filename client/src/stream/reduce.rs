//! `reduce`: one running record per key.

use tidemill_dataflow::function::{Combine, reducing};
use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::operator::{CombineScope, ReduceFunction, Rolling};
use tidemill_dataflow::pipe::Pipe;

use super::{DataStream, KeyedStream, keyed_types};

impl<P: Pipe, S: KeySelector<P::Out>> KeyedStream<P, S> {
    /// Combines each record with its key's current value. A key's first record is the initial value.
    ///
    /// Batch mode emits one result per key at the end of input. Streaming mode emits an update for each record.
    /// `function` must be associative, because batch mode combines records before the exchange. `function` must not
    /// change the key; batch mode fails if it does.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let words = env.from_collection(vec!["a".to_owned(), "abc".to_owned(), "ab".to_owned()]);
    /// let longest = words.key_by(|word| word.chars().next()
    ///     .unwrap_or_default())
    ///     .reduce(|longest, word| if word.len() > longest.len() { *longest = word })
    ///     .collect();
    /// assert_eq!(env.execute("longest")?.collected(&longest)?, ["abc"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn reduce<F>(self, function: F) -> DataStream<Rolling<P::Out, S, ReduceFunction<F>>>
    where
        F: FnMut(&mut P::Out, P::Out) + Clone + Send + Sync + 'static,
    {
        self.reduce_as("Reduce", None, reducing(function.clone()), function)
    }

    pub(super) fn reduce_as<F>(
        self,
        name: &str,
        built_in: Option<&str>,
        combine: impl Combine<S::Key, P::Out>,
        function: F,
    ) -> DataStream<Rolling<P::Out, S, ReduceFunction<F>>>
    where
        F: FnMut(&mut P::Out, P::Out) + Clone + Send + Sync + 'static,
    {
        let DataStream { environment, pipe, vertex, .. } = self.stream;
        let parallelism = environment.parallelism();
        let selector = self.selector.clone();
        let (vertex, operator) = environment.build(|builder| {
            let target = builder.add_vertex(parallelism);
            builder.exchange_combined(vertex, pipe, selector, combine, CombineScope::INPUT_OF_BATCH, target);
            (target, builder.add_operator(target, name, keyed_types::<S::Key, P::Out, P::Out>()))
        });
        environment.build(|builder| builder.mark_aggregates(operator));
        let pipe = Rolling::new(self.selector, ReduceFunction(function), operator).computing(built_in);
        DataStream { environment, pipe, vertex, operator }
    }
}
