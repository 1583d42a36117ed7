//! An in-process channel: a bounded queue of elements, and a return queue for empty buffers.
//!
//! A receiver may read ahead to find a barrier. Elements read ahead still count against the queue's capacity.
//! Otherwise, each checkpoint of a slow job would add a full queue to the backlog.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

use crate::runtime::any_batch::{AnyBatch, StreamElement};

/// Queue capacity, about half a megabyte of records. Large enough for producer and consumer to overlap, and small
/// enough for early back-pressure.
pub(crate) const QUEUE_ELEMENTS: usize = 16;

#[must_use]
pub(crate) fn local_channel() -> (LocalSender, LocalReceiver) {
    let (elements_tx, elements_rx) = bounded(QUEUE_ELEMENTS);
    let (buffers_tx, buffers_rx) = bounded(QUEUE_ELEMENTS + 2);
    let (resume, resumed) = bounded(1);
    let early = Arc::<Early>::default();
    (
        LocalSender { elements: elements_tx, buffers: buffers_rx, early: Arc::clone(&early), resumed },
        LocalReceiver { elements: elements_rx, buffers: buffers_tx, early, resume },
    )
}

/// Shared accounting for elements read ahead.
#[derive(Debug, Default)]
struct Early {
    /// Number of elements read ahead and not yet processed.
    held: AtomicUsize,
    /// Extra capacity granted so that a barrier can get through.
    allowed: AtomicUsize,
    /// Whether the sender is waiting on `resumed`.
    awaited: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct LocalSender {
    pub(crate) elements: Sender<StreamElement>,
    buffers: Receiver<Box<dyn AnyBatch>>,
    early: Arc<Early>,
    /// Signals the sender to check [`must_wait`](Self::must_wait) again.
    pub(crate) resumed: Receiver<()>,
}

impl LocalSender {
    /// Returns a recycled empty buffer, if available.
    pub(crate) fn buffer(&self) -> Option<Box<dyn AnyBatch>> {
        self.buffers.try_recv().ok()
    }

    /// Returns the number of unprocessed elements, queued or held.
    pub(crate) fn waiting(&self) -> usize {
        self.elements.len() + self.early.held.load(Ordering::SeqCst)
    }

    /// Sends without blocking. Fails if the channel is full or the receiver was dropped.
    pub(crate) fn try_send(&self, element: StreamElement) -> Result<(), TrySendError<StreamElement>> {
        if self.is_held_up() { Err(TrySendError::Full(element)) } else { self.elements.try_send(element) }
    }

    /// Returns whether held elements use up the queue's remaining capacity. Approximate: elements already dequeued but
    /// not yet held are not counted.
    fn is_held_up(&self) -> bool {
        let held = self.early.held.load(Ordering::SeqCst);
        held > 0 && held + self.elements.len() >= QUEUE_ELEMENTS + self.early.allowed.load(Ordering::SeqCst)
    }

    /// Returns whether the sender must wait for [`resumed`](Self::resumed) instead of for space in the queue.
    pub(crate) fn must_wait(&self) -> bool {
        if !self.is_held_up() {
            return false;
        }
        // Set the flag before checking again: either the receiver sees the flag, or this check sees the receiver's
        // update.
        self.early.awaited.store(true, Ordering::SeqCst);
        self.is_held_up()
    }
}

#[derive(Debug)]
pub(crate) struct LocalReceiver {
    pub(crate) elements: Receiver<StreamElement>,
    buffers: Sender<Box<dyn AnyBatch>>,
    early: Arc<Early>,
    resume: Sender<()>,
}

impl LocalReceiver {
    /// Returns an emptied buffer to the sender.
    pub(crate) fn recycle(&self, buffer: Box<dyn AnyBatch>) {
        // If the queue is full or the sender has ended, the buffer is freed.
        let _ = self.buffers.try_send(buffer);
    }

    /// Records a normal dequeue. While elements are held, a blocked sender waits on `resumed` and needs this wake-up.
    pub(crate) fn took(&self) {
        if self.early.awaited.load(Ordering::SeqCst) {
            self.resume();
        }
    }

