//! `sum`: a running sum per key.

use std::ops::AddAssign;

use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::pipe::Pipe;

use super::{DataStream, KeyedStream, combining};

impl<P: Pipe, S: KeySelector<P::Out>> KeyedStream<P, S> {
    /// Sums one field per key. The other fields come from the key's first record.
    ///
    /// Batch mode emits one result per key at the end of input. Streaming mode emits an update for each record.
    /// An integer overflow panics.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let sales = env.from_collection(vec![("apple".to_owned(), 3), ("pear".to_owned(), 1), ("apple".to_owned(), 2)]);
    /// let totals = sales.key_by(|sale| sale.0.clone()).sum(|sale| &mut sale.1).collect();
    /// # let mut totals = env.execute("sum")?.collected(&totals)?;
    /// # totals.sort();
    /// assert_eq!(totals, [("apple".to_owned(), 5), ("pear".to_owned(), 1)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn sum<N, F>(self, field: F) -> DataStream<impl Pipe<Out = P::Out> + use<P, S, N, F>>
    where
        N: AddAssign + Copy + 'static,
        F: Fn(&mut P::Out) -> &mut N + Clone + Send + Sync + 'static,
    {
        let combine = combining::sum(self.selector.clone(), field.clone());
        self.reduce_as("Sum", Some("sum"), combine, move |sum, mut record| {
            crate::stream::checked_add::add(field(sum), *field(&mut record))
        })
    }
}
