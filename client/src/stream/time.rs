//! Event time: timestamp assignment and watermark generation.

use std::time::Duration;

use tidemill_dataflow::engine::watermark_clock::WatermarkTiming;
use tidemill_dataflow::flow::{self, WatermarkAlignment};
use tidemill_dataflow::function::{BoundedOutOfOrderness, WatermarkGenerator};
use tidemill_dataflow::operator::{AssignTimestamps, NoEventTimePipe};
use tidemill_dataflow::pipe::Pipe;
use tidemill_dataflow::source::{SourceTime, WithTimes};

use super::{DataStream, types};

/// A strategy for assigning event times and generating watermarks.
///
/// Times are milliseconds since the epoch. A watermark declares that no more records at or before its time will arrive.
/// Records that violate this are late. By default, a watermark is emitted every 200 ms while records arrive.
///
/// A custom generator may emit a watermark with any record. The end of input emits the latest record's watermark,
/// then the maximum watermark. Batch mode emits only these two, so no record is late.
///
/// If the source reads splits sequentially, as file sources do, each split has its own watermarks. This requires that
/// no operator in between changes the parallelism or starts a new chain. Event time does not advance while splits are
/// pending, because their earliest timestamps are unknown. Files covering the same period therefore do not make each
/// other's records late. However, windows retain their contents until the last file is opened. For files in time order,
/// [`with_splits_in_order`] lets event time advance.
///
/// [`with_splits_in_order`]: Self::with_splits_in_order
///
/// ```
/// use std::time::Duration;
/// use tidemill::WatermarkStrategy;
///
/// let strategy = WatermarkStrategy::bounded_out_of_orderness(Duration::from_secs(5), |order: &(i64, u64)| order.0)
///     .with_idleness(Duration::from_secs(60));
/// # let _ = strategy;
/// ```
#[derive(Clone)]
pub struct WatermarkStrategy<F, G> {
    assigner: F,
    generator: G,
    clock: WatermarkTiming,
    splits_in_order: bool,
    alignment: Option<WatermarkAlignment>,
}

impl<F> WatermarkStrategy<F, BoundedOutOfOrderness> {
    /// Creates a strategy for timestamps that never decrease within a subtask.
    ///
    /// ```
    /// let strategy = tidemill::WatermarkStrategy::monotonous(|order: &(i64, u64)| order.0);
    /// # let _ = strategy;
    /// ```
    pub fn monotonous<T>(assigner: F) -> Self
    where
        F: FnMut(&T) -> i64,
    {
        Self::bounded_out_of_orderness(Duration::ZERO, assigner)
    }

    /// Creates a strategy for timestamps that are out of order by at most `bound`.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// let assigner = |order: &(i64, u64)| order.0;
    /// let strategy = tidemill::WatermarkStrategy::bounded_out_of_orderness(Duration::from_secs(1), assigner);
    /// # let _ = strategy;
    /// ```
    pub fn bounded_out_of_orderness<T>(bound: Duration, assigner: F) -> Self
    where
        F: FnMut(&T) -> i64,
    {
        Self {
            assigner,
            generator: BoundedOutOfOrderness::new(bound),
            clock: WatermarkTiming::default(),
            splits_in_order: false,
            alignment: None,
        }
    }
}

impl WatermarkStrategy<SourceTime, BoundedOutOfOrderness> {
    /// Creates a strategy over the times that the source gives its records, such as Kafka's timestamps.
    ///
    /// The times of a split are out of order by at most `bound`. A record without a time fails the job. Only
    /// [`from_source_with_watermarks`](crate::Environment::from_source_with_watermarks) takes this strategy.
    ///
    /// ```
    /// let strategy = tidemill::WatermarkStrategy::source_times(std::time::Duration::from_secs(1));
    /// # let _ = strategy;
    /// ```
    pub fn source_times(bound: Duration) -> Self {
        Self {
            assigner: SourceTime,
            generator: BoundedOutOfOrderness::new(bound),
            clock: WatermarkTiming::default(),
            splits_in_order: false,
            alignment: None,
        }
    }
}

impl<F, G> WatermarkStrategy<F, G> {
    /// Creates a strategy with a custom watermark generator.
    ///
    /// ```
    /// /// Emits a watermark for each record whose flag is set.
    /// #[derive(Clone)]
    /// struct BySign(i64);
    ///
    /// impl tidemill::WatermarkGenerator<(i64, bool)> for BySign {
    ///     fn on_record(&mut self, record: &(i64, bool), time: i64) -> Option<i64> {
    ///         self.0 = self.0.max(time);
    ///         record.1.then_some(self.0)
    ///     }
    ///
    ///     fn on_interval(&mut self) -> Option<i64> {
    ///         None
    ///     }
    /// }
    ///
    /// let strategy = tidemill::WatermarkStrategy::new(|record: &(i64, bool)| record.0, BySign(i64::MIN));
    /// # let _ = strategy;
    /// ```
    pub fn new<T>(assigner: F, generator: G) -> Self
    where
        F: FnMut(&T) -> i64,
        G: WatermarkGenerator<T>,
    {
        Self { assigner, generator, clock: WatermarkTiming::default(), splits_in_order: false, alignment: None }
    }

