//! How long requests to a store are retried.

/// Retry budget for an unresponsive or overloaded store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryBudget {
    /// For checkpoint reads and writes.
    Long,
    /// For requests that a client is waiting on.
    Short,
}
