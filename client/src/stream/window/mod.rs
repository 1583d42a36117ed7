//! Windows: groups of a stream's records that are aggregated separately.

mod aggregate;
mod computed;
mod evictor;
mod join;
mod output;
mod reduce;
mod settings;
mod trigger;
mod windows;

use std::marker::PhantomData;
use std::time::Duration;

use tidemill_dataflow::engine::window::{AnyEvictor, AnyTrigger, EvictionPhase};
use tidemill_dataflow::function::{Combine, OutputTag};
use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::operator::CombineScope;
use tidemill_dataflow::operator::window::{Eviction, NoEvictor, WindowFunction};
use tidemill_dataflow::pipe::Pipe;

use self::settings::{WindowSettings, WindowedPipe};
use self::windows::WindowKind;
pub(super) use self::windows::millis;
use super::{DataStream, KeyedStream};

pub use computed::ComputedWindows;
pub use evictor::Evictor;
pub use join::{Groups, JoinedStreams, Pairs, WindowedJoin};
pub use output::{Plain, WindowOutput, WithWindow};
pub use trigger::Trigger;
pub use windows::{DynamicSessionWindows, GlobalWindow, RegularWindows, SessionWindows, WholeInput, Windows};

/// A keyed stream whose records are assigned to windows.
///
/// A result's event time is its window's last millisecond. A record is late if all its windows have expired. Late
/// records go to the [side output for late records](Self::late_output), if set. Otherwise they are dropped and counted
/// in the job's `late-records-dropped` counter.
///
/// ```
/// # fn main() -> Result<(), tidemill::Error> {
/// use std::time::Duration;
/// use tidemill::{WatermarkStrategy, Windows};
///
/// # let env = tidemill::Environment::from_args()?;
/// let sales = [(1_000, "tea", 3), (2_000, "rice", 1), (59_999, "tea", 2), (60_000, "tea", 9)];
/// let sales = sales.map(|(time, what, price)| (time, what.to_owned(), price));
/// let totals = env
///     .from_collection(sales.to_vec())
///     .assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|sale: &(i64, String, u32)| sale.0))
///     .key_by(|sale| sale.1.clone())
///     .window(Windows::tumbling(Duration::from_secs(60)))
///     .sum(|sale| &mut sale.2)
///     .map(|(_, what, total)| (what, total))
///     .collect();
/// # let mut totals = env.execute("totals")?.collected(&totals)?;
/// # totals.sort();
/// assert_eq!(totals, [("rice".to_owned(), 1), ("tea".to_owned(), 5), ("tea".to_owned(), 9)]);
/// # Ok(())
/// # }
/// ```
#[must_use = "a windowed stream does nothing until it is reduced"]
pub struct WindowedStream<P: Pipe, S, W, E = NoEvictor, R = Plain> {
    stream: DataStream<P>,
    selector: S,
    settings: WindowSettings<P::Out, W, E>,
    output: PhantomData<R>,
}

impl<P: Pipe, S: KeySelector<P::Out>> KeyedStream<P, S> {
    /// Assigns each key's records to windows.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::{WatermarkStrategy, Windows};
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// let clicks = env.from_collection(vec![(1i64, 'a'), (2, 'b'), (3, 'a'), (14, 'a')]);
    /// let timed = clicks.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|click: &(i64, char)| click.0));
    /// let visits = timed.key_by(|click| click.1).window(Windows::session(Duration::from_millis(10))).count().collect();
    /// # let mut visits = env.execute("visits")?.collected(&visits)?;
    /// # visits.sort();
    /// assert_eq!(visits, [('a', 1), ('a', 2), ('b', 1)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn window<W: WindowKind<P::Out>>(self, windows: Windows<W>) -> WindowedStream<P, S, W> {
        let parallelism = self.stream.environment.parallelism();
        let settings = WindowSettings::new(windows, NoEvictor, parallelism);
        WindowedStream { stream: self.stream, selector: self.selector, settings, output: PhantomData }
    }

    /// Creates tumbling windows of `records` records per key. Incomplete windows are not emitted at the end of input.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.from_collection(vec![1u64, 2, 3, 4, 5]).key_by(|_| ());
    /// let sums = numbers.count_window(2).reduce(|sum, number| *sum += number).collect();
    /// assert_eq!(env.execute("pairs")?.collected(&sums)?, [3, 7]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn count_window(self, records: u64) -> WindowedStream<P, S, GlobalWindow> {
        let mut windowed = self.window(Windows::global());
        windowed.settings.trigger = Some(AnyTrigger::Count(records).purging());
        windowed
    }

    /// Creates a window over each key's last `records` records, which fires every `slide` records.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.from_collection(vec![1u64, 2, 3, 4, 5]).key_by(|_| ());
    /// let sums = numbers.count_window_sliding(3, 2).reduce(|sum, number| *sum += number).collect();
    /// assert_eq!(env.execute("last three")?.collected(&sums)?, [1 + 2, 2 + 3 + 4]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn count_window_sliding(
        self,
        records: u64,
        slide: u64,
    ) -> WindowedStream<P, S, GlobalWindow, AnyEvictor<P::Out>> {
        let mut windowed = self.window(Windows::global());
        windowed.settings.trigger = Some(AnyTrigger::Count(slide));
        windowed.evictor(Evictor::count(usize::try_from(records).unwrap_or(usize::MAX)))
    }
}

