//! A channel between two sub-tasks of one process: a bounded queue of batches, and the way back for empty buffers.
//!
//! A receiver may take elements before their turn, to look for a barrier. They count as if they were in the queue still:
//! otherwise each checkpoint of a slow job would add a queue's worth to what waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

use crate::runtime::any_batch::{AnyBatch, StreamElement};

/// The most elements that may wait: enough that producer and consumer overlap, small enough (half a megabyte of
/// records) that back-pressure comes early.
pub(crate) const QUEUE_ELEMENTS: usize = 16;

/// Makes the two halves of a channel.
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

/// What was taken from the queue before its turn.
#[derive(Debug, Default)]
struct Early {
    /// How many elements; 0 unless a checkpoint has overtaken some.
    held: AtomicUsize,
    /// How many more may wait than a queue has room for, so that a barrier comes through.
    allowed: AtomicUsize,
    /// Whether the sender waits for less to be held.
    awaited: AtomicBool,
}

/// The sending half.
#[derive(Debug)]
pub(crate) struct LocalSender {
    pub(crate) elements: Sender<StreamElement>,
    buffers: Receiver<Box<dyn AnyBatch>>,
    early: Arc<Early>,
    /// Yields something when [`must_wait`](Self::must_wait) is to be asked again.
    pub(crate) resumed: Receiver<()>,
}

impl LocalSender {
    /// An empty buffer that was used before, if there is one.
    pub(crate) fn buffer(&self) -> Option<Box<dyn AnyBatch>> {
        self.buffers.try_recv().ok()
    }

    /// How many elements the receiver has not come to yet.
    pub(crate) fn waiting(&self) -> usize {
        self.elements.len() + self.early.held.load(Ordering::SeqCst)
    }

    /// Sends unless the queue is full or the receiver gone.
    pub(crate) fn try_send(&self, element: StreamElement) -> Result<(), TrySendError<StreamElement>> {
        if self.is_held_up() { Err(TrySendError::Full(element)) } else { self.elements.try_send(element) }
    }

    /// Whether the receiver has taken so much early that the queue's room does not count. The answer is soft: elements
    /// on their way from the queue to those that are held are not seen.
    fn is_held_up(&self) -> bool {
        let held = self.early.held.load(Ordering::SeqCst);
        held > 0 && held + self.elements.len() >= QUEUE_ELEMENTS + self.early.allowed.load(Ordering::SeqCst)
    }

    /// Whether the sender is to wait for [`resumed`](Self::resumed) instead of room in the queue.
    pub(crate) fn must_wait(&self) -> bool {
        if !self.is_held_up() {
            return false;
        }
        // Said before it is looked at again: whoever changes it either sees this, or is seen.
        self.early.awaited.store(true, Ordering::SeqCst);
        self.is_held_up()
    }
}

/// The receiving half.
#[derive(Debug)]
pub(crate) struct LocalReceiver {
    pub(crate) elements: Receiver<StreamElement>,
    buffers: Sender<Box<dyn AnyBatch>>,
    early: Arc<Early>,
    resume: Sender<()>,
}

impl LocalReceiver {
    /// Gives an emptied buffer back to the sender.
    pub(crate) fn recycle(&self, buffer: Box<dyn AnyBatch>) {
        // The queue is full, or the sender has ended: then the buffer is freed.
        let _ = self.buffers.try_send(buffer);
    }

    /// An element was taken whose turn had come. A sender that waits does so for the queue, too, when something is held.
    pub(crate) fn took(&self) {
        if self.early.awaited.load(Ordering::SeqCst) {
            self.resume();
        }
    }

    /// An element was taken before its turn.
    pub(crate) fn hold(&self) {
        self.early.held.fetch_add(1, Ordering::SeqCst);
    }

    /// The turn of an element has come that was held. What the sender was allowed in addition is worked off first.
    pub(crate) fn unhold(&self) {
        self.early.held.fetch_sub(1, Ordering::SeqCst);
        let allowed = self.early.allowed.load(Ordering::SeqCst);
        self.early.allowed.store(allowed.saturating_sub(1), Ordering::SeqCst);
        self.resume();
    }

    /// Lets the sender send one more, if it can send nothing.
    pub(crate) fn allow_more(&self) {
        let held = self.early.held.load(Ordering::SeqCst);
        if self.elements.is_empty() && held >= QUEUE_ELEMENTS + self.early.allowed.load(Ordering::SeqCst) {
            self.early.allowed.store(held + 1 - QUEUE_ELEMENTS, Ordering::SeqCst);
            self.resume();
        }
    }

    fn resume(&self) {
        if self.early.awaited.swap(false, Ordering::SeqCst) {
            // There is one already, or the sender has ended.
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

    /// Sends until there is no room; answers how many were sent.
    fn fill(sender: &LocalSender) -> usize {
        std::iter::from_fn(|| sender.try_send(element()).ok()).count()
    }

    /// Takes everything before its turn; answers how many there were.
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
            // Twice is once: it has not been used.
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
        // Nobody waits: nothing is said.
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
