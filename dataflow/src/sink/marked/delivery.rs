//! The thread that writes a subtask's transactions, so that the task goes on meanwhile.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use tidemill_failpoint::FailPoint;
use tidemill_model::execution::FailureKind;

use crate::checkpoint::StagedSinkBytes;
use crate::support::mailbox::TaskWaker;
use crate::support::spawn::{TaskKind, spawn};
use crate::user_error::{UserError, failure_kind, panic_message};

/// Writes staged bytes with their mark, and returns the sink's bookmark.
pub(super) type WriteMarked = Box<dyn FnMut(&[u8], u64) -> Result<Option<u64>, UserError> + Send>;

#[derive(Debug, Clone, Copy)]
pub(super) struct SinkCommitProgress {
    /// The destination's newest mark, or 0.
    pub(super) written: u64,
    /// The sink's bookmark after that write.
    pub(super) bookmark: Option<u64>,
    /// The number of unwritten transactions, including the current one.
    pub(super) waiting: usize,
}

#[derive(Default)]
struct TransactionQueue {
    /// Unwritten transactions. The task's pacing bounds their number.
    transactions: VecDeque<Vec<StagedSinkBytes>>,
    written: u64,
    bookmark: Option<u64>,
    failure: Option<(FailureKind, String)>,
    is_closed: bool,
}

#[derive(Default)]
struct SharedTransactionQueue {
    orders: Mutex<TransactionQueue>,
    changed: Condvar,
}

/// The task's handle to the thread. Dropping it ends the thread after the current transaction.
pub(super) struct SinkCommitThread(Arc<SharedTransactionQueue>);

impl SinkCommitThread {
    pub(super) fn start(write: WriteMarked, waker: TaskWaker) -> Result<Self, UserError> {
        let shared = Arc::<SharedTransactionQueue>::default();
        let courier = Self(Arc::clone(&shared));
        spawn(TaskKind::Subtask, "marked sink", move || shared.run(write, &waker))
            .map_err(|error| format!("cannot start the sink's thread: {error}"))?;
        Ok(courier)
    }

    pub(super) fn send(&self, transactions: Vec<Vec<StagedSinkBytes>>) {
        self.0.lock().transactions.extend(transactions);
        self.0.changed.notify_one();
    }

    pub(super) fn progress(&self) -> Result<SinkCommitProgress, (FailureKind, String)> {
        let orders = self.0.lock();
        let TransactionQueue { written, bookmark, .. } = *orders;
        orders
            .failure
            .clone()
            .map_or(Ok(SinkCommitProgress { written, bookmark, waiting: orders.transactions.len() }), Err)
    }
}

impl Drop for SinkCommitThread {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.changed.notify_one();
    }
}

impl SharedTransactionQueue {
    fn lock(&self) -> MutexGuard<'_, TransactionQueue> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a transaction. Returns `None` once the task has ended.
    fn next(&self) -> Option<Vec<StagedSinkBytes>> {
        let orders = self.changed.wait_while(self.lock(), |orders| !orders.is_closed && orders.transactions.is_empty());
        let orders = orders.unwrap_or_else(PoisonError::into_inner);
        orders.transactions.front().filter(|_| !orders.is_closed).cloned()
    }

    fn run(&self, mut write: WriteMarked, waker: &TaskWaker) {
        while let Some(pieces) = self.next() {
            let outcome = catch_unwind(AssertUnwindSafe(|| deliver(&mut write, &pieces)));
            let mut orders = self.lock();
            match outcome {
                Ok(Ok(written)) => {
                    (orders.written, orders.bookmark) = written;
                    orders.transactions.pop_front();
                }
                Ok(Err(error)) => orders.failure = Some((failure_kind(error.as_ref()), error.to_string())),
                Err(panic) => orders.failure = Some((FailureKind::Panic, panic_message(panic.as_ref()))),
            }
            orders.is_closed |= orders.failure.is_some();
            drop(orders);
            waker.wake();
        }
    }
}

/// Writes pieces in one transaction, and returns its mark and bookmark.
fn deliver(write: &mut WriteMarked, pieces: &[StagedSinkBytes]) -> Result<(u64, Option<u64>), UserError> {
    let read = |piece: &StagedSinkBytes| {
        piece.read().map_err(|error| format!("cannot read staged records from the local disk: {error}"))
    };
    let staged = if let [only] = pieces {
        read(only)?
    } else {
        let mut staged = Vec::with_capacity(pieces.iter().map(StagedSinkBytes::length).sum());
        for piece in pieces {
            staged.extend_from_slice(&read(piece)?);
        }
        staged.into()
    };
    let mark = pieces.last().map_or(0, |piece| piece.mark);
    FailPoint::SinkCommitPre.hit();
    let bookmark = write(&staged, mark)?;
    FailPoint::SinkCommitPost.hit();
    Ok((mark, bookmark))
}