impl<P: Pipe> DataStream<P> {
    /// Assigns all records to windows in a single subtask, like [`key_by`](Self::key_by) with the constant key `()`.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::{WatermarkStrategy, Windows};
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// let times = env.from_collection(vec![1i64, 2, 3, 14]);
    /// let timed = times.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time));
    /// let counts = timed.window_all(Windows::tumbling(Duration::from_millis(10))).count().collect();
    /// assert_eq!(env.execute("counts")?.collected(&counts)?, [((), 3), ((), 1)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn window_all<W: WindowKind<P::Out>>(self, windows: Windows<W>) -> WindowedStream<P, OneKey, W> {
        WindowedStream {
            stream: self,
            selector: OneKey,
            settings: WindowSettings::new(windows, NoEvictor, 1),
            output: PhantomData,
        }
    }
}

/// A key selector that returns `()` for every record.
///
/// ```
/// # use tidemill::Windows;
/// use tidemill::stream::{GlobalWindow, OneKey};
/// use tidemill::{DataStream, Pipe, WindowedStream};
///
/// fn all<P: Pipe>(stream: DataStream<P>) -> WindowedStream<P, OneKey, GlobalWindow> {
///     stream.window_all(Windows::global())
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OneKey;

impl<T: 'static> KeySelector<T> for OneKey {
    type Key = ();
    type Found<'a> = ();

    #[inline(always)]
    fn select(&mut self, _record: &T) {}

    #[inline(always)]
    fn into_key((): ()) {}
}