    /// Returns the per-split form of the strategy and its alignment, if any.
    pub(super) fn per_split(self) -> (WithTimes<F, G>, Option<WatermarkAlignment>) {
        (
            WithTimes::new(self.assigner, self.generator, self.clock).with_splits_in_order(self.splits_in_order),
            self.alignment,
        )
    }

    /// Marks a subtask or split as idle after this long without records. Idle inputs do not hold back the watermark.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// let strategy = tidemill::WatermarkStrategy::monotonous(|order: &(i64, u64)| order.0);
    /// let strategy = strategy.with_idleness(Duration::from_secs(10));
    /// # let _ = strategy;
    /// ```
    #[must_use]
    pub fn with_idleness(self, after: Duration) -> Self {
        Self { clock: WatermarkTiming { idle_after: Some(after), ..self.clock }, ..self }
    }

    /// Sets the processing-time interval between watermarks, in whole milliseconds. The default is 200 ms and the
    /// minimum is 1 ms.
    ///
    /// Windows and joins retain all records that arrive between two watermarks, so a short interval saves memory and
    /// time. Records beyond the bound are then more likely to be late.
    ///
    /// ```
    /// use std::time::Duration;
    /// use tidemill::WatermarkStrategy;
    /// use tidemill::testing::{TestHarness, TestStream};
    ///
    /// # fn main() -> Result<(), tidemill::Error> {
    /// let strategy = WatermarkStrategy::monotonous(|time: &i64| *time).with_interval(Duration::from_millis(5));
    /// let mut harness = TestHarness::new(|times: TestStream<i64>| times.assign_timestamps_and_watermarks(strategy))?;
    /// harness.push(1000, None)?;
    /// harness.set_processing_time(4)?;
    /// assert!(harness.watermarks().is_empty());
    /// harness.set_processing_time(5)?;
    /// assert_eq!(harness.watermarks(), [999]);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_interval(self, interval: Duration) -> Self {
        Self { clock: WatermarkTiming { interval, ..self.clock }, ..self }
    }

    /// Makes the built-in strategies also send watermarks by a count of records: every 8,000 at parallelism 2.
    ///
    /// In a fast replay, windows and joins then retain far fewer records. A record within the out-of-orderness bound is
    /// never late. Records beyond it are more likely to be late, so the first such record ends the early watermarks.
    ///
    /// ```
    /// let times = tidemill::WatermarkStrategy::monotonous(|time: &i64| *time).with_early_watermarks();
    /// ```
    #[must_use]
    pub fn with_early_watermarks(self) -> Self {
        Self { clock: WatermarkTiming { allows_early: true, ..self.clock }, ..self }
    }

    /// Declares that the source's splits are in time order, like daily logs named by date. Event time then advances
    /// while splits are pending.
    ///
    /// ```
    /// let strategy = tidemill::WatermarkStrategy::monotonous(|order: &(i64, u64)| order.0).with_splits_in_order();
    /// # let _ = strategy;
    /// ```
    #[must_use]
    pub fn with_splits_in_order(self) -> Self {
        Self { splits_in_order: true, ..self }
    }

    /// Pauses a split while its watermark is more than `max_drift` (whole milliseconds) ahead of the minimum in
    /// `group`. This limits the data that operators buffer while waiting for the slowest source.
    ///
    /// The group contains the open splits of all sources whose strategies name the group.
    /// - Idle and finished splits do not count. Use [`with_idleness`](Self::with_idleness) if a split may stop
    ///   producing records.
    /// - A subtask without splits holds back the group while split assignments may be in transit.
    /// - A split discovered later joins the group when opened.
    /// - A paused split does not block other splits.
    /// - A split may exceed the drift by the output of one [`SplitReader::read`](crate::SplitReader::read) call. The
    ///   generator's watermark is checked after each call.
    ///
    /// Task managers exchange their watermarks through the leader, and the group advances by about `max_drift` per
    /// exchange. A very small drift therefore slows a backfill. If the leader or a task manager stays silent, sources
    /// go on with a warning in the job's log. Batch mode ignores alignment.
    ///
    /// Alignment needs the strategy at the source, as in
    /// [`from_source_with_watermarks`](crate::Environment::from_source_with_watermarks). With
    /// [`assign_timestamps_and_watermarks`](crate::DataStream::assign_timestamps_and_watermarks), which cannot pause
    /// splits, `execute` fails.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// use std::time::Duration;
    /// use tidemill::{Boundedness, Discovery, Reading, RuntimeMode, Source, SourceOutput, SplitEnumerator, SplitReader};
    /// use tidemill::{UserError, WatermarkStrategy};
    ///
    /// /// Emits `per_read` timestamps per read, starting at 0. A split holds the next timestamp.
    /// #[derive(Clone)]
    /// struct Ticks {
    ///     next: Option<i64>,
    ///     per_read: i64,
    /// }
    ///
    /// impl Source for Ticks {
    ///     type Out = i64;
    ///     type Split = i64;
    ///     type Enumerator = Self;
    ///     type Reader = Self;
    ///
    ///     fn boundedness(&self) -> Boundedness {
    ///         Boundedness::Bounded
    ///     }
    ///
    ///     fn enumerator(&self, _readers: u32, restored: Option<Option<i64>>) -> Result<Self, UserError> {
    ///         Ok(Self { next: restored.unwrap_or(self.next), ..self.clone() })
    ///     }
    ///
    ///     fn reader(&self, next: i64) -> Result<Self, UserError> {
    ///         Ok(Self { next: Some(next), ..self.clone() })
    ///     }
    /// }
    ///
    /// impl SplitEnumerator for Ticks {
    ///     type Split = i64;
    ///     type State = Option<i64>;
    ///
    ///     fn state(&self) -> Option<i64> {
    ///         self.next
    ///     }
    ///
    ///     fn discover(&mut self) -> Result<Discovery<i64>, UserError> {
    ///         Ok(self.next.take().map_or(Discovery::Done, |next| Discovery::Splits(vec![next])))
    ///     }
    /// }
    ///
    /// impl SplitReader for Ticks {
    ///     type Out = i64;
    ///     type Split = i64;
    ///
    ///     fn read<O: SourceOutput<i64>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
    ///         let begin = self.split();
    ///         let end = 1_000.min(begin + self.per_read);
    ///         (begin..end).for_each(|tick| out.emit(tick));
    ///         self.next = Some(end);
    ///         Ok(if end < 1_000 { Reading::More } else { Reading::Ended })
    ///     }
    ///
    ///     fn split(&self) -> i64 {
    ///         self.next.unwrap_or(0)
    ///     }
    /// }
    ///
    /// let strategy = WatermarkStrategy::monotonous(|tick: &i64| *tick).with_alignment("ticks", Duration::from_millis(50));
    /// let slow = env.from_source_with_watermarks(Ticks { next: Some(0), per_read: 1 }, strategy.clone());
    /// // Without alignment, `fast` would finish far ahead of `slow`.
    /// let fast = env.from_source_with_watermarks(Ticks { next: Some(0), per_read: 20 }, strategy);
    /// let ticks = slow.union(fast).collect();
    /// env.set_runtime_mode(RuntimeMode::Streaming);
    /// assert_eq!(env.execute("ticks")?.collected(&ticks)?.len(), 2_000);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_alignment(self, group: &str, max_drift: Duration) -> Self {
        let drift_max_ms = i64::try_from(max_drift.as_millis()).unwrap_or(i64::MAX);
        Self { alignment: Some(WatermarkAlignment { group: group.to_owned(), drift_max_ms }), ..self }
    }
}

