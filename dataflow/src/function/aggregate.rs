//! Aggregates with separate record, accumulator and result types.

use crate::record::Data;

/// Aggregates a window's records incrementally, without storing them.
///
/// # To ensure correctness
/// Merging two accumulators must be equivalent to adding all their records to one accumulator. Overlapping windows
/// share partial aggregates, and sessions may merge.
pub trait Aggregate<T>: Clone + Send + Sync + 'static {
    /// The intermediate state.
    type Accumulator: Data;
    /// The result for a key or window.
    type Out: Data;

    /// Creates an empty accumulator.
    fn create(&mut self) -> Self::Accumulator;

    /// Adds a record to the accumulator.
    fn add(&mut self, accumulator: &mut Self::Accumulator, record: T);

    /// Merges two accumulators. `from` usually holds the later records.
    fn merge(&mut self, into: &mut Self::Accumulator, from: Self::Accumulator);

    /// Converts an accumulator into its result.
    fn result(&mut self, accumulator: Self::Accumulator) -> Self::Out;
}