impl<P: Pipe, S: KeySelector<P::Out>, W: WindowKind<P::Out>, E: Eviction<P::Out>, R: WindowOutput>
    WindowedStream<P, S, W, E, R>
{
    /// Sets the [`Trigger`] that decides when windows fire.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use tidemill::{Trigger, Windows};
    ///
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.from_collection(vec![1u64, 2, 3]).key_by(|_| ()).window(Windows::global());
    /// let sums = numbers.trigger(Trigger::count(1)).reduce(|sum, number| *sum += number).collect();
    /// assert_eq!(env.execute("running sum")?.collected(&sums)?, [1, 3, 6]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn trigger(mut self, trigger: Trigger<P::Out>) -> Self {
        self.settings.trigger = Some(trigger.0);
        self
    }

    /// Sets the [`Evictor`] that removes records when a window fires.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use tidemill::{Evictor, Trigger, Windows};
    ///
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.from_collection(vec![1u64, 2, 3]).key_by(|_| ()).window(Windows::global());
    /// let last_two = numbers.trigger(Trigger::count(1)).evictor(Evictor::count(2)).reduce(|sum, number| *sum += number);
    /// let last_two = last_two.collect();
    /// assert_eq!(env.execute("last two")?.collected(&last_two)?, [1, 3, 5]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn evictor(self, evictor: Evictor<P::Out>) -> WindowedStream<P, S, W, AnyEvictor<P::Out>, R> {
        let WindowSettings { windows, trigger, lateness, late, parallelism, error, .. } = self.settings;
        let (evictor, error) = match evictor.build() {
            Ok(evictor) => (evictor, error),
            Err(refused) => (AnyEvictor::count(1, EvictionPhase::Before).expect("one is not zero"), Some(refused)),
        };
        let settings = WindowSettings { windows, trigger, evictor, lateness, late, parallelism, error };
        WindowedStream { stream: self.stream, selector: self.selector, settings, output: PhantomData }
    }

    /// Retains event-time windows for `lateness` after the watermark passes their end. A record arriving in that period
    /// fires its window again.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::Windows;
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// # let records = env.from_collection(vec![1u64]).key_by(|_| ());
    /// let minutes = records.window(Windows::tumbling(Duration::from_secs(60)));
    /// let minutes = minutes.allowed_lateness(Duration::from_secs(10));
    /// # let _ = minutes;
    /// # Ok(())
    /// # }
    /// ```
    pub fn allowed_lateness(mut self, lateness: Duration) -> Self {
        self.settings.lateness = millis(lateness);
        self
    }

    /// Sends late records to a side output of the window operator instead of dropping them.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use std::time::Duration;
    /// use tidemill::{OutputTag, Windows};
    ///
    /// # let env = tidemill::Environment::from_args()?;
    /// # let strategy = tidemill::WatermarkStrategy::monotonous(|record: &(i64, u64)| record.0);
    /// # let records = env.from_collection(vec![(1, 5)]).assign_timestamps_and_watermarks(strategy).key_by(|_| ());
    /// let late = OutputTag::new("late");
    /// let minutes = records.window(Windows::tumbling(Duration::from_secs(60))).late_output(&late);
    /// let sums = minutes.sum(|record| &mut record.1);
    /// let late = sums.side_output(&late).collect();
    /// let sums = sums.collect();
    /// let result = env.execute("late")?;
    /// assert_eq!((result.collected(&sums)?.len(), result.collected(&late)?.len()), (1, 0));
    /// # Ok(())
    /// # }
    /// ```
    pub fn late_output(mut self, tag: &OutputTag<P::Out>) -> Self {
        self.settings.late = Some(tag.clone());
        self
    }

    /// Makes `reduce`, `sum`, `count`, `fold` and their like emit `(key, window, result)`.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// use tidemill::{TimeWindow, WatermarkStrategy, Windows};
    ///
    /// let tips = env.from_collection(vec![(10, 2), (20, 3)]);
    /// let tips = tips.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|tip: &(i64, u64)| tip.0));
    /// let seconds = tips.window_all(Windows::tumbling(std::time::Duration::from_secs(1))).with_window();
    /// let sums = seconds.sum(|tip| &mut tip.1).map(|((), second, tip)| (second, tip.1)).collect();
    /// assert_eq!(env.execute("tips")?.collected(&sums)?, [(TimeWindow::new(0, 1000), 5)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_window(self) -> WindowedStream<P, S, W, E, WithWindow> {
        WindowedStream { stream: self.stream, selector: self.selector, settings: self.settings, output: PhantomData }
    }

    /// Adds a keyed exchange followed by the window operator.
    fn operate<F>(self, name: &str, function: F) -> DataStream<WindowedPipe<P::Out, W, E, S, F>>
    where
        F: WindowFunction<S::Key, P::Out>,
    {
        let DataStream { environment, pipe, vertex, .. } = self.stream;
        let selector = self.selector.clone();
        self.settings.operate(environment, name, (self.selector, function), |builder, target, _| {
            builder.exchange_hashed(vertex, pipe, selector, target);
        })
    }

    /// Works like [`operate`](Self::operate). If `combine` is exact, it runs before the exchange where the windows allow it.
    fn operate_combined<C, F>(
        self,
        name: &str,
        combine: C,
        is_exact: bool,
        function: F,
    ) -> DataStream<WindowedPipe<P::Out, W, E, S, F>>
    where
        C: Combine<S::Key, P::Out>,
        F: WindowFunction<S::Key, P::Out>,
    {
        let DataStream { environment, pipe, vertex, .. } = self.stream;
        let selector = self.selector.clone();
        self.settings.operate(environment, name, (self.selector, function), |builder, target, scope| {
            let scope = if is_exact { scope } else { CombineScope::NOTHING };
            builder.exchange_combined(vertex, pipe, selector, combine, scope, target);
        })
    }
}
