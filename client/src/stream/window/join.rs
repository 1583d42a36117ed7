//! Window joins and co-groups of two keyed streams.

use std::marker::PhantomData;
use std::time::Duration;

use tidemill_dataflow::function::{EitherKey, OutputTag};
use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::operator::window::{CoGroupWindow, NoEvictor, PairWindow, WindowFunction};
use tidemill_dataflow::pipe::Pipe;
use tidemill_dataflow::record::Data;

use super::settings::WindowSettings;
use super::windows::{WindowKind, Windows, millis};
use crate::stream::{DataStream, Either, KeyedStream};

/// Marker for a join, whose function receives one record from each stream.
///
/// ```
/// # use std::marker::PhantomData;
/// let mode: PhantomData<tidemill::stream::Pairs> = PhantomData;
/// # let _ = mode;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pairs;

/// Marker for a co-group, whose function receives all of a window's records from both streams.
///
/// ```
/// # use std::marker::PhantomData;
/// let mode: PhantomData<tidemill::stream::Groups> = PhantomData;
/// # let _ = mode;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Groups;

/// Two keyed streams that are to be joined (`M` is [`Pairs`]) or grouped (`M` is [`Groups`]) in windows.
///
/// ```
/// # fn main() -> Result<(), tidemill::Error> {
/// use std::time::Duration;
/// use tidemill::{WatermarkStrategy, Windows};
///
/// # let env = tidemill::Environment::from_args()?;
/// let orders = env.from_collection(vec![(1, 'a', "tea".to_owned()), (12, 'b', "rice".to_owned())]);
/// let orders = orders.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|order: &(i64, char, String)| order.0));
/// let payments = env.from_collection(vec![(3, 'a', 250), (31, 'b', 90)]);
/// let payments = payments.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|payment: &(i64, char, u64)| payment.0));
/// let paid = orders
///     .key_by(|order| order.1)
///     .join(payments.key_by(|payment| payment.1))
///     .window(Windows::tumbling(Duration::from_millis(10)))
///     .apply(|order, payment| (order.2.clone(), payment.2))
///     .collect();
/// assert_eq!(env.execute("paid")?.collected(&paid)?, [("tea".to_owned(), 250)]);
/// # Ok(())
/// # }
/// ```
#[must_use = "joined streams do nothing until they have windows and a function"]
pub struct JoinedStreams<P, S, Q, U, M> {
    left: KeyedStream<P, S>,
    right: KeyedStream<Q, U>,
    mode: PhantomData<M>,
}

/// A windowed join or co-group, completed by calling `apply`.
///
/// ```
/// # fn main() -> Result<(), tidemill::Error> {
/// use std::time::Duration;
/// use tidemill::Windows;
///
/// # let env = tidemill::Environment::from_args()?;
/// let left = env.generate_sequence(0..3, None).key_by(|number| *number);
/// let right = env.generate_sequence(2..5, None).key_by(|number| *number);
/// // In processing time, matching records may arrive in different hours and then do not join.
/// let windowed = left.join(right).window(Windows::tumbling(Duration::from_secs(3600)).in_processing_time());
/// let common = windowed.apply(|left, right| (*left, *right)).collect();
/// assert!(env.execute("common")?.collected(&common)?.len() < 2);
/// # Ok(())
/// # }
/// ```
#[must_use = "joined streams do nothing until they have a function"]
pub struct WindowedJoin<P: Pipe, S, Q: Pipe, U, M, W> {
    streams: JoinedStreams<P, S, Q, U, M>,
    settings: WindowSettings<Either<P::Out, Q::Out>, W, NoEvictor>,
}

impl<P: Pipe, S: KeySelector<P::Out>> KeyedStream<P, S> {
    /// Joins the records of this stream and `other` that share a key and a window. See [`JoinedStreams`].
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let numbers = env.generate_sequence(0..3, None).key_by(|number| *number);
    /// let joined = numbers.join(env.from_collection(vec![7u64]).key_by(|number| *number));
    /// # let _ = joined;
    /// # Ok(())
    /// # }
    /// ```
    pub fn join<Q, U>(self, other: KeyedStream<Q, U>) -> JoinedStreams<P, S, Q, U, Pairs>
    where
        Q: Pipe,
        U: KeySelector<Q::Out, Key = S::Key>,
    {
        JoinedStreams { left: self, right: other, mode: PhantomData }
    }

