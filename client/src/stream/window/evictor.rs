//! The API for evictors, which remove records from windows.

use std::fmt;
use std::time::Duration;

use tidemill_dataflow::engine::window::{AnyEvictor, Error, EvictionPhase, Evictor as CustomEvictor};

use super::windows::millis;

/// A policy that removes records from a window before or after the window function runs.
///
/// A window with an evictor buffers all its records and aggregates them again on each firing. If no records remain, the
/// window emits no result.
///
/// ```
/// use tidemill::{Evictor, Trigger, Windows};
///
/// # fn main() -> Result<(), tidemill::Error> {
/// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
/// let numbers = env.from_collection(vec![1, 2, 3, 4]).window_all(Windows::global());
/// let last_three = numbers.trigger(Trigger::count(2)).evictor(Evictor::count(3)).reduce(|sum, number| *sum += number);
/// let last_three = last_three.collect();
/// assert_eq!(env.execute("last three")?.collected(&last_three)?, [1 + 2, 2 + 3 + 4]);
/// # Ok(())
/// # }
/// ```
#[must_use = "an evictor does nothing until a window has it"]
pub struct Evictor<T> {
    order: EvictionPhase,
    make: Box<dyn FnOnce(EvictionPhase) -> Result<AnyEvictor<T>, Error>>,
}

impl<T: 'static> Evictor<T> {
    /// Keeps the last `keep` records.
    ///
    /// ```
    /// # let evictor: tidemill::Evictor<u64> =
    /// tidemill::Evictor::count(10);
    /// ```
    pub fn count(keep: usize) -> Self {
        Self::of(move |order| AnyEvictor::count(keep, order))
    }

    /// Keeps the records whose event time is less than `keep` before the latest.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # let evictor: tidemill::Evictor<u64> =
    /// tidemill::Evictor::time(Duration::from_secs(10));
    /// ```
    pub fn time(keep: Duration) -> Self {
        Self::of(move |order| AnyEvictor::time(millis(keep), order))
    }

    /// Keeps the records whose distance to the last record is below `threshold`. `distance` receives a record and the
    /// last record.
    ///
    /// ```
    /// let evictor = tidemill::Evictor::delta(0.5, |one: &f64, last: &f64| (one - last).abs());
    /// # let _ = evictor;
    /// ```
    pub fn delta(threshold: f64, distance: impl Fn(&T, &T) -> f64 + Send + Sync + 'static) -> Self {
        Self::of(move |order| AnyEvictor::delta(threshold, order, distance))
    }

    /// Wraps a user-defined evictor, which is called before and after the window function.
    ///
    /// ```
    /// use tidemill::{CustomEvictor, Evictor, Stamped, TimeWindow, Trigger, Windows};
    ///
    /// /// Evicts zeros.
    /// struct NoZeros;
    ///
    /// impl CustomEvictor<u64> for NoZeros {
    ///     fn evict_before(&self, records: &mut Vec<Stamped<u64>>, _: TimeWindow, _: i64) {
    ///         records.retain(|record| record.value != 0);
    ///     }
    /// }
    ///
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let numbers = env.from_collection(vec![1, 0, 2, 0, 0]).window_all(Windows::global()).trigger(Trigger::count(5));
    /// let counts = numbers.evictor(Evictor::custom(NoZeros)).count().collect();
    /// assert_eq!(env.execute("no zeros")?.collected(&counts)?, [((), 2)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn custom(evictor: impl CustomEvictor<T> + 'static) -> Self {
        Self::of(move |_| Ok(AnyEvictor::custom(evictor)))
    }

    /// Evicts after the window function runs instead of before.
    ///
    /// ```
    /// # let evictor: tidemill::Evictor<u64> =
    /// tidemill::Evictor::count(10).after();
    /// ```
    pub fn after(self) -> Self {
        Self { order: EvictionPhase::After, ..self }
    }

    fn of(make: impl FnOnce(EvictionPhase) -> Result<AnyEvictor<T>, Error> + 'static) -> Self {
        Self { order: EvictionPhase::Before, make: Box::new(make) }
    }

    pub(super) fn build(self) -> Result<AnyEvictor<T>, Error> {
        (self.make)(self.order)
    }
}

impl<T> fmt::Debug for Evictor<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Evictor({:?})", self.order)
    }
}
