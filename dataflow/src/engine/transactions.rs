//! Prepared, uncommitted transactions of a sink subtask.
//!
//! Checkpoints coordinate a two-phase commit, as in Flink's `TwoPhaseCommitSinkFunction`. Output is prepared at the
//! barrier and committed when the checkpoint completes. An aborted checkpoint leaves its transactions for the next
//! completed checkpoint to commit.

use serde::{Deserialize, Serialize};

/// Stands for the final checkpoint, which covers output after the last barrier.
const FINAL: u64 = u64::MAX;

/// Prepared transactions with their checkpoints. Any process can commit them.
///
/// Invariant: in the order of their checkpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transactions<X>(Vec<(u64, X)>);

impl<X> Default for Transactions<X> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<X> Transactions<X> {
    /// Adds a transaction to commit with `checkpoint`.
    pub fn prepared(&mut self, checkpoint: u64, transaction: X) {
        self.0.push((checkpoint, transaction));
    }

    /// Adds a transaction prepared at the end of input, to commit with the job.
    pub fn prepared_last(&mut self, transaction: X) {
        self.prepared(FINAL, transaction);
    }

    /// Removes and returns the transactions that a completed checkpoint commits.
    pub fn take_committed(&mut self, checkpoint: u64) -> Vec<X> {
        let count = self.0.partition_point(|(waits_for, _)| *waits_for <= checkpoint);
        self.0.drain(..count).map(|(_, transaction)| transaction).collect()
    }

    /// Discards a checkpoint's transactions. A correct sink must never do this, even after an abort.
    pub fn forget(&mut self, checkpoint: u64) {
        self.0.retain(|(waits_for, _)| *waits_for != checkpoint);
    }

    /// Returns all transactions of a snapshot, which count as committed with its checkpoint.
    #[must_use]
    pub fn into_committed(self) -> Vec<X> {
        self.0.into_iter().map(|(_, transaction)| transaction).collect()
    }

    /// Iterates over the prepared transactions.
    pub fn iter(&self) -> impl Iterator<Item = &X> {
        self.0.iter().map(|(_, transaction)| transaction)
    }

    /// Iterates over the transactions with their checkpoints. `None` means the end of the job.
    pub fn waiting(&self) -> impl Iterator<Item = (Option<u64>, &X)> {
        self.0.iter().map(|(waits_for, transaction)| ((*waits_for != FINAL).then_some(*waits_for), transaction))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completed_checkpoint_commits_all_earlier_transactions() {
        let mut transactions = Transactions::default();
        for (checkpoint, name) in [(1, "a"), (2, "b"), (3, "c")] {
            transactions.prepared(checkpoint, name);
        }
        transactions.prepared_last("d");
        assert_eq!(transactions.iter().count(), 4);
        let waiting: Vec<_> = transactions.waiting().collect();
        assert_eq!(waiting, [(Some(1), &"a"), (Some(2), &"b"), (Some(3), &"c"), (None, &"d")]);
        // Checkpoint 1 was aborted.
        assert_eq!(transactions.take_committed(2), ["a", "b"]);
        assert_eq!(transactions.take_committed(2), Vec::<&str>::new());
        assert_eq!(transactions.into_committed(), ["c", "d"]);
    }
}
