//! `branch` and `split`: one stream in, two streams out.

use tidemill_dataflow::pipe::Input;

use super::DataStream;
use crate::{Collector, Data, Either, OutputTag, Pipe, ProcessContext, ProcessFunction, UserError};

#[derive(Clone)]
struct BranchFunction<R, F> {
    function: F,
    second: OutputTag<R>,
}

impl<T, L: Data, R: Data, F> ProcessFunction<T> for BranchFunction<R, F>
where
    F: FnMut(T) -> Either<L, R> + Clone + Send + Sync + 'static,
{
    type Out = L;

    #[inline]
    fn process(
        &mut self,
        record: T,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<L>,
    ) -> Result<(), UserError> {
        match (self.function)(record) {
            Either::Left(record) => out.emit(record),
            Either::Right(record) => context.output(&self.second, record),
        }
        Ok(())
    }
}

impl<P: Pipe> DataStream<P> {
    /// Maps each record into the first or the second stream. The first stream must lead to a sink. If the second leads
    /// to none, its records are discarded.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// use tidemill::Either;
    ///
    /// let words = env.from_collection(vec!["7".to_owned(), "seven".to_owned()]);
    /// let (numbers, words) = words.split(|word| word.parse::<u8>().map_or(Either::Right(word), Either::Left));
    /// let (numbers, _) = (numbers.collect(), words.print());
    /// assert_eq!(env.execute("split")?.collected(&numbers)?, [7]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn split<L: Data, R: Data, F>(
        self,
        function: F,
    ) -> (DataStream<impl Pipe<Out = L> + use<P, L, R, F>>, DataStream<Input<R>>)
    where
        F: FnMut(P::Out) -> Either<L, R> + Clone + Send + Sync + 'static,
    {
        let second = OutputTag::new("second");
        let first = self.fork("Split", BranchFunction { function, second: second.clone() });
        let second = first.side_output(&second);
        (first, second)
    }

    /// Works like [`split`](Self::split). The first stream has the records for which `predicate` holds.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let (large, small) = env.generate_sequence(0..5, None).branch(|number| *number > 2);
    /// let (large, _) = (large.collect(), small.print());
    /// assert_eq!(env.execute("branch")?.collected(&large)?, [3, 4]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn branch<F>(
        self,
        mut predicate: F,
    ) -> (DataStream<impl Pipe<Out = P::Out> + use<P, F>>, DataStream<Input<P::Out>>)
    where
        F: FnMut(&P::Out) -> bool + Clone + Send + Sync + 'static,
    {
        self.split(move |record| if predicate(&record) { Either::Left(record) } else { Either::Right(record) })
    }
}
