//! How long requests to a store are retried.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryBudget {
    /// For checkpoint reads and writes.
    Long,
    /// For requests that a client is waiting on.
    Short,
}
