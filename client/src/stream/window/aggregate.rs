//! Window functions whose result type may differ from the record type.

use std::cmp::Ordering;

use tidemill_dataflow::engine::window::TimeWindow;
use tidemill_dataflow::function::{Aggregate, Combine, ProcessWindowFunction};
use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::operator::window::{
    AggregateWindow, CountAggregator, Eviction, FoldAggregator, NoMergeFunction, ProcessWindow, UserAggregator,
};
use tidemill_dataflow::pipe::Pipe;
use tidemill_dataflow::record::Data;

use super::windows::WindowKind;
use super::{WindowOutput, WindowedStream};
use crate::stream::DataStream;
use crate::stream::combining::FirstRecord;
use crate::stream::min_max::beats;

impl<P: Pipe, S: KeySelector<P::Out>, W: WindowKind<P::Out>, E: Eviction<P::Out>, R: WindowOutput>
    WindowedStream<P, S, W, E, R>
{
    /// Aggregates a window's records, then maps the key, window and aggregate to a result with `function`.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::{Aggregate, WatermarkStrategy, Windows};
    ///
    /// #[derive(Clone)]
    /// struct Average;
    ///
    /// impl Aggregate<(i64, f64)> for Average {
    ///     type Accumulator = (u32, f64);
    ///     type Out = f64;
    ///
    ///     fn create(&mut self) -> (u32, f64) {
    ///         (0, 0.0)
    ///     }
    ///
    ///     fn add(&mut self, (count, sum): &mut (u32, f64), record: (i64, f64)) {
    ///         (*count, *sum) = (*count + 1, *sum + record.1);
    ///     }
    ///
    ///     fn merge(&mut self, (count, sum): &mut (u32, f64), from: (u32, f64)) {
    ///         (*count, *sum) = (*count + from.0, *sum + from.1);
    ///     }
    ///
    ///     fn result(&mut self, (count, sum): (u32, f64)) -> f64 {
    ///         sum / f64::from(count)
    ///     }
    /// }
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// let strategy = WatermarkStrategy::monotonous(|measured: &(i64, f64)| measured.0);
    /// let degrees = env.from_collection(vec![(1, 20.0), (2, 22.0), (11, 30.0)]).assign_timestamps_and_watermarks(strategy);
    /// let averages = degrees
    ///     .window_all(Windows::tumbling(Duration::from_millis(10)))
    ///     .aggregate_with(Average, |_, window, average| (window.start, average))
    ///     .collect();
    /// assert_eq!(env.execute("averages")?.collected(&averages)?, [(0, 21.0), (10, 30.0)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn aggregate_with<A, O, F>(
        self,
        aggregate: A,
        function: F,
    ) -> DataStream<impl Pipe<Out = O> + use<P, S, W, E, R, A, O, F>>
    where
        A: Aggregate<P::Out>,
        O: Data,
        F: FnMut(&S::Key, TimeWindow, A::Out) -> O + Clone + Send + Sync + 'static,
    {
        self.operate("Window Aggregate", AggregateWindow::new(UserAggregator(aggregate), function))
    }

    /// Works like [`aggregate_with`](Self::aggregate_with), and lets `combine` turn several records of a key into one
    /// before the exchange. A hot key then costs its subtask little.
    ///
    /// Only tumbling and sliding windows of event time combine, and only without a trigger, an evictor, lateness or
    /// an output for late records. See [`process_combined`](crate::KeyedStream::process_combined) for an example.
    pub fn aggregate_combined<C, A, O, F>(
        self,
        combine: C,
        aggregate: A,
        function: F,
    ) -> DataStream<impl Pipe<Out = O> + use<P, S, W, E, R, C, A, O, F>>
    where
        C: Combine<S::Key, P::Out>,
        A: Aggregate<P::Out>,
        O: Data,
        F: FnMut(&S::Key, TimeWindow, A::Out) -> O + Clone + Send + Sync + 'static,
    {
        self.operate_combined(
            "Window Aggregate",
            combine,
            true,
            AggregateWindow::new(UserAggregator(aggregate), function),
        )
    }

    /// Buffers a window's records and passes them to `function` when the window fires.
    ///
    /// Records are in arrival order. In overlapping windows and merged sessions, that order holds only within each pane
    /// or original session.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::{Collector, UserError, WatermarkStrategy, WindowContext, Windows};
    ///
    /// /// Emits each window's end time and median.
    /// #[derive(Clone)]
    /// struct Median;
    ///
    /// impl tidemill::ProcessWindowFunction<(), i64> for Median {
    ///     type Out = (i64, i64);
    ///
    ///     fn process(
    ///         &mut self, records: &[i64], context: &mut WindowContext<'_, ()>, out: &mut Collector<(i64, i64)>,
    ///     ) -> Result<(), UserError> {
    ///         let mut sorted = records.to_vec();
    ///         sorted.sort();
    ///         out.emit((context.window().end, sorted[sorted.len() / 2]));
    ///         Ok(())
    ///     }
    /// }
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// let times = env.from_collection(vec![1i64, 2, 9, 14]);
    /// let timed = times.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time));
    /// let medians = timed.window_all(Windows::tumbling(Duration::from_millis(10))).process(Median).collect();
    /// assert_eq!(env.execute("medians")?.collected(&medians)?, [(10, 2), (20, 14)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn process<F>(self, function: F) -> DataStream<impl Pipe<Out = F::Out> + use<P, S, W, E, R, F>>
    where
        F: ProcessWindowFunction<S::Key, P::Out>,
    {
        self.operate("Window Process", ProcessWindow(function))
    }
}

