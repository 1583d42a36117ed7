//! `generate_sequence`: a source of consecutive numbers, optionally rate-limited.

use std::ops::{Range, RangeFrom};

use tidemill_dataflow::source::{FromSource, SequenceSource};

use super::DataStream;
use crate::environment::Environment;

/// A range of numbers, with or without an end.
///
/// ```
/// use tidemill::SequenceRange;
///
/// assert_eq!(SequenceRange::from(3..5), SequenceRange { start: 3, end: Some(5) });
/// assert_eq!(SequenceRange::from(3..), SequenceRange { start: 3, end: None });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SequenceRange {
    /// The first number.
    pub start: u64,
    /// The exclusive end, or `None` for an unbounded range.
    pub end: Option<u64>,
}

impl From<Range<u64>> for SequenceRange {
    fn from(range: Range<u64>) -> Self {
        Self { start: range.start, end: Some(range.end) }
    }
}

impl From<RangeFrom<u64>> for SequenceRange {
    fn from(range: RangeFrom<u64>) -> Self {
        Self { start: range.start, end: None }
    }
}

impl Environment {
    /// Creates a stream of the numbers in `range`. Subtask p of P emits `start + p`, `start + p + P` and so on, in
    /// order.
    ///
    /// `records_per_second` is the total rate of all subtasks; `None` means unlimited. Each millisecond's records are
    /// emitted together. With an unbounded range, the job runs in streaming mode and never finishes.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let numbers = env.generate_sequence(0..1000, Some(1_000_000)).collect();
    /// assert_eq!(env.execute("sequence")?.collected(&numbers)?.len(), 1000);
    /// # Ok(())
    /// # }
    /// ```
    pub fn generate_sequence(
        &self,
        range: impl Into<SequenceRange>,
        records_per_second: Option<u64>,
    ) -> DataStream<FromSource<SequenceSource>> {
        let SequenceRange { start, end } = range.into();
        let parameters = vec![format!("from {start} to {end:?} at {records_per_second:?}/s")];
        let source = SequenceSource::new(start, end, records_per_second);
        let stream = self.source("Source: sequence", parameters, |_| source);
        if end.is_none() {
            self.build(|builder| builder.mark_unbounded(stream.operator));
        }
        stream
    }
}