    /// Groups the records of this stream and `other` that share a key and a window. One side of a group may be empty.
    /// See [`WindowedJoin::apply`](WindowedJoin#method.apply-1).
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let numbers = env.generate_sequence(0..3, None).key_by(|number| *number);
    /// let grouped = numbers.co_group(env.from_collection(vec![7u64]).key_by(|number| *number));
    /// # let _ = grouped;
    /// # Ok(())
    /// # }
    /// ```
    pub fn co_group<Q, U>(self, other: KeyedStream<Q, U>) -> JoinedStreams<P, S, Q, U, Groups>
    where
        Q: Pipe,
        U: KeySelector<Q::Out, Key = S::Key>,
    {
        JoinedStreams { left: self, right: other, mode: PhantomData }
    }
}

impl<P, S, Q, U, M> JoinedStreams<P, S, Q, U, M>
where
    P: Pipe,
    S: KeySelector<P::Out>,
    Q: Pipe,
    U: KeySelector<Q::Out, Key = S::Key>,
{
    /// Assigns the records of both streams to windows. Sessions span both streams.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// # let left = env.generate_sequence(0..3, None).key_by(|number| *number);
    /// # let right = env.generate_sequence(2..5, None).key_by(|number| *number);
    /// use std::time::Duration;
    /// use tidemill::Windows;
    ///
    /// let windowed = left.join(right).window(Windows::session(Duration::from_secs(60)));
    /// # let _ = windowed;
    /// # Ok(())
    /// # }
    /// ```
    pub fn window<W>(self, windows: Windows<W>) -> WindowedJoin<P, S, Q, U, M, W>
    where
        W: WindowKind<Either<P::Out, Q::Out>>,
    {
        let parallelism = self.left.stream.environment.parallelism();
        WindowedJoin { streams: self, settings: WindowSettings::new(windows, NoEvictor, parallelism) }
    }
}

impl<P, S, Q, U, M, W> WindowedJoin<P, S, Q, U, M, W>
where
    P: Pipe,
    S: KeySelector<P::Out>,
    Q: Pipe,
    U: KeySelector<Q::Out, Key = S::Key>,
    W: WindowKind<Either<P::Out, Q::Out>>,
{
    /// Sets the trigger that decides when windows fire.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// # let left = env.generate_sequence(0..3, None).key_by(|number| *number);
    /// # let right = env.generate_sequence(2..5, None).key_by(|number| *number);
    /// use tidemill::{Trigger, Windows};
    ///
    /// let windowed = left.join(right).window(Windows::global()).trigger(Trigger::count(2).purging());
    /// let pairs = windowed.apply(|left, right| (*left, *right)).collect();
    /// assert_eq!(env.execute("pairs")?.collected(&pairs)?, [(2, 2)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn trigger(mut self, trigger: super::Trigger<Either<P::Out, Q::Out>>) -> Self {
        self.settings.trigger = Some(trigger.0);
        self
    }

    /// Retains event-time windows for `lateness` after the watermark passes their end. A record arriving in that period
    /// fires its window again.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// # let left = env.generate_sequence(0..3, None).key_by(|number| *number);
    /// # let right = env.generate_sequence(2..5, None).key_by(|number| *number);
    /// use std::time::Duration;
    /// use tidemill::Windows;
    ///
    /// let windowed = left.join(right).window(Windows::tumbling(Duration::from_secs(60)));
    /// let windowed = windowed.allowed_lateness(Duration::from_secs(5));
    /// # let _ = windowed;
    /// # Ok(())
    /// # }
    /// ```
    pub fn allowed_lateness(mut self, lateness: Duration) -> Self {
        self.settings.lateness = millis(lateness);
        self
    }

    /// Sends late records to a side output of the join operator instead of dropping them.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// # let left = env.generate_sequence(0..3, None).key_by(|number| *number);
    /// # let right = env.generate_sequence(2..5, None).key_by(|number| *number);
    /// use std::time::Duration;
    /// use tidemill::{Either, OutputTag, Windows};
    ///
    /// let late = OutputTag::<Either<u64, u64>>::new("late");
    /// let windowed = left.join(right).window(Windows::tumbling(Duration::from_secs(60))).late_output(&late);
    /// # let _ = windowed;
    /// # Ok(())
    /// # }
    /// ```
    pub fn late_output(mut self, tag: &OutputTag<Either<P::Out, Q::Out>>) -> Self {
        self.settings.late = Some(tag.clone());
        self
    }

    fn operate<F>(self, name: &str, function: F) -> DataStream<impl Pipe<Out = F::Out> + use<P, S, Q, U, M, W, F>>
    where
        F: WindowFunction<S::Key, Either<P::Out, Q::Out>>,
    {
        let KeyedStream { stream: left, selector: left_selector } = self.streams.left;
        let KeyedStream { stream: right, selector: right_selector } = self.streams.right;
        let selector = EitherKey::new(left_selector, right_selector);
        let left = left.map(Either::Left).inserted("Left");
        let right = right.map(Either::Right).inserted("Right");
        let both = selector.clone();
        self.settings.operate(left.environment, name, (selector, function), |builder, target, _| {
            builder.exchange_hashed(left.vertex, left.pipe, both.clone(), target);
            builder.exchange_hashed(right.vertex, right.pipe, both, target);
        })
    }
}

