//! A link's per-channel state: credit accounts and task queues.

use crossbeam_channel::{Sender, TrySendError};

use super::doorbell::ChannelNotifier;
use super::{ChannelId, ConnectionLost, WireElement};
use crate::engine::credit::{CREDITS_PER_FRAME, ReceiverCredits, SenderCredits};

#[derive(Debug)]
pub(super) struct OutboundChannel {
    pub(super) account: SenderCredits,
    pub(super) credits: Sender<()>,
}

#[derive(Debug)]
pub(super) struct InboundChannel {
    pub(super) account: ReceiverCredits,
    pub(super) consumer: InboundConsumerState,
}

pub(super) type Received = Result<WireElement, ConnectionLost>;

/// The task that reads an inbound channel.
#[derive(Debug)]
pub(super) enum InboundConsumerState {
    /// The task has not opened the channel yet. Invariant: holds at most one element per credit, plus one error.
    Awaited(Vec<Received>),
    /// The channel is open. Its queue has room for all credits and an error.
    /// The queue is dropped first, so that the button's last ring follows the close.
    Present(Sender<Received>, Option<ChannelNotifier>),
}

impl InboundConsumerState {
    /// Delivers an item, or discards it if the consumer was dropped.
    pub(super) fn take(&mut self, received: Received) -> Result<(), TrySendError<Received>> {
        match self {
            Self::Awaited(waiting) => waiting.push(received),
            Self::Present(queue, button) => match queue.try_send(received) {
                Ok(()) => button.iter().for_each(|button| button.ring(queue.len() >= CREDITS_PER_FRAME as usize)),
                Err(TrySendError::Disconnected(_)) => {}
                Err(full @ TrySendError::Full(_)) => return Err(full),
            },
        }
        Ok(())
    }
}

impl OutboundChannel {
    /// Passes granted credits to the producer, unless it was dropped.
    pub(super) fn add_credits(&self, count: u32) {
        for _ in 0..count {
            if self.credits.try_send(()).is_err() {
                return;
            }
        }
    }
}

impl InboundChannel {
    pub(super) fn new(channel: ChannelId) -> Self {
        Self { account: ReceiverCredits::new(channel), consumer: InboundConsumerState::Awaited(Vec::new()) }
    }
}