impl<P: Pipe> DataStream<P> {
    /// Assigns event times and generates watermarks, replacing upstream times and watermarks.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// use tidemill::WatermarkStrategy;
    ///
    /// let orders = env.from_collection(vec![(1_000, "tea".to_owned()), (2_000, "rice".to_owned())]);
    /// let timed = orders.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|order: &(i64, String)| order.0));
    /// let timed = timed.collect();
    /// assert_eq!(env.execute("orders")?.collected(&timed)?.len(), 2);
    /// # Ok(())
    /// # }
    /// ```
    pub fn assign_timestamps_and_watermarks<F, G>(
        self,
        strategy: WatermarkStrategy<F, G>,
    ) -> DataStream<impl Pipe<Out = P::Out> + use<P, F, G>>
    where
        F: FnMut(&P::Out) -> i64 + Clone + Send + Sync + 'static,
        G: WatermarkGenerator<P::Out>,
    {
        let WatermarkStrategy { mut assigner, generator, clock, splits_in_order, alignment } = strategy;
        let assigner = move |record: &P::Out, _time: i64| assigner(record);
        let name = "Timestamps/Watermarks";
        let stream = self.then(name, types::<P::Out, P::Out>(), |pipe, operator| {
            let assign = AssignTimestamps::new(pipe, (assigner, generator), clock, operator);
            if splits_in_order { assign.with_splits_in_order() } else { assign }
        });
        stream.environment.build(|builder| {
            builder.mark_has_watermarks(stream.operator);
            if let Some(WatermarkAlignment { group, .. }) = alignment {
                builder.add_defect(flow::Error::AlignedOperator { operator: name.to_owned(), group });
            }
        });
        stream
    }

    /// Takes the stream out of event time, so that it holds back no window or timer behind `connect` or `union`.
    /// This suits rules and settings. By itself, the stream has reached the end of time, so its records are late.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let rules = env.from_collection(vec![7u64]).without_event_time();
    /// let connected = env.generate_sequence(0..100, None).connect(rules);
    /// # drop(connected);
    /// # Ok(())
    /// # }
    /// ```
    pub fn without_event_time(self) -> DataStream<impl Pipe<Out = P::Out> + use<P>> {
        self.then("Without Event Time", types::<P::Out, P::Out>(), |pipe, _| NoEventTimePipe(pipe))
    }
}
