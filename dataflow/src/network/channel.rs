//! The task-side halves of a remote channel.

use std::sync::Arc;

use crossbeam_channel::Receiver;

use super::doorbell::ChannelNotifier;
use super::link::PeerLink;
use super::{ChannelId, ConnectionLost, WireElement};

/// The sending half of a remote channel. Each element in flight consumes one credit.
#[derive(Debug)]
pub struct RemoteSender {
    link: Arc<PeerLink>,
    channel: ChannelId,
    credits: Receiver<()>,
}

impl RemoteSender {
    pub(super) fn new(link: Arc<PeerLink>, channel: ChannelId, credits: Receiver<()>) -> Self {
        Self { link, channel, credits }
    }

    /// Returns the channel's id.
    #[must_use]
    pub fn channel(&self) -> ChannelId {
        self.channel
    }

    /// Returns a queue with one `()` per credit. It disconnects when the connection is lost.
    #[must_use]
    pub fn credits(&self) -> &Receiver<()> {
        &self.credits
    }

    /// Sends an element for which the caller took a credit; never blocks.
    ///
    /// # Errors
    /// The connection is lost, or the element cannot be sent (it is too large, or there was no credit for it).
    pub fn send(&mut self, element: WireElement) -> Result<(), ConnectionLost> {
        self.link.send(self.channel, element)
    }

    /// Returns the reason the credit queue disconnected.
    #[must_use]
    pub fn lost(&self) -> ConnectionLost {
        self.link.lost()
    }
}

/// The receiving half of a channel.
#[derive(Debug)]
pub struct RemoteReceiver {
    link: Arc<PeerLink>,
    channel: ChannelId,
    elements: Receiver<Result<WireElement, ConnectionLost>>,
}

impl RemoteReceiver {
    pub(super) fn new(
        link: Arc<PeerLink>,
        channel: ChannelId,
        elements: Receiver<Result<WireElement, ConnectionLost>>,
    ) -> Self {
        Self { link, channel, elements }
    }

    /// Returns the channel's id.
    #[must_use]
    pub fn channel(&self) -> ChannelId {
        self.channel
    }

    /// Returns the queue of elements, in send order. An error is always the last item.
    #[must_use]
    pub fn elements(&self) -> &Receiver<Result<WireElement, ConnectionLost>> {
        &self.elements
    }

    /// Rings `button` for each later element, and when the channel closes.
    pub(crate) fn attach(&self, button: ChannelNotifier) {
        self.link.attach(self.channel, button);
    }

    /// Returns one credit to the sender. Call after consuming an element.
    ///
    /// Credits travel in groups of [`CREDITS_PER_FRAME`](crate::engine::credit::CREDITS_PER_FRAME).
    pub fn release(&self) {
        self.link.release(self.channel);
    }

    /// Lends the sender one credit if it has none left. The [`elements`](Self::elements) queue must be empty.
    pub fn lend(&self) {
        self.link.lend(self.channel);
    }
}