impl<P: Pipe, S: KeySelector<P::Out>, W: WindowKind<P::Out>, E: Eviction<P::Out>, R: WindowOutput>
    WindowedStream<P, S, W, E, R>
where
    S::Key: Data,
{
    /// Aggregates a window's records. Emits `(key, result)` pairs.
    ///
    /// See [`aggregate_with`](Self::aggregate_with) for another example, and to include the window in the result.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// #[derive(Clone)]
    /// struct Distinct;
    ///
    /// impl tidemill::Aggregate<(u32, char)> for Distinct {
    ///     type Accumulator = std::collections::BTreeSet<char>;
    ///     type Out = usize;
    ///
    ///     fn create(&mut self) -> Self::Accumulator {
    ///         Self::Accumulator::new()
    ///     }
    ///
    ///     fn add(&mut self, letters: &mut Self::Accumulator, record: (u32, char)) {
    ///         letters.insert(record.1);
    ///     }
    ///
    ///     fn merge(&mut self, letters: &mut Self::Accumulator, mut from: Self::Accumulator) {
    ///         letters.append(&mut from);
    ///     }
    ///
    ///     fn result(&mut self, letters: Self::Accumulator) -> usize {
    ///         letters.len()
    ///     }
    /// }
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// let letters = env.from_collection(vec![(7, 'a'), (7, 'b'), (7, 'a')]).key_by(|record| record.0);
    /// let distinct = letters.count_window(3).aggregate(Distinct).collect();
    /// assert_eq!(env.execute("distinct")?.collected(&distinct)?, [(7, 2)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn aggregate<A>(
        self,
        aggregate: A,
    ) -> DataStream<impl Pipe<Out = R::Keyed<S::Key, A::Out>> + use<P, S, W, E, R, A>>
    where
        A: Aggregate<P::Out>,
    {
        self.aggregate_with(aggregate, R::keyed)
    }

    /// Folds a window's records into a value, starting from `initial`. Emits `(key, value)` pairs.
    ///
    /// Overlapping windows are folded separately, and session windows are not supported. Use
    /// [`fold_merging`](Self::fold_merging) for sessions, or to share work between overlapping windows.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let sales = env.from_collection(vec![("tea".to_owned(), 3), ("tea".to_owned(), 2)]).key_by(|sale| sale.0.clone());
    /// let prices = sales.count_window(2).fold(vec![], |prices, sale| prices.push(sale.1)).collect();
    /// assert_eq!(env.execute("prices")?.collected(&prices)?, [("tea".to_owned(), vec![3, 2])]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn fold<V, F>(
        self,
        initial: V,
        add: F,
    ) -> DataStream<impl Pipe<Out = R::Keyed<S::Key, V>> + use<P, S, W, E, R, V, F>>
    where
        V: Data + Sync,
        F: FnMut(&mut V, P::Out) + Clone + Send + Sync + 'static,
    {
        let pair = R::keyed::<S::Key, _>;
        self.operate("Window Fold", AggregateWindow::new(FoldAggregator::new(initial, add, NoMergeFunction), pair))
    }

    /// Works like [`fold`](Self::fold) for mergeable values. `merge` merges the later value into the earlier value.
    ///
    /// `initial` should be neutral, like 0 for a sum. Otherwise, overlapping windows share no work, and merged sessions
    /// count it once each.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::{WatermarkStrategy, Windows};
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// let times = env.from_collection(vec![1i64, 7, 4, 30]);
    /// let timed = times.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time));
    /// let visits = timed.window_all(Windows::session(Duration::from_millis(5)));
    /// let sums = visits.fold_merging(0, |sum, time| *sum += time, |sum, other| *sum += other).collect();
    /// assert_eq!(env.execute("sums")?.collected(&sums)?, [((), 12), ((), 30)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn fold_merging<V, F, M>(
        self,
        initial: V,
        add: F,
        merge: M,
    ) -> DataStream<impl Pipe<Out = R::Keyed<S::Key, V>> + use<P, S, W, E, R, V, F, M>>
    where
        V: Data + Sync,
        F: FnMut(&mut V, P::Out) + Clone + Send + Sync + 'static,
        M: FnMut(&mut V, V) + Clone + Send + Sync + 'static,
    {
        let pair = R::keyed::<S::Key, _>;
        self.operate("Window Fold", AggregateWindow::new(FoldAggregator::new(initial, add, merge), pair))
    }

    /// Counts a window's records. Emits `(key, count)` pairs.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::{WatermarkStrategy, Windows};
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// let times = env.from_collection(vec![1i64, 7, 14]);
    /// let timed = times.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time));
    /// let ten = Windows::sliding(Duration::from_millis(10), Duration::from_millis(5));
    /// let counts = timed.key_by(|time| *time < 10).window(ten).count().collect();
    /// # let mut counts = env.execute("counts")?.collected(&counts)?;
    /// # counts.sort();
    /// assert_eq!(counts, [(false, 1), (false, 1), (true, 1), (true, 1), (true, 2)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn count(self) -> DataStream<impl Pipe<Out = R::Keyed<S::Key, u64>> + use<P, S, W, E, R>> {
        let window = AggregateWindow::new(CountAggregator, R::keyed::<S::Key, _>);
        self.operate_combined("Window Count", FirstRecord, true, window.computing(Some("count")))
    }

    /// Selects the `count` records with the greatest values, greatest first. Emits `(key, records)` pairs. NaN is least,
    /// and on a tie, the first record in [`process`](Self::process) order wins. See [`Windows::whole_input`](super::Windows::whole_input).
    pub fn top_by<N, F>(
        self,
        count: usize,
        value: F,
    ) -> DataStream<impl Pipe<Out = R::Keyed<S::Key, Vec<P::Out>>> + use<P, S, W, E, R, N, F>>
    where
        N: PartialOrd,
        F: Fn(&P::Out) -> N + Clone + Send + Sync + 'static,
    {
        let add = move |top: &mut Vec<P::Out>, record: P::Out| {
            let own = value(&record);
            let place = top.partition_point(|other| !beats(&own, &value(other), Ordering::Greater));
            if place < count {
                top.truncate(count - 1);
                top.insert(place, record);
            }
        };
        let add_other = add.clone();
        let merge = move |top: &mut Vec<P::Out>, other: Vec<P::Out>| {
            other.into_iter().for_each(|record| add_other(top, record))
        };
        // A restored window may hold more records than this program asks for.
        let pair = move |key: &S::Key, window, mut top: Vec<P::Out>| {
            top.truncate(count);
            R::keyed(key, window, top)
        };
        let window = AggregateWindow::new(FoldAggregator::new(Vec::new(), add, merge), pair);
        self.operate("Window Top", window.keeping(count as u64).computing(Some("top_by")))
    }
}
