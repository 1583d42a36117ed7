//! `min`, `max`, `min_by` and `max_by`: a rolling minimum or maximum per key.

use std::cmp::Ordering;

use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::pipe::Pipe;

use super::{DataStream, KeyedStream, combining};

impl<P: Pipe, S: KeySelector<P::Out>> KeyedStream<P, S> {
    /// Computes the minimum of one field per key. The other fields come from the key's first record.
    ///
    /// Batch mode emits one result per key at the end of input. Streaming mode emits an update for each record.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let prices = env.from_collection(vec![("tea".to_owned(), 3), ("tea".to_owned(), 2), ("rice".to_owned(), 5)]);
    /// let least = prices.key_by_ref(|price| &price.0).min(|price| &mut price.1).collect();
    /// # let mut least = env.execute("min")?.collected(&least)?;
    /// # least.sort();
    /// assert_eq!(least, [("rice".to_owned(), 5), ("tea".to_owned(), 2)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn min<N, F>(self, field: F) -> DataStream<impl Pipe<Out = P::Out> + use<P, S, N, F>>
    where
        N: PartialOrd + Clone,
        F: Fn(&mut P::Out) -> &mut N + Clone + Send + Sync + 'static,
    {
        let combine = combining::best_value(self.selector.clone(), field.clone(), Ordering::Less);
        self.reduce_as("Min", Some("min"), combine, move |least, mut record| {
            let least = field(least);
            let value = field(&mut record);
            if beats(value, least, Ordering::Less) {
                least.clone_from(value);
            }
        })
    }

    /// Computes the maximum of one field per key. The other fields come from the key's first record.
    ///
    /// Batch mode emits one result per key at the end of input. Streaming mode emits an update for each record.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let prices = env.from_collection(vec![("tea".to_owned(), 3), ("tea".to_owned(), 2), ("rice".to_owned(), 5)]);
    /// let greatest = prices.key_by_ref(|price| &price.0).max(|price| &mut price.1).collect();
    /// # let mut greatest = env.execute("max")?.collected(&greatest)?;
    /// # greatest.sort();
    /// assert_eq!(greatest, [("rice".to_owned(), 5), ("tea".to_owned(), 3)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn max<N, F>(self, field: F) -> DataStream<impl Pipe<Out = P::Out> + use<P, S, N, F>>
    where
        N: PartialOrd + Clone,
        F: Fn(&mut P::Out) -> &mut N + Clone + Send + Sync + 'static,
    {
        let combine = combining::best_value(self.selector.clone(), field.clone(), Ordering::Greater);
        self.reduce_as("Max", Some("max"), combine, move |greatest, mut record| {
            let greatest = field(greatest);
            let value = field(&mut record);
            if beats(value, greatest, Ordering::Greater) {
                greatest.clone_from(value);
            }
        })
    }

    /// Selects the record with the minimum value per key. On a tie, the first record to arrive wins.
    ///
    /// Batch mode emits one result per key at the end of input. Streaming mode emits an update for each record.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let words = env.from_collection(vec!["abc".to_owned(), "a".to_owned(), "ab".to_owned()]);
    /// let shortest = words.key_by(|word| word.starts_with('a')).min_by(|word| word.len()).collect();
    /// assert_eq!(env.execute("shortest")?.collected(&shortest)?, ["a"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn min_by<N, F>(self, value: F) -> DataStream<impl Pipe<Out = P::Out> + use<P, S, N, F>>
    where
        N: PartialOrd,
        F: Fn(&P::Out) -> N + Clone + Send + Sync + 'static,
    {
        let combine = combining::best_record(value.clone(), Ordering::Less);
        self.reduce_as("Min By", Some("min_by"), combine, move |least, record| {
            if beats(&value(&record), &value(least), Ordering::Less) {
                *least = record;
            }
        })
    }

    /// Selects the record with the maximum value per key. On a tie, the first record to arrive wins.
    ///
    /// Batch mode emits one result per key at the end of input. Streaming mode emits an update for each record.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let words = env.from_collection(vec!["abc".to_owned(), "a".to_owned(), "ab".to_owned()]);
    /// let longest = words.key_by(|word| word.starts_with('a')).max_by(|word| word.len()).collect();
    /// assert_eq!(env.execute("longest")?.collected(&longest)?, ["abc"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn max_by<N, F>(self, value: F) -> DataStream<impl Pipe<Out = P::Out> + use<P, S, N, F>>
    where
        N: PartialOrd,
        F: Fn(&P::Out) -> N + Clone + Send + Sync + 'static,
    {
        let combine = combining::best_record(value.clone(), Ordering::Greater);
        self.reduce_as("Max By", Some("max_by"), combine, move |greatest, record| {
            if beats(&value(&record), &value(greatest), Ordering::Greater) {
                *greatest = record;
            }
        })
    }
}

/// Returns whether `new` lies on the `wanted` side of `old`. NaN loses against every number, in whichever order they
/// arrive.
#[inline(always)]
pub(super) fn beats<N: PartialOrd>(new: &N, old: &N, wanted: Ordering) -> bool {
    new.partial_cmp(old)
        .map_or_else(|| old.partial_cmp(old).is_none() && new.partial_cmp(new).is_some(), |found| found == wanted)
}