impl<P, S, Q, U, W> WindowedJoin<P, S, Q, U, Pairs, W>
where
    P: Pipe,
    S: KeySelector<P::Out>,
    Q: Pipe,
    U: KeySelector<Q::Out, Key = S::Key>,
    W: WindowKind<Either<P::Out, Q::Out>>,
{
    /// Maps each joined pair in a window to one record.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// # let strategy = || tidemill::WatermarkStrategy::monotonous(|time: &i64| *time);
    /// # let left = env.from_collection(vec![1i64, 2]).assign_timestamps_and_watermarks(strategy()).key_by(|_| ());
    /// # let right = env.from_collection(vec![3i64, 4]).assign_timestamps_and_watermarks(strategy()).key_by(|_| ());
    /// use std::time::Duration;
    /// use tidemill::Windows;
    ///
    /// let windowed = left.join(right).window(Windows::tumbling(Duration::from_secs(60)));
    /// let products = windowed.apply(|left, right| left * right).collect();
    /// # let mut products = env.execute("products")?.collected(&products)?;
    /// # products.sort();
    /// assert_eq!(products, [3, 4, 6, 8]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn apply<O, F>(self, function: F) -> DataStream<impl Pipe<Out = O> + use<P, S, Q, U, W, O, F>>
    where
        O: Data,
        F: FnMut(&P::Out, &Q::Out) -> O + Clone + Send + Sync + 'static,
    {
        self.operate("Window Join", PairWindow::new(function))
    }
}

impl<P, S, Q, U, W> WindowedJoin<P, S, Q, U, Groups, W>
where
    P: Pipe,
    S: KeySelector<P::Out>,
    Q: Pipe,
    U: KeySelector<Q::Out, Key = S::Key>,
    W: WindowKind<Either<P::Out, Q::Out>>,
{
    /// Maps a key's records in a window to zero or more records.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// # let strategy = || tidemill::WatermarkStrategy::monotonous(|time: &i64| *time);
    /// # let left = env.from_collection(vec![1i64, 2]).assign_timestamps_and_watermarks(strategy()).key_by(|_| ());
    /// # let right = env.from_collection(vec![3i64]).assign_timestamps_and_watermarks(strategy()).key_by(|_| ());
    /// use std::time::Duration;
    /// use tidemill::Windows;
    ///
    /// let windowed = left.co_group(right).window(Windows::tumbling(Duration::from_secs(60)));
    /// let counts = windowed.apply(|_, left, right, out| out.push((left.len(), right.len()))).collect();
    /// assert_eq!(env.execute("counts")?.collected(&counts)?, [(2, 1)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn apply<O, F>(self, function: F) -> DataStream<impl Pipe<Out = O> + use<P, S, Q, U, W, O, F>>
    where
        O: Data,
        F: FnMut(&S::Key, &[P::Out], &[Q::Out], &mut Vec<O>) + Clone + Send + Sync + 'static,
    {
        self.operate("Window Co-Group", CoGroupWindow::new(function))
    }
}
