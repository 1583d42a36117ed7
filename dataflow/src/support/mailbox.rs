//! The mailbox of a task: cancellations, and wake-ups from other threads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use crossbeam_channel::Sender;

/// A message to a subtask from the executor or another thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mail {
    Cancel,
    /// A result or notification for an operator has arrived.
    Wake,
}

/// Wakes a task from another thread.
///
/// The reference is weak: an executor that is dropped closes the mailbox, which cancels the task.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskWaker {
    mailbox: Weak<Sender<Mail>>,
    /// Whether a wake-up is queued. At most one is, so a cancellation always fits.
    waiting: Arc<AtomicBool>,
}

impl TaskWaker {
    pub(crate) fn new(mailbox: &Arc<Sender<Mail>>) -> Self {
        Self { mailbox: Arc::downgrade(mailbox), waiting: Arc::default() }
    }

    /// Wakes the task. The caller's earlier writes are visible to the woken task.
    pub(crate) fn wake(&self) {
        if self.waiting.swap(true, Ordering::AcqRel) {
            return;
        }
        if let Some(mailbox) = self.mailbox.upgrade() {
            // A full mailbox has a cancellation. A closed one belongs to a task that has ended.
            let _ = mailbox.try_send(Mail::Wake);
        }
    }

    /// Marks the queued wake-up as consumed, which allows the next.
    pub(crate) fn woken(&self) {
        self.waiting.swap(false, Ordering::AcqRel);
    }
}