    /// Records that an element was read ahead.
    pub(crate) fn hold(&self) {
        self.early.held.fetch_add(1, Ordering::SeqCst);
    }

    /// Releases a held element. Extra capacity is taken back before the sender gains any space.
    pub(crate) fn unhold(&self) {
        self.early.held.fetch_sub(1, Ordering::SeqCst);
        let allowed = self.early.allowed.load(Ordering::SeqCst);
        self.early.allowed.store(allowed.saturating_sub(1), Ordering::SeqCst);
        self.resume();
    }

    /// Lets a blocked sender send one more element.
    pub(crate) fn allow_more(&self) {
        let held = self.early.held.load(Ordering::SeqCst);
        if self.elements.is_empty() && held >= QUEUE_ELEMENTS + self.early.allowed.load(Ordering::SeqCst) {
            self.early.allowed.store(held + 1 - QUEUE_ELEMENTS, Ordering::SeqCst);
            self.resume();
        }
    }

    fn resume(&self) {
        if self.early.awaited.swap(false, Ordering::SeqCst) {
            // Fails only if a wake-up is already pending or the sender has ended.
            let _ = self.resume.try_send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Control;

    fn element() -> StreamElement {
        StreamElement::Control(Control::Watermark(1))
    }

    /// Sends until the channel is full, and returns the count.
    fn fill(sender: &LocalSender) -> usize {
        std::iter::from_fn(|| sender.try_send(element()).ok()).count()
    }

    /// Reads ahead all queued elements, and returns the count.
    fn take_early(receiver: &LocalReceiver) -> usize {
        receiver.elements.try_iter().inspect(|_| receiver.hold()).count()
    }

    #[test]
    fn what_is_taken_early_makes_no_room() {
        let (sender, receiver) = local_channel();
        assert_eq!((fill(&sender), take_early(&receiver)), (QUEUE_ELEMENTS, QUEUE_ELEMENTS));
        assert_eq!(fill(&sender), 0);
        receiver.unhold();
        assert_eq!((fill(&sender), fill(&sender)), (1, 0));
    }

    #[test]
    fn a_sender_before_its_barrier_is_let_through_one_by_one_and_what_it_was_allowed_is_worked_off() {
        let (sender, receiver) = local_channel();
        assert_eq!((fill(&sender), take_early(&receiver)), (QUEUE_ELEMENTS, QUEUE_ELEMENTS));
        for _ in 0..3 {
            receiver.allow_more();
            // A second call adds nothing while the first allowance is unused.
            receiver.allow_more();
            assert_eq!((fill(&sender), take_early(&receiver)), (1, 1));
        }
        for _ in 0..3 {
            receiver.unhold();
            assert_eq!(fill(&sender), 0);
        }
        receiver.unhold();
        assert_eq!(fill(&sender), 1);
    }

    #[test]
    fn a_sender_that_waits_is_told() {
        let (sender, receiver) = local_channel();
        assert!(!sender.must_wait());
        assert_eq!((fill(&sender), take_early(&receiver)), (QUEUE_ELEMENTS, QUEUE_ELEMENTS));
        assert!(sender.must_wait() && sender.resumed.is_empty());
        receiver.unhold();
        assert!(!sender.must_wait() && sender.resumed.try_recv().is_ok());
        // The sender is not waiting, so no wake-up is sent.
        receiver.unhold();
        assert!(sender.resumed.is_empty());
    }

    #[test]
    fn a_sender_that_waits_beside_what_is_held_is_told_of_room_in_the_queue() {
        let (sender, receiver) = local_channel();
        sender.try_send(element()).unwrap();
        assert_eq!((take_early(&receiver), fill(&sender)), (1, QUEUE_ELEMENTS - 1));
        assert!(sender.must_wait());
        receiver.elements.try_recv().unwrap();
        receiver.took();
        assert!(sender.resumed.try_recv().is_ok() && !sender.must_wait());
    }
}
